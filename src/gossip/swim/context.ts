import type { Random } from '../../base/interfaces/environment.ts';
import type { PartitionDetector } from '../failure-detector/partition.ts';
import type { PhiDetector } from '../failure-detector/phi.ts';
import { BroadcastQueue } from './broadcast-queue.ts';
import type { DropReason, MembershipEvent, SwimEffect, SwimTimer, SyncReason, TimerKind } from './effects.ts';
import { EpochClock } from './epoch-clock.ts';
import { HealthScore, type LifeguardPart } from './health.ts';
import { LossEstimate } from './loss-estimate.ts';
import { hasAddress, type Member, MemberTable, toNodeInfo } from './member.ts';
import { ProbeList } from './probe-list.ts';
import type { SwimSettings } from './settings.ts';
import type { TagHash } from './tags.ts';
import { ViewCheck } from './view-check.ts';

/**
 * Holds the state that the components of one membership engine share, and collects the effects that
 * they produce. The protocol's rules are in the components.
 */
export class SwimContext {
  readonly clusterName: string;
  readonly self: Member;
  readonly settings: SwimSettings;
  readonly random: Random;
  readonly phi: PhiDetector;
  readonly partition: PartitionDetector;
  readonly hashTags: TagHash;
  /** The features of Lifeguard that a test has turned off. */
  readonly without: ReadonlySet<LifeguardPart>;
  readonly table: MemberTable = new MemberTable();
  readonly queue: BroadcastQueue = new BroadcastQueue();
  readonly health: HealthScore;
  readonly loss: LossEstimate = new LossEstimate();
  readonly viewCheck: ViewCheck = new ViewCheck(this);
  readonly probeList: ProbeList;
  readonly timers: TimerBook;
  readonly epochs: EpochClock;
  readonly counters: SwimCounters = createCounters();
  /**
   * The lifecycle phase of the engine. It is `running` from `start` until `leave` or `stop`. While
   * it is `leaving`, the local node no longer probes but still gossips. After leaving, the engine
   * may be `watching`, in which it only keeps its view up to date (see `Swim.watch`).
   */
  phase: 'idle' | 'running' | 'leaving' | 'watching' | 'stopped' = 'idle';
  /**
   * Set when the number of active members may have changed. The engine then re-evaluates the
   * partition detector and the rejoin timers after the current input, and clears the flag.
   */
  hasSizeChanged = false;
  /** The active members that have announced that they are closing. */
  readonly closingMembers: Set<Member> = new Set();
  /** The ids of expelled (banned) nodes. Their datagrams, and gossip about them, are ignored. */
  readonly expelled: Set<string> = new Set();
  /**
   * The ids of the members to which the local node has yet to announce itself directly. Defined
   * only during the short period after the local node has joined (see `Greeter`).
   */
  toGreet: string[] | undefined;
  /**
   * When a datagram last arrived from any member. Recent traffic shows that the local node's own
   * network works.
   */
  lastHeardMs: number = Number.NEGATIVE_INFINITY;
  /** The number of events emitted so far, which serves as the version of the subscribers' view. */
  version = 0;
  /** How many times a member has been declared failed since the start. */
  failures = 0;
  readonly #effects: SwimEffect[] = [];
  #sequenceNumber: number;

