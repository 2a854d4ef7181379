import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';

/**
 * Spreads a flood of tiny TLS records over turns of the event loop. Node.js reads up to 2 MiB of a socket in one turn, which can be 90,000 records.
 *
 * It has no public way to stop that: even a paused socket is read until it holds up to 65,536 records of one byte.
 */
export class ReadPacer {
  /** Called every few seconds while input may wait for others of its crowd. */
  readonly onHeldBack: () => void;
  readonly #socket: TLSSocket;
  readonly #crowd: Crowd | undefined;
  #records = 0;
  #isStopped = false;
  #isParked = false;

  constructor(socket: TLSSocket, crowd: Crowd | undefined, onHeldBack: () => void) {
    this.onHeldBack = onHeldBack;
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
 * taken {@link CROWD_MS}, all are parked. They go on in ever larger groups, first those that were read longest ago. Quiet ones go with the first group.
 */
export class Crowd {
  /** The one that was read last comes last. */
  readonly #active = new Set<ReadPacer>();
  /** They had a whole turn, and no input. */
  readonly #quiet = new Set<ReadPacer>();
  /** Those that were unparked for this turn and have had no input. */
  #group = new Set<ReadPacer>();
  #latest: ReadPacer | undefined;
  /** The next one comes last. */
  #parked: ReadPacer[] = [];
  /** Those that were quiet when all were parked. */
  #parkedQuiet: ReadPacer[] = [];
  #groupSize = 0;
  /** Only their own time in this turn: a turn may be long for other reasons. */
  #spentMs = 0;
  #notedAt = 0;
  #isWatching = false;
  /** When members are next told that they are held back; undefined while none is parked. */
  #tellAt: number | undefined;
  #untold: ReadPacer[] = [];

  add(member: ReadPacer): void {
    this.#quiet.add(member);
  }

  remove(member: ReadPacer): void {
    for (const members of [this.#active, this.#quiet, this.#group]) members.delete(member);
  }

  /** A record is about to be handled. Its time counts until the promises that it sets off have settled, and so does the time between records of one member. */
  noteRecord(member: ReadPacer): void {
    if (this.#active.size + this.#quiet.size <= FEW_SOCKETS) return;
    if (member !== this.#latest) {
      if (this.#active.delete(member) || this.#quiet.delete(member)) this.#active.add(member);
      this.#group.delete(member);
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
    this.#group.clear();
    this.#parked = [...this.#active].reverse();
    this.#parkedQuiet = [...this.#quiet];
    for (const member of [...this.#parked, ...this.#parkedQuiet]) member.park();
    this.#tellAt ??= performance.now() + TELL_EVERY_MS;
  }

  readonly #endTurn = (): void => {
    this.#isWatching = false;
    this.#spentMs = 0;
    this.#latest = undefined;
    for (const member of this.#group) if (this.#active.delete(member)) this.#quiet.add(member);
    this.#group.clear();
    if (this.#parked.length + this.#parkedQuiet.length === 0) {
      this.#tellAt = undefined;
      return;
    }
    for (const member of this.#parkedQuiet.splice(0)) member.unpark();
    this.#groupSize *= 2;
    this.#group = new Set(this.#parked.splice(-this.#groupSize).reverse());
    for (const member of this.#group) member.unpark();
    this.#tellSome();
    this.#watchTurn();
  };

  /** A ping that is not read gets no answer, so a client would give up a server that is only busy. */
  #tellSome(): void {
    const now = performance.now();
    if (this.#untold.length === 0 && now >= (this.#tellAt ?? now)) {
      this.#untold = [...this.#quiet, ...this.#active];
      this.#tellAt = now + TELL_EVERY_MS;
    }
    for (const member of this.#untold.splice(-TOLD_IN_TURN)) member.onHeldBack();
  }
}

const FEW_SOCKETS = 2;
const CROWD_MS = 50;
const TELL_EVERY_MS = 2_000;
const TOLD_IN_TURN = 256;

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
