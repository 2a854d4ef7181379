/**
 * What the server's thread and the thread of a service share: their connection, its settings, and
 * the notes that travel beside its frames.
 */
import { performance } from 'node:perf_hooks';
import type { MessagePort } from 'node:worker_threads';
import type { ErrorCode } from '../../base/errors/codes.ts';
import type { LogFields } from '../../base/interfaces/environment.ts';
import type {
  CloseInfo,
  Connection,
  ConnectionHandler,
  Lane,
  LaneHandler,
  MemoryLender,
  Peer,
} from '../../base/interfaces/transport.ts';
import { systemClock } from '../../base/system/system-clock.ts';
import { DeadlineTimer } from '../../base/util/deadlines.ts';
import { Scheduler } from '../../base/util/scheduler.ts';
import { type CallEnvironment, type CallSettings, DEFAULT_CALL_SETTINGS } from '../engine/call-settings.ts';
import { resolveRuntime } from '../runtime.ts';
import type { HelloMethod } from '../wire/hello.ts';
import type { OutputNote } from './thread-output.ts';

/** The `workerData` of a thread. */
export interface ThreadSetup {
  readonly port: MessagePort;
  readonly source: ServiceSource;
  readonly maxMetadataBytes: number;
  readonly outputBacklog: Int32Array;
}

/** Where a service comes from, and what the server has announced of it. */
export interface ServiceSource {
  readonly name: string;
  readonly url: string;
  readonly data: unknown;
  readonly methods: readonly HelloMethod[];
}

/**
 * What frames do not say, because on a network one connection has one caller. A caller is a
 * connection of the server.
 */
export type NoteToThread =
  | { readonly kind: 'callerAdded'; readonly callerId: number; readonly peer: Peer }
  | { readonly kind: 'callerClosing' | 'callerRemoved'; readonly callerId: number }
  /**
   * Precedes the request. `deadlineAt` is a {@link processNow}, because the request may wait long
   * in the port of a blocked thread.
   */
  | {
      readonly kind: 'call';
      readonly callId: number;
      readonly cell: number;
      readonly callerId: number;
      readonly deadlineAt: number;
    }
  /** More cells for `StartMarks`. */
  | { readonly kind: 'marks'; readonly page: Int32Array }
  /** The thread responds with `pong`. */
  | { readonly kind: 'ping' }
  /** The thread calls `process.exit()`. */
  | { readonly kind: 'exit' }
  /** Precedes CANCEL with the reason. The thread responds with `handlerEnded`. */
  | { readonly kind: 'cancel'; readonly callId: number; readonly code: ErrorCode; readonly message: string };

export type NoteToServer =
  | OutputNote
  | { readonly kind: 'pong' }
  /** The handler of a call with a stream of requests has begun, so the requests may follow. */
  | { readonly kind: 'requestsWanted'; readonly callId: number }
  /** The thread has read the parameters of an upload, so its items may follow. */
  | { readonly kind: 'itemsWanted'; readonly callId: number }
  | { readonly kind: 'handlerEnded'; readonly callId: number }
  | {
      readonly kind: 'log';
      readonly level: 'warn' | 'error';
      readonly message: string;
      readonly fields: LogFields | undefined;
    };

/** One message of the port, in the order in which its parts were sent. */
export type Parcel<TNote> = readonly (Frames | TNote)[];

/** Whether a part of a parcel is a note. */
export function isNote<TNote>(part: Frames | TNote): part is TNote {
  return typeof part !== 'string' && !ArrayBuffer.isView(part);
}

/**
 * Bytes of the lane. A few travel as Latin-1 text, which is cheaper to copy between threads than an
 * `ArrayBuffer`.
 */
type Frames = Uint8Array | string;

/**
 * A connection with one lane on a `MessagePort`. It is never full: credit limits streams, and the
 * server counts the requests that wait.
 */