  constructor(options: ContextOptions) {
    this.clusterName = options.clusterName;
    this.self = options.self;
    this.settings = options.settings;
    this.random = options.random;
    this.phi = options.phi;
    this.partition = options.partition;
    this.hashTags = options.hashTags;
    this.without = new Set(options.without);
    this.health = new HealthScore(this.without.has('healthScore') ? 1 : options.settings.localHealthMax);
    this.probeList = new ProbeList(this.table, options.random);
    this.timers = new TimerBook(this.#effects);
    this.epochs = new EpochClock(options.self.epoch, options.wallNow);
    this.#sequenceNumber = Math.floor(options.random.next() * 0x1_0000_0000);
  }

  /** Whether the local node still fetches membership updates from other nodes. */
  get isLearning(): boolean {
    return this.phase === 'running' || this.phase === 'watching';
  }

  /** The number of nodes that are alive or suspect, including the local node. */
  get clusterSize(): number {
    return this.table.active.length + 1;
  }

  /** Whether the cluster has reached `maxMembers` nodes, so that new nodes are refused. */
  get isFull(): boolean {
    return this.clusterSize >= this.settings.maxMembers;
  }

  /** Returns the next 32-bit sequence number, which matches a ping or request to its response. */
  nextSequence(): number {
    this.#sequenceNumber = (this.#sequenceNumber + 1) >>> 0;
    return this.#sequenceNumber;
  }

  push(effect: SwimEffect): void {
    this.#effects.push(effect);
  }

  /** Emits a membership event to the subscribers, and increments the version of the view. */
  emit(event: MembershipEvent): void {
    this.version += 1;
    this.#effects.push({ kind: 'emit', event, version: this.version });
  }

  emitAbout(kind: 'nodeJoined' | 'nodeLeft' | 'nodeFailed' | 'nodeReaped', member: Member): void {
    this.emit({ kind, node: toNodeInfo(member) });
  }

  /**
   * Adds a `memberChanged` effect with the current version and state of a member, which may be the
   * local node, and tells the {@link ViewCheck}.
   */
  recordChange({ nodeId, epoch, incarnation, state }: Member): void {
    this.viewCheck.recordChange();
    this.#effects.push({ kind: 'memberChanged', nodeId, epoch, incarnation, state });
  }

  drop(reason: DropReason, from: string): void {
    this.counters.dropped[reason] = (this.counters.dropped[reason] ?? 0) + 1;
    this.#effects.push({ kind: 'dropped', reason, from });
  }

  requestSync(member: Member, reason: SyncReason): void {
    if (hasAddress(member))
      this.#effects.push({ kind: 'requestSync', nodeId: member.nodeId, address: member.address, reason });
  }

  /**
   * Stops the engine: all timers are cancelled, and further input is ignored. If a graceful leave
   * is in progress, it is reported as finished.
   */
  stop(): void {
    if (this.phase === 'leaving') this.push({ kind: 'leaveFinished' });
    this.phase = 'stopped';
    this.timers.cancelAll();
  }

  /** Returns the effects that were collected since the previous call, and clears the list. */
  takeEffects(): readonly SwimEffect[] {
    return this.#effects.splice(0);
  }
}

type ContextOptions = Pick<
  SwimContext,
  'clusterName' | 'self' | 'settings' | 'random' | 'phi' | 'partition' | 'hashTags'
> & {
  readonly without?: readonly LifeguardPart[];
  readonly wallNow?: () => number;
};

/** Counters of the membership engine since its start, which are exported as metrics. */
export interface SwimCounters {
  probesSent: number;
  probesFailed: number;
  /** The probes that succeeded only through a relay or over the reliable transport. */
  probesSavedIndirectly: number;
  /**
   * The failed probes that raised no suspicion, because a call or a response had recently arrived
   * from the probed node.
   */
  probesVetoed: number;
  heartbeatsSent: number;
  refutations: number;
  suspicionsRaised: number;
  datagramsSent: number;
  bytesSent: number;
  datagramsReceived: number;
  syncs: number;
  /** The pings that were sent only to refresh another node's load for load balancing. */
  loadPingsSent: number;
  /**
   * The requests for tags that were too large for an announcement. One request may cover several
   * nodes.
   */
  tagFetches: number;
  readonly dropped: Partial<Record<DropReason, number>>;
}

function createCounters(): SwimCounters {
  return {
    probesSent: 0,
    probesFailed: 0,
    probesSavedIndirectly: 0,
    probesVetoed: 0,
    heartbeatsSent: 0,
    refutations: 0,
    suspicionsRaised: 0,
    datagramsSent: 0,
    bytesSent: 0,
    datagramsReceived: 0,
    syncs: 0,
    loadPingsSent: 0,
    tagFetches: 0,
    dropped: {},
  };
}

/**
 * Tracks the timers that the engine has requested. There is at most one timer for each kind and
 * key, so setting a timer again replaces the previous one.
 *
 * A timer is a plain value, which the engine's caller passes back when it is due. {@link claim}
 * then checks that the timer is still current, so that a cancelled or replaced timer has no effect
 * even if it fires.
 */
class TimerBook {
  readonly #effects: SwimEffect[];
  readonly #activeTimers = new Map<string, SwimTimer>();
  #timerGeneration = 0;

  constructor(effects: SwimEffect[]) {
    this.#effects = effects;
  }

  set(kind: TimerKind, key: string | number, afterMs: number): void {
    this.cancel(kind, key);
    this.#timerGeneration += 1;
    const timer: SwimTimer = { kind, key, generation: this.#timerGeneration };
    this.#activeTimers.set(timerId(kind, key), timer);
    this.#effects.push({ kind: 'scheduleTimer', timer, afterMs: Math.max(0, afterMs) });
  }

  cancel(kind: TimerKind, key: string | number): void {
    const timer = this.#activeTimers.get(timerId(kind, key));
    if (timer === undefined) return;
    this.#activeTimers.delete(timerId(kind, key));
    this.#effects.push({ kind: 'cancelTimer', timer });
  }

  isSet(kind: TimerKind, key: string | number): boolean {
    return this.#activeTimers.has(timerId(kind, key));
  }

  /**
   * Removes a timer that has fired. Returns false if the timer was cancelled, replaced or already
   * claimed.
   */
  claim(timer: SwimTimer): boolean {
    const name = timerId(timer.kind, timer.key);
    if (this.#activeTimers.get(name)?.generation !== timer.generation) return false;
    this.#activeTimers.delete(name);
    return true;
  }

  cancelAll(): void {
    for (const timer of this.#activeTimers.values()) this.#effects.push({ kind: 'cancelTimer', timer });
    this.#activeTimers.clear();
  }
}

function timerId(kind: TimerKind, key: string | number): string {
  return `${kind}/${key}`;
}
