import { ERROR_CODES, type ErrorCode } from '../../base/errors/codes.ts';
import { KEY_HASH_KEY, KEY_MOVED_KEY, type RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';
import type { Connection } from '../../base/interfaces/transport.ts';

/**
 * Counts the calls and connections of one side: those of a server, or those of all clients of a
 * process.
 *
 * Connections are always counted. Calls are counted while {@link isOn}, in classes of their own, so
 * that the others pay nothing for it.
 */
export class CallMeter {
  readonly connections: ConnectionMeter = new ConnectionMeter();
  readonly #destinations = new Map<string, MethodMeters>();
  #users = 0;
  #timer: ScheduledTask | undefined;
  #turnOff: (() => void) | undefined;

  /** Whether calls are counted. */
  get isOn(): boolean {
    return this.#users > 0;
  }

  /** Counts calls until the returned function is called. */
  turnOn(): () => void {
    let isUsed = true;
    this.#users++;
    return () => {
      if (isUsed) this.#users--;
      isUsed = false;
    };
  }

  /**
   * Counts calls for so long, or longer when it is called again: while something asks for the
   * numbers.
   */
  turnOnFor(ms: number, clock: Clock): void {
    this.#timer?.cancel();
    this.#turnOff ??= this.turnOn();
    const end = (): void => {
      this.#turnOff?.();
      this.#turnOff = undefined;
    };
    this.#timer = clock.schedule(ms, end, { unref: true });
  }

  /**
   * The calls to a destination: the host of a client, the filter of a cluster client, or nothing
   * for those of a server.
   */
  to(destination = ''): MethodMeters {
    return entryOf(this.#destinations, destination, () => new MethodMeters());
  }

  /** Begins to count a call, if calls are counted. */
  begin(destination: string, method: string): MethodMeter | undefined {
    if (!this.isOn) return undefined;
    const meter = this.to(destination).of(method);
    meter.begin();
    return meter;
  }

  /** All that was counted. */
  entries(): readonly MeterEntry[] {
    return [...this.#destinations].flatMap(([destination, { methods }]) =>
      [...methods].map(([method, meter]) => ({ destination, method, meter })),
    );
  }
}

/** One method at one destination. */
export interface MeterEntry {
  readonly destination: string;
  readonly method: string;
  readonly meter: MethodMeter;
}

/** The calls to one destination, by method. */
export class MethodMeters {
  readonly methods: Map<string, MethodMeter> = new Map();

  of(method: string): MethodMeter {
    return this.methods.get(method) ?? entryOf(this.methods, method, () => new MethodMeter());
  }
}

/**
 * Names that come without end must not fill the memory: from some number on, the others share one
 * entry.
 */
export function entryOf<T>(entries: Map<string, T>, name: string, create: () => T): T {
  const key = entries.size < MAX_NAMES || entries.has(name) ? name : OTHER;
  const entry = entries.get(key) ?? create();
  entries.set(key, entry);
  return entry;
}

const MAX_NAMES = 1_000;
const OTHER = '_OTHER';

/** The calls of one method: how many there are, how they ended, and how long they took. */
export class MethodMeter {
  /** Calls that have begun and not ended. */
  active = 0;
  /**
   * Calls that ended because their server was full, before a handler ran. They are among the
   * {@link outcomes} too.
   */
  refusedAsFull = 0;
  /**
   * Calls that were refused because the worker does not own their key. They are among the
   * {@link outcomes} too.
   */
  refusedAsNotOwner = 0;
  /** By the number of the error code; 0 is success. */
  readonly #durations: (Durations | undefined)[] = [];

  begin(): void {
    this.active++;
  }

  end(durationMs: number, error: CallError | undefined): void {
    this.active--;
    if (error?.notTaken === true && error.code === 'RESOURCE_EXHAUSTED') this.refusedAsFull++;
    if (error?.notTaken === true && error.metadata?.[KEY_HASH_KEY] !== undefined) this.refusedAsNotOwner++;
    const code = error === undefined ? 0 : ERROR_CODES[error.code];
    const durations = this.#durations[code] ?? new Durations();
    this.#durations[code] = durations;
    durations.note(durationMs);
  }

  /** How long calls took, by how they ended. */
  outcomes(): ReadonlyMap<CallStatus, Durations> {
    const outcomes = new Map<CallStatus, Durations>();
    for (const [name, code] of STATUSES) {
      const durations = this.#durations[code];
      if (durations !== undefined) outcomes.set(name, durations);
    }
    return outcomes;
  }
}

/** How a call ended. */
export type CallStatus = 'OK' | ErrorCode;

/** What a meter reads of the error that has ended a call. */
export type CallError = Pick<RpcError, 'code'> & Partial<Pick<RpcError, 'notTaken' | 'metadata'>>;

/**
 * Returns the error under which a stream is counted and traced. A stream that its worker has ended
 * because the key has moved counts as cancelled, since that is how a subscriber changes workers.
 */
export function countedError<T extends CallError | undefined>(
  { kind }: { readonly kind: string },
  error: T,
): T | CallError {
  return kind !== 'unary' && error?.metadata?.[KEY_MOVED_KEY] !== undefined ? { code: 'CANCELLED' } : error;
}

/**
 * Whether a call failed. One that was cancelled did not: leaving a stream is a usual way to end it.
 */
export function isFailure(status: CallStatus): boolean {
  return status !== 'OK' && status !== 'CANCELLED';
}

/**
 * The failures of a server that are not its callers' fault, as OpenTelemetry's conventions for gRPC
 * have it.
 */
export const SERVER_FAULTS: ReadonlySet<CallStatus> = new Set([
  'UNKNOWN',
  'DEADLINE_EXCEEDED',
  'UNIMPLEMENTED',
  'INTERNAL',
  'UNAVAILABLE',
  'DATA_LOSS',
]);

const STATUSES = [['OK', 0], ...Object.entries(ERROR_CODES)] as readonly (readonly [CallStatus, number])[];

/** How many calls took about as long. */
export interface DurationBucket {
  readonly upToMs: number;
  readonly count: number;
  /** Their total time. Absent from nodes of earlier versions. */
  readonly sumMs?: number;
}

/**
 * A histogram of durations in milliseconds. Noting one takes a table lookup and allocates nothing.
 */
export class Durations {
  count = 0;
  sumMs = 0;
  /** By the first of {@link BOUNDS_MS} that is not below; the last is above all. */
  readonly #counts = new Float64Array(BOUNDS_MS.length + 1);
  readonly #sumsMs = new Float64Array(BOUNDS_MS.length + 1);

  note(ms: number): void {
    const place = placeOf(ms);
    this.#counts[place] = (this.#counts[place] as number) + 1;
    this.#sumsMs[place] = (this.#sumsMs[place] as number) + ms;
    this.count++;
    this.sumMs += ms;
  }

  /**
   * How many there are below each bound and above the one before it, for the bounds that have any.
   * Those above an hour count as an hour.
   */
  buckets(): readonly DurationBucket[] {
    const last = BOUNDS_MS.at(-1) as number;
    return [...this.#counts].flatMap((count, place) =>
      count === 0 ? [] : [{ upToMs: BOUNDS_MS[place] ?? last, count, sumMs: this.#sumsMs[place] as number }],
    );
  }

  /** How many were at most so long. Exact if `ms` is the bound of a bucket. */
  countUpTo(ms: number): number {
    const end = placeOf(ms);
    let sum = 0;
    for (let place = 0; place <= end; place++) sum += this.#counts[place] as number;
    return sum;
  }
}

/**
 * Ten bounds a decade, from 10 µs, and fewer from ten minutes to an hour. Those that OpenTelemetry
 * advises for calls are among them.
 */
const BOUNDS_MS = Float64Array.from([
  ...[1, 10, 100, 1_000, 10_000, 100_000, 1_000_000].flatMap((scale) =>
    [1, 1.25, 1.6, 2, 2.5, 3.2, 4, 5, 6.3, 7.5].map((step) => (step * scale) / 100),
  ),
  ...[100, 125, 160, 200, 250, 320, 400, 500, 600, 900, 1_200, 1_800, 2_700, 3_600].map((seconds) => 1_000 * seconds),
]);

/** Whether a {@link DurationBucket} can have this `upToMs`. */
export function isBucketBound(ms: number): boolean {
  return BOUNDS_MS[placeOf(ms)] === ms;
}

function placeOf(ms: number): number {
  FLOAT[0] = ms;
  // Sign, exponent and the highest five bits of the mantissa: steps of 3 %, with one bound at most
  // in each.
  const first = FIRST_PLACES[(BITS[0] as number) >>> 18] as number;
  return ms > (BOUNDS_MS[first] as number) ? first + 1 : first;
}

const FLOAT = new Float32Array(1);
const BITS = new Uint32Array(FLOAT.buffer);
const FIRST_PLACES = Uint8Array.from({ length: 2 ** 14 }, (_, high) => {
  BITS[0] = high << 18;
  const lowest = FLOAT[0] as number;
  const place = BOUNDS_MS.findIndex((bound) => bound >= lowest);
  return place === -1 ? BOUNDS_MS.length : place;
});

/** Bytes that went over connections. */
export interface Traffic {
  sentBytes: number;
  receivedBytes: number;
}

/** The connections of one side. */
export class ConnectionMeter implements Traffic {
  sentBytes = 0;
  receivedBytes = 0;
  /** How many are open now, by transport: `quic`, `tcp`, or the name of another one. */
  readonly open: Map<string, number> = new Map();
  /** How many attempts there were, by how they ended. */
  readonly attempts: Map<CallStatus, number> = new Map();

  /** A connection was opened. Returns what to call when it has ended. */
  opened({ protocol = 'other' }: Connection): () => void {
    const transport = protocol === 'tls' ? 'tcp' : protocol;
    this.ended('OK');
    add(this.open, transport, 1);
    return () => add(this.open, transport, -1);
  }

  /** An attempt to open a connection has ended. */
  ended(status: CallStatus): void {
    add(this.attempts, status, 1);
  }
}

function add<K>(counts: Map<K, number>, key: K, change: number): void {
  counts.set(key, (counts.get(key) ?? 0) + change);
}

/** What all clients of a process count together. */
export class ClientMeter extends CallMeter {
  /** Calls that wait for a connection or a worker. */
  waitingCalls = 0;
  /** Attempts of cluster clients at workers. */
  readonly attempts: AttemptCounts = { first: 0, failover: 0, retry: 0, hedge: 0 };
  /** The cluster clients that are not closed. */
  readonly clusterClients: Set<{ stats(): { readonly ejectedWorkers: readonly string[] } }> = new Set();
}

/**
 * Why attempts were made: `first` of a call, `failover` because the call had reached no handler,
 * `retry` because it had failed, `hedge` because it took long.
 */
export type AttemptCounts = Record<'first' | 'failover' | 'retry' | 'hedge', number>;
