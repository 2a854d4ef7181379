import type { Random } from '../../base/interfaces/environment.ts';
import type { PartitionDetector } from '../failure-detector/partition.ts';
import type { PhiDetector } from '../failure-detector/phi.ts';
import { BroadcastQueue } from './broadcast-queue.ts';
import type { DropReason, MembershipEvent, SwimEffect, SwimTimer, SyncReason, TimerKind } from './effects.ts';
import { EpochClock } from './epoch-clock.ts';
import { HealthScore, type LifeguardPart } from './health.ts';
import { hasAddress, type Member, MemberTable, toNodeInfo } from './member.ts';
import { LossEstimate, ProbeList } from './prober.ts';
import type { SwimSettings } from './settings.ts';
import type { TagHash } from './tags.ts';

/**
 * The state that the parts of one engine share, and the effects they collect. The rules are in the
 * parts, not here.
 */
export class SwimContext {
  readonly clusterName: string;
  readonly self: Member;
  readonly settings: SwimSettings;
  readonly random: Random;
  readonly phi: PhiDetector;
  readonly partition: PartitionDetector;
  readonly hashTags: TagHash;
  /** Parts of Lifeguard that are turned off. */
  readonly without: ReadonlySet<LifeguardPart>;
  readonly table: MemberTable = new MemberTable();
  readonly queue: BroadcastQueue = new BroadcastQueue();
  readonly health: HealthScore;
  readonly loss: LossEstimate = new LossEstimate();
  readonly probeList: ProbeList;
  readonly timers: TimerBook;
  readonly epochs: EpochClock;
  readonly counters: SwimCounters = createCounters();
  /**
   * `running` until `leave` or `stop`. While `leaving`, this node stops probing but still passes
   * news on. After that it may be `watching`: see `Swim.watch`.
   */
  phase: 'idle' | 'running' | 'leaving' | 'watching' | 'stopped' = 'idle';
  /**
   * Set when the number of active members may have changed, so that what depends on it is checked
   * again.
   */
  hasSizeChanged = false;
  /**
   * Names of expelled nodes. Nothing from them is used, and nothing about them except their end.
   */
  readonly expelled: Set<string> = new Set();
  /** While this node is new: the members it has yet to greet. */
  toGreet: string[] | undefined;
  /** When any member was last heard, which proves that this node's own network works. */
  lastHeardMs: number = Number.NEGATIVE_INFINITY;
  /** Number of events so far: the version of the view that subscribers have. */
  version = 0;
  /** Number of members that have failed so far. */
  failures = 0;
  readonly #effects: SwimEffect[] = [];
  #sequence: number;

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
    this.#sequence = Math.floor(options.random.next() * 0x1_0000_0000);
  }

  /** Whether this node still fetches membership updates from other nodes. */
  get isLearning(): boolean {
    return this.phase === 'running' || this.phase === 'watching';
  }

  /** The number of nodes that are alive or suspect, this one included. */
  get clusterSize(): number {
    return this.table.active.length + 1;
  }

  /** True when the cluster has `maxMembers` nodes, so that new ones are turned away. */
  get isFull(): boolean {
    return this.clusterSize >= this.settings.maxMembers;
  }

  /** A number that identifies one ping or request. */
  nextSequence(): number {
    this.#sequence = (this.#sequence + 1) >>> 0;
    return this.#sequence;
  }

  push(effect: SwimEffect): void {
    this.#effects.push(effect);
  }

  /** Tells the subscribers. */
  emit(event: MembershipEvent): void {
    this.version += 1;
    this.#effects.push({ kind: 'emit', event, version: this.version });
  }

  /** Tells the subscribers about a member as it is now. */
  emitAbout(kind: 'nodeJoined' | 'nodeLeft' | 'nodeFailed' | 'nodeReaped', member: Member): void {
    this.emit({ kind, node: toNodeInfo(member) });
  }

  /** Reports what this node now holds of a member, or of itself. */
  noteChange({ nodeId, epoch, incarnation, state }: Member): void {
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
   * Ends this engine: no timer runs any more, and input is ignored. A goodbye under way ends too.
   */
  stop(): void {
    if (this.phase === 'leaving') this.push({ kind: 'leaveFinished' });
    this.phase = 'stopped';
    this.timers.cancelAll();
  }

  /** Everything collected since the last call. */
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

/** Totals since the start, for metrics. */
export interface SwimCounters {
  probesSent: number;
  probesFailed: number;
  /** Probes that only a relay or the reliable transport answered. */
  probesSavedIndirectly: number;
  /** Failed probes that were ignored, because the node had just answered a call. */
  probesVetoed: number;
  heartbeatsSent: number;
  refutations: number;
  suspicionsRaised: number;
  datagramsSent: number;
  bytesSent: number;
  datagramsReceived: number;
  syncs: number;
  /** Pings that ask followed nodes for their load. */
  loadPingsSent: number;
  /** Requests for tags too large for an announcement. One request may cover several nodes. */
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
 * The timers that the engine has asked for, at most one for each kind and key. Setting one again
 * replaces it.
 *
 * A timer is a value. The shell hands it back when it is due, and {@link claim} tells whether it
 * still counts, so a late or cancelled one is harmless.
 */
class TimerBook {
  readonly #effects: SwimEffect[];
  readonly #current = new Map<string, SwimTimer>();
  #generation = 0;

  constructor(effects: SwimEffect[]) {
    this.#effects = effects;
  }

  set(kind: TimerKind, key: string | number, afterMs: number): void {
    this.cancel(kind, key);
    this.#generation += 1;
    const timer: SwimTimer = { kind, key, generation: this.#generation };
    this.#current.set(slot(kind, key), timer);
    this.#effects.push({ kind: 'scheduleTimer', timer, afterMs: Math.max(0, afterMs) });
  }

  cancel(kind: TimerKind, key: string | number): void {
    const timer = this.#current.get(slot(kind, key));
    if (timer === undefined) return;
    this.#current.delete(slot(kind, key));
    this.#effects.push({ kind: 'cancelTimer', timer });
  }

  isSet(kind: TimerKind, key: string | number): boolean {
    return this.#current.has(slot(kind, key));
  }

  /** True if the timer is current. That uses it up. */
  claim(timer: SwimTimer): boolean {
    const name = slot(timer.kind, timer.key);
    if (this.#current.get(name)?.generation !== timer.generation) return false;
    this.#current.delete(name);
    return true;
  }

  cancelAll(): void {
    for (const timer of this.#current.values()) this.#effects.push({ kind: 'cancelTimer', timer });
    this.#current.clear();
  }
}

function slot(kind: TimerKind, key: string | number): string {
  return `${kind}/${key}`;
}
