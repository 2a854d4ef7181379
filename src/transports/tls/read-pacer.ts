import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';

/**
 * Spreads a flood of tiny TLS records over turns of the event loop. Node.js reads up to 2 MiB of a socket in one turn, which can be 90,000 records.
 *
 * It has no public way to stop that: even a paused socket is read until it holds up to 65,536 records of one byte.
 */
export class ReadPacer {
  readonly #socket: TLSSocket;
  readonly #crowd: Crowd | undefined;
  #records = 0;
  #isStopped = false;
  #isParked = false;

  constructor(socket: TLSSocket, crowd?: Crowd) {
    this.#crowd = crowd;
    crowd?.add(this);
    socket.once('close', () => crowd?.remove(this));
    this.#socket = socket;
    // Records that arrive during a pause are not counted, but each has at least a byte.
    const state = (socket as SocketInternals)._readableState;
    if (state) state.highWaterMark = MAX_RECORDS;
  }

  /** Call it for each `data` event. Records that were already read, up to 64 KiB, still arrive in this turn. */
  countRecord(bytes: number): void {
    this.#crowd?.noteRecord(this);
    if (bytes >= LARGE_RECORD_BYTES || ++this.#records < MAX_RECORDS) return;
    this.#records = 0;
    handleOf(this.#socket)?.readStop?.();
    setImmediate(this.#readOn);
  }

  /** Reads nothing more. */
  stop(): void {
    this.#isStopped = true;
    handleOf(this.#socket)?.readStop?.();
  }

  /** Reads nothing until {@link unpark}. */
  park(): void {
    this.#isParked = true;
    handleOf(this.#socket)?.readStop?.();
  }

  unpark(): void {
    this.#isParked = false;
    this.#readOn();
  }

  readonly #readOn = (): void => {
    const handle = handleOf(this.#socket);
    if (handle?.reading && !this.#isStopped && !this.#isParked) handle.readStart?.();
  };
}

/**
 * The sockets of one address that have no certificate. Each may take some milliseconds of a turn, and thousands of them would take seconds. So when they have
 * taken {@link CROWD_MS}, all are parked. They go on in ever larger groups, first those that were read longest ago.
 */
export class Crowd {
  /** The one that was read last comes last. */
  readonly #members = new Set<ReadPacer>();
  #latest: ReadPacer | undefined;
  /** The next one comes last. */
  #parked: ReadPacer[] = [];
  #groupSize = 0;
  /** Only their own time in this turn: a turn may be long for other reasons. */
  #spentMs = 0;
  #notedAt = 0;
  #isWatching = false;

  add(member: ReadPacer): void {
    this.#members.add(member);
  }

  remove(member: ReadPacer): void {
    this.#members.delete(member);
  }

  /** A record is about to be handled. Its time counts until the promises that it sets off have settled, and so does the time between records of one member. */
  noteRecord(member: ReadPacer): void {
    if (this.#members.size <= FEW_SOCKETS) return;
    if (member !== this.#latest) {
      if (this.#members.delete(member)) this.#members.add(member);
      this.#latest = member;
      this.#notedAt = performance.now();
      this.#watchTurn();
    }
    queueMicrotask(this.#countLater);
  }

  readonly #countLater = (): void => process.nextTick(this.#count);

  readonly #count = (): void => {
    const now = performance.now();
    this.#spentMs += now - this.#notedAt;
    this.#notedAt = now;
    if (this.#spentMs >= CROWD_MS) this.#parkAll();
  };

  #watchTurn(): void {
    if (!this.#isWatching) setImmediate(this.#endTurn);
    this.#isWatching = true;
  }

  #parkAll(): void {
    this.#spentMs = Number.NEGATIVE_INFINITY;
    this.#groupSize = 1;
    this.#parked = [...this.#members].reverse();
    for (const member of this.#parked) member.park();
  }

  readonly #endTurn = (): void => {
    this.#isWatching = false;
    this.#spentMs = 0;
    this.#latest = undefined;
    if (this.#parked.length === 0) return;
    this.#groupSize *= 2;
    for (const member of this.#parked.splice(-this.#groupSize).reverse()) member.unpark();
    this.#watchTurn();
  };
}

const FEW_SOCKETS = 2;
const CROWD_MS = 50;

/** What starts and stops the reading of a socket, also of one under TLS. */
export function handleOf(socket: Socket): SocketInternals['_handle'] {
  return (socket as SocketInternals)._handle;
}

interface SocketInternals {
  readonly _readableState?: { highWaterMark: number };
  /** `reading` says whether Node.js wants input. The two methods do not change it. */
  readonly _handle?: { readonly reading?: boolean; readStop?(): void; readStart?(): void } | null;
}

/** Only a few hundred of these fit into a turn. */
const LARGE_RECORD_BYTES = 8_192;
/** Up to 32 empty records, which Node.js does not report, can come before each. */
const MAX_RECORDS = 128;
