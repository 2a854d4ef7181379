import type { Affinity, StrategyName } from '../../../src/cluster.ts';

/** Which processes exist, which calls they make and what goes wrong. It is plain data, and stays valid without any optional field. */
export interface Plan {
  readonly seed: number;
  readonly network: Optional<{ latencyMs: number; jitterMs: number; laneDelayMs: number }>;
  readonly nodes: readonly PlannedNode[];
  readonly faults: readonly PlannedFault[];
  readonly calls: readonly PlannedCall[];
}

/**
 * A front serves calls by passing them on to workers. A mailer has the tags of a worker, and another service. The node `seed` always exists,
 * and a plan can add further seeds.
 */
export type Tier = 'seed' | 'worker' | 'front' | 'mailer' | 'caller';
export type InterceptorStyle = 'pass' | 'slow' | 'wrap';

export interface PlannedNode extends Optional<NodeFeatures> {
  readonly name: string;
  readonly tier: Tier;
}

interface NodeFeatures {
  /** The caller uses `createPool` and a client's certificate. */
  isOutside: boolean;
  capacity: number | 'auto';
  maxServerCalls: number;
  maxCalls: number;
  creditBytes: number;
  maxWaitingCalls: number;
  /** The limits of {@link LIMITED_TENANT} at every service. */
  tenantLimits: { readonly maxRunningCalls: number; readonly maxWaitingCalls?: number | undefined };
  returnsNodeStream: boolean;
  /** While a restarted mailer loads, it is ready but has no service yet. */
  registersLate: boolean;
  includeLocal: boolean;
  /** The planned node whose processes match the option `prefer`. */
  prefers: string;
  hedging: boolean;
  strategy: StrategyName;
  idleConnectionMs: number;
  serverInterceptor: InterceptorStyle;
  attemptInterceptor: InterceptorStyle;
  callInterceptor: InterceptorStyle;
}

/** `replace` starts the successor first. `overlap` restarts a node under its name while it drains. */
type GracefulKind = 'close' | 'replace' | 'overlap' | 'unready' | 'retag' | 'resize' | 'readOnly';
/** A `sick` worker throws `UNAVAILABLE`, and the handlers of a `stuck` one hang. */
export type HardKind = 'kill' | 'vanish' | 'freeze' | 'cut' | 'sick' | 'stuck';

export interface PlannedFault extends Optional<FaultDetails> {
  readonly at: number;
  readonly kind: GracefulKind | HardKind;
  readonly node: string;
}

interface FaultDetails {
  forMs: number;
  /** The other side of a cut. Default: all hosts. */
  from: string;
  newCapacity: number;
  graceMs: number;
  restartMs: number;
  hasNewName: boolean;
  /** How long the restarted node is not ready. */
  loadMs: number;
}

/** A bare method has no parameter besides its stream. A `probe` fills a slot at the end of a run. */
export type MethodName = 'unary' | 'batch' | 'probe' | 'download' | 'upload' | 'bareUpload' | 'duplex' | 'bareDuplex';

export interface PlannedCall extends Optional<CallFeatures> {
  readonly id: number;
  /** `all` is `callAllWorkers`. */
  readonly kind: MethodName | 'all';
  /** A caller, or a worker that calls its peers. */
  readonly by: string;
  readonly at: number;
  /** The length of its streams, or 1. */
  readonly items: number;
}

interface CallFeatures {
  idempotent: boolean;
  timeoutMs: number;
  itemTimeoutMs: number;
  priority: number;
  tenant: string;
  affinity: Affinity;
  ownerOf: string;
  nodeId: string;
  broadcasts: boolean;
  toMailer: boolean;
  resume: 'resume' | 'resumeFrom' | 'fromStart';
  viaFront: boolean;
  hasNoFilter: boolean;
  hasMetadata: boolean;
  requestBytes: number;
  responseBytes: number;
  /** The last message of this side breaks the schema. */
  badItem: 'request' | 'response';

  /** When the caller aborts its signal. */
  cancelMs: number;
  /** When the caller calls `return()` on the responses. */
  leaveMs: number;
  /** After how many items the caller leaves its loop. */
  breaksAfter: number;
  readMs: number;
  /** Default: an array. */
  source: 'function' | 'generator' | 'node' | 'web';
  sourceMs: number;
  sourceFailsAfter: number;

  /** The handler's time for each item. */
  workMs: number;
  /** The handler's time in `finally`. */
  cleanUpMs: number;
  handler: 'throws' | 'unavailable' | 'unavailableOnce' | 'hangs';
  ignoresSignal: boolean;
  movesAtClose: boolean;
  /** After how many items of an upload the handler responds. */
  respondsAfter: number;
}

type Optional<T> = { readonly [Key in keyof T]?: T[Key] | undefined };

export function streamsRequests({ kind }: Pick<PlannedCall, 'kind'>): boolean {
  return /upload|duplex/i.test(kind);
}

export function streamsResponses({ kind }: Pick<PlannedCall, 'kind'>): boolean {
  return /download|duplex/i.test(kind);
}

/** The service of each tier that has one. */
export const SERVICES: Readonly<Partial<Record<Tier, string>>> = { worker: 'Work', front: 'Front', mailer: 'Mail' };

/** The service that the caller calls. */
export function serviceOf({ viaFront, toMailer }: PlannedCall): string {
  return SERVICES[viaFront ? 'front' : toMailer ? 'mailer' : 'worker']!;
}

/** Whether only one worker may take the call. */
export function hasAddress({ ownerOf, nodeId }: PlannedCall): boolean {
  return ownerOf !== undefined || nodeId !== undefined;
}

/** The only tenant that has limits. It makes no broadcasts. */
export const LIMITED_TENANT = 'free';

/** The keys of calls with `ownerOf`. */
export const KEYS: readonly string[] = ['ada', 'bob', 'eve', 'room-7', 'room-8'];

/** The timeout of a call that is meant to end by one. */
export function timeoutOf(call: PlannedCall): number | undefined {
  return call.timeoutMs ?? (call.handler === 'hangs' ? 8_000 : undefined);
}

/** Whether a call can count against a healthy worker. */
export function canFailAtWorker({ handler, badItem, timeoutMs, viaFront }: PlannedCall): boolean {
  return Boolean(handler || badItem || timeoutMs || viaFront);
}

/** Turns optional fields of a plan into options, which may not be `undefined`. */
export function withoutUndefined<T extends object>(fields: T): { [Key in keyof T]?: Exclude<T[Key], undefined> } {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as never;
}

/** The default of the option `maxAttempts`, which no plan sets. */
export const MAX_ATTEMPTS = 3;

/** Longer than the calls of any plan take. */
export const AMPLE_MS = 600_000;
