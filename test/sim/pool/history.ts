import type { ClusterNode, Pool, WorkerOutcome } from '../../../src/cluster.ts';
import type { Clock, RpcError } from '../../../src/index.ts';
import type { Machine } from './machine.ts';
import type { HardKind, PlannedCall, PlannedNode } from './plan.ts';
import type { View } from './views.ts';

/** What has happened in a run, and which rules it has broken. Times are milliseconds since the plan began. */
export class History {
  readonly processes: Process[] = [];
  readonly calls: Map<number, Call> = new Map();
  readonly faults: Fault[] = [];
  /** For each service and view, the first process that had it, and whom it named as the owners of the keys. */
  readonly ownersByView: Map<string, { readonly name: string; readonly owners: string }> = new Map();
  /** The first violation of each rule. */
  readonly violations: Map<Rule, string> = new Map();
  readonly #clock: Clock;
  readonly #log: ((line: string) => void) | undefined;
  #beganAt = 0;

  constructor(clock: Clock, log?: (line: string) => void) {
    this.#clock = clock;
    this.#log = log;
  }

  get now(): number {
    return this.fromClock(this.#clock.now());
  }

  fromClock(time: number): number {
    return time - this.#beganAt;
  }

  get running(): Process[] {
    return this.processes.filter((process) => process.isRunning);
  }

  get openCalls(): Call[] {
    return [...this.calls.values()].filter((call) => call.endedAt === NEVER && !call.process.isDead);
  }

  begin(): void {
    this.#beganAt = this.#clock.now();
    for (const process of this.processes) {
      process.readyAt = 0;
      process.views = process.views.slice(-1).map((view) => ({ ...view, at: 0 }));
    }
  }

  /** The faults that can be felt between two times. */
  faultsBetween(from: number, to: number): Fault[] {
    return this.faults.filter(({ at, until }) => at <= to && until + AFTERMATH_MS >= from);
  }

  /** As {@link faultsBetween}, without those at the workers of another service. */
  faultsFor(call: Call, from: number, to: number): Fault[] {
    return this.faultsBetween(from, to).filter(({ process }) => !isForeign(process, call));
  }

  violate(rule: Rule, text: string, call?: Call): void {
    if (this.violations.has(rule)) return;
    this.violations.set(rule, call ? `${call.kind} ${call.id}: ${text}` : text);
    this.trace(`VIOLATION ${rule}: ${this.violations.get(rule)}`);
  }

  trace(text: string): void {
    this.#log?.(`${this.now.toFixed(0).padStart(7)} ${text}`);
  }
}

/** Whether a process serves only another service than the call's, and is not its caller. */
function isForeign({ name, plan, beganWithoutService }: Process, call: Call): boolean {
  if (call.kind === 'all' || name === call.process.name) return false;
  // internals/routing.md: "A worker that has no service yet is tried for any call."
  return call.toMailer
    ? plan.tier === 'worker' || plan.tier === 'front'
    : plan.tier === 'mailer' && !beganWithoutService;
}

/** The time of what has not happened yet. */
export const NEVER: number = Number.POSITIVE_INFINITY;
/** By then, both sides have given up every connection that a fault has silenced. */
export const AFTERMATH_MS = 35_000;

/** How often the state of the processes is sampled while calls run. */
export const SAMPLE_MS = 250;

/** One life of a planned node. */
export class Process {
  readonly name: string;
  readonly plan: PlannedNode;
  readonly machine: Machine;
  /** The handlers that have not returned. */
  readonly runs: Set<Run> = new Set();
  node: ClusterNode | undefined;
  /** What it calls workers with: its node, or the result of `createPool`. */
  pool: Pick<Pool, 'workers' | 'close'> | undefined;
  /** What it has known of the workers, oldest first. */
  views: View[] = [];
  /** For each service, the owners of the keys as `onOwnersChange` last told them. */
  readonly toldOwners: Map<string, string> = new Map();
  capacity: number | 'auto' | undefined;
  isFrozen = false;
  beganWithoutService = false;
  readyAt: number = NEVER;
  /** Since when its health is `NOT_SERVING`. */
  unreadyAt: number = NEVER;
  /** How many calls it had refused for that when it was last sampled. */
  unreadyRefusals = 0;
  resizedAt: number = NEVER;
  closingAt: number = NEVER;
  closedAt: number = NEVER;
  diedAt: number = NEVER;
  graceMs = 0;
  sickUntil = 0;
  stuckUntil = 0;
  /** Until then it lacks the tag of a worker. */
  spareUntil = 0;
  readOnlyUntil = 0;
  /** When it last began a handler, or was seen full or rightly avoided. */
  busyAt = 0;