export class PortConnection<TNote> implements Connection {
  readonly peer: Peer = { address: 'thread' };
  readonly usefulLanes = 1;
  readonly usefulBurstBytes: number = LINK_CREDIT_BYTES;
  readonly #port: MessagePort;
  readonly #onClose: (reason: string) => void;
  #parcel: (Frames | TNote)[] = [];
  #handler: ConnectionHandler | undefined;
  #laneHandler: LaneHandler | undefined;
  readonly #lane: Lane = {
    setHandler: (handler) => {
      this.#laneHandler = handler;
    },
    write: (bytes, lender) => this.#write(bytes, lender),
  };

  /** `onClose` is called when the engine gives the connection up. */
  constructor(port: MessagePort, onClose: (reason: string) => void) {
    this.#port = port;
    this.#onClose = onClose;
  }

  setHandler(handler: ConnectionHandler): void {
    this.#handler = handler;
  }

  openLane(): Lane {
    return this.#lane;
  }

  close(_code: number, reason: string): void {
    this.#onClose(reason);
  }

  /** Sends a note now. */
  post(part: Frames | TNote): void {
    this.#parcel.push(part);
    this.#port.postMessage(this.#parcel);
    this.#parcel = [];
  }

  /**
   * Sends a note ahead of the next bytes or note. Waking the other thread is most of the cost of a
   * message.
   */
  postWithNext(note: TNote): void {
    this.#parcel.push(note);
  }

  /** Takes what came through the port: bytes go to the engine, and notes to `onNote`. */
  receive<TReceived extends { readonly kind: string }>(
    parcel: Parcel<TReceived>,
    onNote: (note: TReceived) => void,
  ): void {
    if (this.#laneHandler === undefined) this.#handler?.onLane(this.#lane);
    for (const part of parcel) {
      if (isNote(part)) onNote(part);
      else this.#laneHandler?.onData(typeof part === 'string' ? Buffer.from(part, 'latin1') : part);
    }
  }

  /** The other side has ended. */
  end(reason: string): void {
    this.#handler?.onClose({ code: 0, reason, by: 'network' } satisfies CloseInfo);
  }

  #write(bytes: Uint8Array, lender: MemoryLender | undefined): boolean {
    // A view would take all of its memory along. The copy is not transferred, because that slows
    // down every typed array of the thread.
    this.post(
      bytes.length <= MAX_TEXT_BYTES && Buffer.isBuffer(bytes) ? bytes.toString('latin1') : new Uint8Array(bytes),
    );
    lender?.onWritten();
    return true;
  }
}

/** The server has applied its own limits to a call before it relays it. */
export function linkSettings(maxMetadataBytes: number): CallSettings {
  return {
    ...DEFAULT_CALL_SETTINGS,
    maxMetadataBytes,
    maxMessageBytes: NO_LIMIT,
    maxCalls: NO_LIMIT,
    isCallCreditFixed: true,
    connectionCreditBytes: LINK_CREDIT_BYTES,
  };
}

/**
 * No timeout of the engine ever runs: a thread may load or compute for any time, its end is an
 * event, and the server keeps the deadlines.
 */
export function createLinkEnvironment(): CallEnvironment {
  const deadlines = new DeadlineTimer({ ...systemClock, schedule: () => ({ cancel: () => undefined }) });
  return {
    clock: systemClock,
    deadlines,
    nextTick: resolveRuntime({}).nextTick,
    scheduler: new Scheduler(systemClock),
  };
}

/** Milliseconds on a monotonic clock that all threads share. */
export function processNow(): number {
  return performance.now() + CLOCK_OFFSET_MS;
}

const CLOCK_OFFSET_MS = Number(process.hrtime.bigint()) / 1e6 - performance.now();

const MAX_TEXT_BYTES = 4_096;

export const NO_LIMIT: number = 2 ** 31 - 1;

/** What the unread streams of all callers may hold together, in each direction. */
const LINK_CREDIT_BYTES = 67_108_864;
