import { peerError, type RpcError } from '../errors/rpc-error.ts';
import type { Turns } from '../util/turns.ts';
import type { CallConnection } from './connection.ts';
import type { ServerCall } from './server-call.ts';

/**
 * The streams that a gateway passes on to its own clients. They share one connection, and its calls are refused when too much waits there. So a few clients that
 * read nothing could lock out all others. Instead, the streams that have stalled for longest fail.
 */
export class RelayedStreams {
  readonly #connection: CallConnection;
  readonly #turns: Turns;
  /** When an item of each last had to wait, oldest first. */
  readonly #waitingSince = new Map<ServerCall, number>();
  #isCheckDue = false;

  constructor(connection: CallConnection, turns: Turns) {
    this.#connection = connection;
    this.#turns = turns;
  }

  /** An item of the call has to wait. */
  add(call: ServerCall): void {
    this.#waitingSince.delete(call);
    this.#waitingSince.set(call, this.#connection.clock.now());
    this.#checkLater();
  }

  /** The call has ended. */
  remove(call: ServerCall): void {
    this.#waitingSince.delete(call);
  }

  get #maxBytes(): number {
    return Math.min(this.#connection.memory.shareBytes / 2, MAX_STALLED_BYTES);
  }

  #checkLater(): void {
    if (this.#isCheckDue || this.#waitingSince.size === 0 || this.#connection.sending.waitingBytes <= this.#maxBytes) return;
    this.#isCheckDue = true;
    this.#connection.clock.schedule(STALLED_MS / 2, this.#check, { unref: true });
  }

  readonly #check = (): void => {
    this.#isCheckDue = false;
    const now = this.#connection.clock.now();
    const stalled = [...this.#waitingSince].filter(([{ outbound }, since]) => outbound?.hasWaiting && now - since >= STALLED_MS);
    let room = this.#maxBytes;
    const tooMany = stalled.reverse().filter(([{ outbound }]) => {
      room -= outbound?.waitingBytes ?? 0;
      return room < 0;
    });
    this.#turns.forEach(tooMany, ([call, since]) => call.failNow(notRead(call, now - since)));
    this.#checkLater();
  };
}

function notRead({ method }: ServerCall, ms: number): RpcError {
  const message = `An item of ${method.name} was not read for ${Math.round(ms)} ms, and too many streams wait for their readers. Read faster`;
  return peerError('RESOURCE_EXHAUSTED', message);
}

/** A shorter wait is no stall: each large item takes some time. */
const STALLED_MS = 1_000;
const MAX_STALLED_BYTES = 32 * 1024 * 1024;