  constructor(name: string, plan: PlannedNode, machine: Machine) {
    this.name = name;
    this.plan = plan;
    this.machine = machine;
    this.capacity = plan.capacity;
  }

  get isDead(): boolean {
    return this.diedAt !== NEVER;
  }

  get isRunning(): boolean {
    return this.pool !== undefined && !this.isDead && this.closingAt === NEVER;
  }

  /** How many calls of one caller it takes for certain. */
  get slots(): number {
    const limits = [this.capacity === 'auto' ? 1 : this.capacity, this.plan.maxServerCalls, this.plan.maxCalls];
    return Math.min(...limits.filter((limit) => limit !== undefined));
  }
}

/** A call, as its caller saw it. */
export interface Call extends PlannedCall {
  readonly process: Process;
  readonly runs: Run[];
  /** The further attempts that its caller and the fronts have logged for it. */
  readonly furtherAttempts: { readonly reason: string; readonly to: string }[];
  /** How the calls have failed that fronts made for it. */
  readonly frontErrors: RpcError[];
  readonly controller: AbortController;
  endedAt: number;
  error?: unknown;
  outcomes?: readonly WorkerOutcome[];
  /** What a broadcast has reported of each worker. */
  parts?: Part[];
  /** Whether the caller has read all outcomes of a broadcast. */
  isComplete?: boolean;
  /** The index of the next item. It returns to 0 when the stream resumes from the start. */
  received: number;
  firstItemAt: number;
  lastReadAt: number;
  openSources: number;
  /** For how long no worker was ready and healthy. */
  withoutWorkerMs: number;
  /** When its tenant's `maxRunningCalls` may last have held it back. */
  heldAt?: number;
}

/** A broadcast at one worker. */
export interface Part extends Pick<Call, 'error' | 'received' | 'firstItemAt'> {
  readonly nodeId: string;
}

/** One execution of a handler. */
export interface Run {
  readonly process: Process;
  readonly call: Call;
  readonly startedAt: number;
  abortedAt: number;
  /** When the handler reached its `finally`. */
  endedAt: number;
  /** Whether the handler threw `UNAVAILABLE` or hung, as its call had planned. */
  hasFailed: boolean;
  /** Whether the handler threw `UNAVAILABLE` because its worker was sick. */
  wasSick: boolean;
}

/** A hard fault that took place. */
export interface Fault {
  readonly kind: HardKind;
  readonly process: Process;
  /** The other side of a cut, unless that is all hosts. */
  readonly from?: string | undefined;
  readonly at: number;
  readonly until: number;
}

/** Whether a fault stops a process's packets without telling its peers. */
export function isSilent({ kind }: Fault): boolean {
  return kind === 'vanish' || kind === 'freeze' || kind === 'cut';
}

/** The rules, which docs/internals/simulation.md explains. */
export type Rule =
  | 'atMostOnce'
  | 'notTaken'
  | 'order'
  | 'truncatedUpload'
  | 'truncatedStream'
  | 'boundedRuns'
  | 'hasReason'
  | 'maxAttempts'
  | 'losesNothing'
  | 'callerFinishes'
  | 'survivesOneFault'
  | 'survivesSickWorker'
  | 'onlyLate'
  | 'untakenGoesOn'
  | 'secondWorker'
  | 'leavesLostWorker'
  | 'streamMoves'
  | 'settles'
  | 'deadline'
  | 'signal'
  | 'endsWithCaller'
  | 'errorClass'
  | 'sourceClosed'
  | 'capacity'
  | 'capacityInFinally'
  | 'maxServerCalls'
  | 'idleSlot'
  | 'notServing'
  | 'priority'
  | 'fewestRunning'
  | 'workerTime'
  | 'tenantRunning'
  | 'tenantWaiting'
  | 'avoidsSickWorker'
  | 'lacksService'
  | 'address'
  | 'oneOwner'
  | 'broadcast'
  | 'idlePool'
  | 'joins'
  | 'oneView'
  | 'leftOrFailed'
  | 'closesInTime'
  | 'handlerLeft'
  | 'slotLeft'
  | 'gaugeLeft'
  | 'timerLeft'
  | 'uncaught';
