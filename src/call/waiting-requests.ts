import type { ScheduledTask } from '../ports/environment.ts';
import { unshared } from '../util/byte-reader.ts';
import { FrameType, MAX_FRAME_PAYLOAD_BYTES } from '../wire/frame.ts';
import type { CallConnection } from './connection.ts';
import type { ExpectedAnswers } from './expected-answers.ts';
import { TASK_NS } from './input-share.ts';
import type { ServerCall } from './server-call.ts';

/**
 * The requests of a connection that wait: its client gives no credit for large answers to earlier ones, many answers are yet to come, or handlers are at work on large
 * requests. They are not decoded, and no handler runs. So a client that reads nothing costs the server little, and one that asks for much at once gets it as fast as it reads.
 */
export class WaitingRequests {
  /** What the large requests take in memory on which handlers are at work. */
  atWorkBytes = 0;
  readonly #connection: CallConnection;
  readonly #expected: ExpectedAnswers | undefined;
  /** In the order of arrival. */
  readonly #requests = new Map<ServerCall, Buffer>();
  /** Those among them that may pass large ones. */
  readonly #passing = new Map<ServerCall, Buffer>();
  /** How many of them have more than one frame, and so needed credit. */
  #creditedCount = 0;
  /** The others are served when the connection has rested. */
  #isPausing = false;
  #watch: ScheduledTask | undefined;
  readonly #owner: RequestsOwner;

  constructor(connection: CallConnection, expected: ExpectedAnswers | undefined, owner: RequestsOwner) {
    this.#connection = connection;
    this.#expected = expected;
    this.#owner = owner;
  }

  /** Whether a request of this size that comes now has to wait. */
  isNeeded(call: ServerCall, bytes: number): boolean {
    return this.#isClientBehind(call) || (!mayPass(call, bytes) && (this.#requests.size > this.#passing.size || this.isFull));
  }

  /** Whether handlers are at work on enough large requests. A client with a certificate may exceed its part while the server has plenty of memory. */
  get isFull(): boolean {
    const { address, budget } = this.#connection.memory;
    return this.atWorkBytes > this.#mostBytes && (address !== undefined || !budget.isRoomy);
  }

  /** A handler begins to work on a large request, or with less than 0 it has ended. */
  addAtWork(bytes: number): void {
    this.atWorkBytes += bytes;
    if (this.#requests.size > 0) this.#connection.flushSoon();
  }

  add(call: ServerCall, request: Buffer): void {
    const bytes = unshared(request);
    this.#requests.set(call, bytes);
    if (mayPass(call, bytes.length)) this.#passing.set(call, bytes);
    this.#connection.memory.add(bytes.length + REQUEST_BYTES);
    // Further large requests then wait at the client, and need not be refused.
    if (bytes.length > MAX_FRAME_PAYLOAD_BYTES && this.#creditedCount++ === 0) this.#connection.receiving.isWithheld = true;
    this.#expected?.giveUpSoon();
    this.#watchOldest();
  }

  /** Handlers of streams may never end, so a long wait for them is reported. */
  #watchOldest(): void {
    if (this.#watch !== undefined || this.#requests.size === this.#passing.size) return;
    const [oldest] = this.#requests.keys();
    const look = (): void => {
      this.#watch = undefined;
      if (this.isFull && this.#requests.has(oldest as ServerCall)) this.#owner.onHeldUp(this.atWorkBytes);
      this.#watchOldest();
    };
    this.#watch = this.#connection.clock.schedule(LONG_WAIT_MS, look, { unref: true });
  }

  /** A call has ended, perhaps one that waits. Its answer no longer keeps others waiting. */
  remove(call: ServerCall): void {
    if (this.#requests.size === 0) return;
    const bytes = this.#requests.get(call);
    if (bytes !== undefined) this.#delete(call, bytes);
    this.#connection.flushSoon();
  }

  /** Bytes left: serves requests until the client is behind again, some in each turn of the event loop. */
  run(): void {
    if (this.#requests.size > 0 && !this.#isPausing) this.#serveSome(this.#requests);
    if (this.#requests.size > 0) this.#expected?.giveUpSoon();
    const { receiving } = this.#connection;
    if (receiving.isWithheld && this.#creditedCount === 0) receiving.isWithheld = false;
  }

  #serveSome(requests: ReadonlyMap<ServerCall, Buffer>): void {
    const { inputShare, clock } = this.#connection;
    for (const [call, bytes] of requests) {
      if (this.#connection.closed || this.#isClientBehind(call)) return;
      if (!this.#passing.has(call) && this.isFull) return this.#serveSome(this.#passing);
      if (inputShare.mustRest()) return this.#pause();
      this.#delete(call, bytes);
      const begin = clock.now();
      try {
        this.#owner.serve(call, bytes);
      } catch (error) {
        return this.#connection.closeForBug(FrameType.REQUEST, error);
      }
      inputShare.spend(Math.max(TASK_NS, (clock.now() - begin) * 1_000_000));
    }
  }

  #delete(call: ServerCall, { length }: Buffer): void {
    this.#requests.delete(call);
    this.#passing.delete(call);
    this.#connection.memory.add(-length - REQUEST_BYTES);
    if (length > MAX_FRAME_PAYLOAD_BYTES) this.#creditedCount--;
  }

  #pause(): void {
    this.#isPausing = true;
    this.#connection.inputShare.afterRest(() => {
      this.#isPausing = false;
      this.run();
    });
  }

  get #mostBytes(): number {
    return this.#connection.memory.shareBytes / 3;
  }

  #isClientBehind(call: ServerCall): boolean {
    return this.#connection.sending.singleBytes > this.#mostBytes || this.#expected?.isFullFor(call) === true;
  }
}

function mayPass(call: ServerCall, bytes: number): boolean {
  if (bytes <= SMALL_BYTES) return true;
  // A gateway's requests are refused only once they are decoded, and can pile up in an interceptor before that.
  const { budget } = call.owner.connection.memory;
  return call.isFromGateway && budget.bytes < budget.limitBytes / 2;
}

export interface RequestsOwner {
  /** Runs the handler of a call. */
  serve(call: ServerCall, request: Buffer): void;
  /** A large request has waited long for handlers whose requests take `bytes`. */
  onHeldUp(bytes: number): void;
}

const LONG_WAIT_MS = 10_000;

/** Smaller requests do not wait for handlers that are at work on large ones. */
export const SMALL_BYTES = 4_096;

/** What a call takes that waits. */
const REQUEST_BYTES = 1_024;
