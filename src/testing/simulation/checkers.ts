import type { MembershipEvent, SwimEffect } from '../../cluster/swim/effects.ts';
import { type NodeInfo, type NodeState, STATE_RANK } from '../../cluster/swim/node-info.ts';
import { hasSameTags } from '../../cluster/swim/tags.ts';
import { BoundsChecker, InvariantError } from './bounds-checker.ts';
import type { SimulatedNode } from './simulated-node.ts';

/** What one node accepted about another, or about itself. */
export interface ObservedChange {
  readonly nodeId: string;
  readonly epoch: number;
  readonly incarnation: number;
  readonly state: NodeState;
}

/**
 * The rules that hold at every step of every run, whatever the network does. One checker watches
 * all nodes.
 *
 * - `noResurrection`: a node that an observer sees failed or left becomes active only with a higher
 *   epoch or incarnation.
 * - `monotoneVersion`: the version an observer holds of a subject never goes back, and at equal
 *   versions no weaker state follows a stronger one.
 * - `illegalPair`: no node goes from alive to failed without a suspicion, or from left or failed to
 *   suspect without being alive in between.
 * - `onlyTheOwnerRaises`: no observer holds a version that its owner never announced, or sees a
 *   node left that neither said goodbye in that life nor was given up.
 * - `oneLife`: a running node begins a new epoch only above that of another life, never above its
 *   own.
 * - `selfIsAlive`: a running node never sees itself suspect or failed, or left before it leaves.
 * - `oneMeaning`: one version of a node has one address and one set of tags, everywhere.
 * - `nothingUnreported`: a node shows what it last reported as accepted.
 */
export class InvariantChecker {
  readonly #lives = new Map<string, Life>();
  readonly #meanings = new Map<string, string>();
  readonly #announced = new Map<string, Announced>();
  /** Changes whose meaning was compared already: it cannot change without another one. */
  readonly #inspected = new WeakSet<ObservedChange>();

  /**
   * An observer begins a life: it knows nothing. `nodeId` is its name, when it is observed under
   * another.
   */
  begin(observer: string, nodeId: string = observer): void {
    this.#lives.set(observer, { id: Symbol(nodeId), nodeId, held: new Map() });
  }

  /** An observer's life is over, and what it held with it. */
  end(observer: string): void {
    this.#lives.delete(observer);
  }

  /** An observer accepted evidence. @throws InvariantError when it should not have. */
  observe(observer: string, change: ObservedChange, isLeaving = false): void {
    const life = this.#lifeOf(observer);
    const { nodeId, held } = life;
    const before = held.get(change.nodeId);
    if (change.nodeId === nodeId) {
      checkSelf(change, isLeaving);
      this.#noteAnnounced(change, life);
      if (before !== undefined && before.epoch < change.epoch) this.#checkLife(change, life);
    } else this.#checkAnnounced(observer, change);
    if (before !== undefined) checkStep(observer, before, change);
    held.set(change.nodeId, { ...change });
  }

  /** An observer dropped what it remembered of a node. */
  forget(observer: string, nodeId: string): void {
    this.#lifeOf(observer).held.delete(nodeId);
  }

  /**
   * Looks at all that an observer shows. @throws InvariantError when it does not fit what was
   * observed.
   */
  inspect(observer: string, nodes: readonly NodeInfo[]): void {
    const { held } = this.#lifeOf(observer);
    for (const node of nodes) {
      const last = held.get(node.nodeId);
      if (
        last === undefined ||
        last.epoch !== node.epoch ||
        last.incarnation !== node.incarnation ||
        last.state !== node.state
      ) {
        throw new InvariantError(
          'nothingUnreported',
          `${observer} shows ${describe(node)}, last reported ${last ? describe(last) : 'nothing'}`,
        );
      }
      if (node.state !== 'alive' || !node.hasCurrentTags || this.#inspected.has(last)) continue;
      this.#checkMeaning(observer, node);
      this.#inspected.add(last);
    }
  }

  /** An operator declared a missed node gone. */
  giveUp(change: ObservedChange): void {
    if (change.state === 'left') this.#announced.get(change.nodeId)?.goodbyes.add(change.epoch);
  }

  /** A bad member says this in a node's name. */
  lie(change: ObservedChange): void {
    this.#noteAnnounced(change, { id: LIAR });
  }

  #noteAnnounced(change: ObservedChange, life: Pick<Life, 'id'>): void {
    let announced = this.#announced.get(change.nodeId);
    if (announced === undefined) {
      announced = { versions: new Set(), goodbyes: new Set(), epochs: new Map() };
      this.#announced.set(change.nodeId, announced);
    }
    if (!announced.epochs.has(change.epoch)) announced.epochs.set(change.epoch, life.id);
    announced.versions.add(versionText(change));
    if (change.state === 'left') announced.goodbyes.add(change.epoch);
  }

  #checkLife(change: ObservedChange, life: Life): void {
    let highest = Number.NEGATIVE_INFINITY;
    const epochs = this.#announced.get(change.nodeId)?.epochs;
    for (const epoch of epochs?.keys() ?? []) if (epoch < change.epoch && epoch > highest) highest = epoch;
    if (epochs?.get(highest) === life.id)
      throw new InvariantError('oneLife', `${change.nodeId} runs and went above its own epoch, to ${describe(change)}`);
  }

  #checkAnnounced(observer: string, change: ObservedChange): void {
    const announced = this.#announced.get(change.nodeId);
    const isKnown =
      announced?.versions.has(versionText(change)) && (change.state !== 'left' || announced.goodbyes.has(change.epoch));
    if (!isKnown)
      throw new InvariantError(
        'onlyTheOwnerRaises',
        `${observer} holds ${describe(change)}, which ${change.nodeId} never said`,
      );
  }

  #checkMeaning(observer: string, node: NodeInfo): void {
    const version = `${node.nodeId} ${versionText(node)}`;
    const meaning = JSON.stringify([node.address, node.gossipAddress, Object.entries(node.tags).sort()]);
    const known = this.#meanings.get(version);
    if (known === undefined) this.#meanings.set(version, meaning);
    else if (known !== meaning)
      throw new InvariantError('oneMeaning', `${observer} shows ${version} as ${meaning}, others as ${known}`);
  }

  #lifeOf(observer: string): Life {
    const life = this.#lives.get(observer);
    if (life === undefined) throw new Error(`Expected an observer that has begun, got ${JSON.stringify(observer)}`);
    return life;
  }
}

/**
 * What the lives of a node announced: versions, the epochs in which they said goodbye, and which
 * life had each epoch first.
 */
interface Announced {
  readonly versions: Set<string>;
  readonly goodbyes: Set<number>;
  readonly epochs: Map<number, symbol>;
}

interface Life {
  readonly id: symbol;
  readonly nodeId: string;
  readonly held: Map<string, ObservedChange>;
}

const LIAR = Symbol('liar');

function checkSelf(change: ObservedChange, isLeaving: boolean): void {
  if (change.state === 'alive' || (change.state === 'left' && isLeaving)) return;
  throw new InvariantError('selfIsAlive', `${change.nodeId} runs and holds itself for ${change.state}`);
}

function checkStep(observer: string, before: ObservedChange, after: ObservedChange): void {
  const order = before.epoch === after.epoch ? after.incarnation - before.incarnation : after.epoch - before.epoch;
  const text = `${observer} went from ${describe(before)} to ${describe(after)}`;
  const wasDown = before.state === 'failed' || before.state === 'left';
  const isDown = after.state === 'failed' || after.state === 'left';
  if (wasDown && !isDown && order <= 0) throw new InvariantError('noResurrection', text);
  if (order < 0 || (order === 0 && STATE_RANK[after.state] < STATE_RANK[before.state]))
    throw new InvariantError('monotoneVersion', text);
  if (ILLEGAL_PAIRS.has(`${before.state} ${after.state}`)) throw new InvariantError('illegalPair', text);
}

/** A restart or a return first shows as alive. */
const ILLEGAL_PAIRS: ReadonlySet<string> = new Set(['alive failed', 'failed suspect', 'left suspect']);

function versionText(version: { readonly epoch: number; readonly incarnation: number }): string {
  return `${version.epoch}.${version.incarnation}`;
}

function describe(change: ObservedChange): string {
  return `${change.nodeId} ${change.state} at ${versionText(change)}`;
}

/**
 * Runs the checkers over a simulation: over every effect before it is carried out, and over what a
 * node holds after each of its steps that reports a change, and each {@link UNCHANGED_STEPS}th of
 * the others. In a cluster of more than {@link SMALL_CLUSTER} names what a node holds is looked at
 * in turns, {@link INSPECTED_AT_ONCE} nodes every virtual second; what its steps report is checked
 * at once at any size.
 */
export class SimulationWatch {
  readonly #trace: SimulationTrace | undefined;
  readonly #maxTombstones: number;
  readonly #checker = new InvariantChecker();
  readonly #observers = new Map<SimulatedNode, Observer>();
  readonly #names = new Set<string>();
  #inspections = 0;
  #nextTurnMs = TURN_MS;

  constructor(options: { readonly trace: SimulationTrace | undefined; readonly maxTombstones: number }) {
    this.#trace = options.trace;
    this.#maxTombstones = options.maxTombstones;
  }

  /** A node begins a life. */
  begin(node: SimulatedNode): void {
    this.#names.add(node.nodeId);
    this.#checker.begin(node.networkName, node.nodeId);
    this.#observers.set(node, { events: new EventOrder(), bounds: new BoundsChecker(), stepsLeft: 0 });
  }

  /** A node's life is over, and another one may begin under its name. */
  end(node: SimulatedNode): void {
    this.#observers.delete(node);
    this.#checker.end(node.networkName);
  }

  /** A bad member says this in a node's name, so others may believe it. */
  lie(change: ObservedChange): void {
    this.#names.add(change.nodeId);
    this.#checker.lie(change);
  }

  /**
   * An effect is about to be carried out. @throws InvariantError when the engine should not have
   * asked for it.
   */
  effect(node: SimulatedNode, effect: SwimEffect, nowMs: number): void {
    this.#trace?.add(nowMs, node.networkName, effect);
    const observer = this.#observers.get(node);
    if (effect.kind === 'memberChanged') {
      if (observer !== undefined) observer.stepsLeft = 0;
      if (node.isGivingUp) this.#checker.giveUp(effect);
      this.#checker.observe(node.networkName, effect, node.phase === 'leaving');
      if (effect.nodeId !== node.nodeId) observer?.bounds.note(effect.nodeId, effect.state, nowMs);
    } else if (effect.kind === 'memberForgotten') {
      this.#checker.forget(node.networkName, effect.nodeId);
      observer?.bounds.forget(effect.nodeId);
      observer?.events.forget(effect.nodeId);
    } else if (effect.kind === 'emit') observer?.events.hear(node.networkName, effect.event);
  }

  /** A node's step is over. @throws InvariantError when it holds what it should not. */
  stepped(node: SimulatedNode, nowMs: number): void {
    const observer = this.#observers.get(node);
    if (this.#names.size > SMALL_CLUSTER || !node.isRunning || observer === undefined || observer.stepsLeft-- > 0)
      return;
    observer.stepsLeft = UNCHANGED_STEPS;
    this.#inspect(node, nowMs);
  }

  /**
   * Time has moved on; some nodes of a large cluster may be looked at. `running` is asked only
   * then.
   */
  passed(nowMs: number, running: () => readonly SimulatedNode[]): void {
    if (nowMs < this.#nextTurnMs) return;
    this.#nextTurnMs = nowMs + TURN_MS;
    const nodes = running();
    for (let i = 0; i < Math.min(nodes.length, INSPECTED_AT_ONCE); i++) {
      const node = nodes[this.#inspections++ % nodes.length];
      if (node !== undefined) this.#inspect(node, nowMs);
    }
  }

  #inspect(node: SimulatedNode, nowMs: number): void {
    this.#checker.inspect(node.networkName, node.nodes());
    const bounds = { maxTombstones: this.#maxTombstones, names: this.#names.size, nowMs };
    this.#observers.get(node)?.bounds.check(node.networkName, node.heldAmounts(), bounds);
  }
}

interface Observer {
  readonly events: EventOrder;
  readonly bounds: BoundsChecker;
  /** How many steps it may take before it is looked at again. */
  stepsLeft: number;
}

/** Looking after every step would take most of the time of a simulation. */
const UNCHANGED_STEPS = 16;
/** Up to this many names, nodes are inspected after their steps. */
const SMALL_CLUSTER = 24;
const TURN_MS = 1000;
const INSPECTED_AT_ONCE = 10;

/**
 * Tells whether all running nodes have the same view. Fast enough to ask again and again: it
 * compares an observer's view with the truth only if one of the two has changed, and starts with
 * the observer that disagreed last.
 */
export class OneView {
  #truthKey = '';
  #truth: ReadonlyMap<string, NodeInfo> = new Map();
  /** Observers that agreed with the present truth, and the revision of their view then. */
  readonly #agreed = new Map<SimulatedNode, number>();
  #dissenter: SimulatedNode | undefined;

  /**
   * True when every one of these nodes sees all of them alive, in their present lives with their
   * present tags, and no others alive or suspect.
   */
  isReached(running: readonly SimulatedNode[]): boolean {
    this.#learnTruth(running);
    const dissenter = this.#dissenter;
    if (dissenter !== undefined && running.includes(dissenter) && !this.#agrees(dissenter)) return false;
    this.#dissenter = running.find((observer) => !this.#agrees(observer));
    return this.#dissenter === undefined;
  }

  /** Lives begin, end and announce themselves anew; each of it makes another key. */
  #learnTruth(running: readonly SimulatedNode[]): void {
    let announcements = 0;
    let youngest = 0;
    for (const node of running) {
      announcements += node.announcements;
      youngest = Math.max(youngest, node.life);
    }
    const key = `${running.length} ${youngest} ${announcements}`;
    if (key === this.#truthKey) return;
    this.#truthKey = key;
    this.#truth = new Map(running.map(({ nodeId, swim }) => [nodeId, swim.node(nodeId) as NodeInfo]));
    this.#agreed.clear();
  }

  #agrees(observer: SimulatedNode): boolean {
    if (this.#agreed.get(observer) === observer.viewRevision) return true;
    const isAgreeing = this.#sees(observer.nodes());
    if (isAgreeing) this.#agreed.set(observer, observer.viewRevision);
    return isAgreeing;
  }

  #sees(nodes: readonly NodeInfo[]): boolean {
    let alive = 0;
    for (const node of nodes) {
      if (node.state === 'suspect') return false;
      if (node.state !== 'alive') continue;
      alive += 1;
      const truth = this.#truth.get(node.nodeId);
      if (truth === undefined || !isSame(node, truth)) return false;
    }
    return alive === this.#truth.size;
  }
}

function isSame(a: NodeInfo, b: NodeInfo): boolean {
  return (
    a.epoch === b.epoch &&
    a.incarnation === b.incarnation &&
    a.address === b.address &&
    a.gossipAddress === b.gossipAddress &&
    hasSameTags(a.tags, b.tags)
  );
}

/**
 * `eventOrder`: the events of one node about another come in an order that makes sense.
 *
 * ```
 * unknown, left -> nodeJoined                       failed  -> nodeJoined, nodeRecovered, nodeRestarted
 * alive         -> nodeSuspect, nodeLeft, nodeRestarted, nodeTagsUpdated
 * suspect       -> nodeRecovered, nodeFailed, nodeLeft, nodeRestarted, nodeTagsUpdated
 * ```
 */
export class EventOrder {
  readonly #told = new Map<string, TellingKind>();

  /** @throws InvariantError if this event may not follow the last one about that node. */
  hear(observer: string, event: MembershipEvent): void {
    if (!('node' in event) || !isTelling(event.kind)) return;
    const { nodeId } = event.node;
    const before = this.#told.get(nodeId);
    if (!MAY_FOLLOW[event.kind].includes(before)) {
      throw new InvariantError(
        'eventOrder',
        `${observer} told ${event.kind} of ${nodeId} after ${before ?? 'nothing'}`,
      );
    }
    if (event.kind !== 'nodeTagsUpdated') this.#told.set(nodeId, event.kind);
  }

  /** The node is no longer remembered, so it may join as if it were new. */
  forget(nodeId: string): void {
    this.#told.delete(nodeId);
  }
}

type TellingKind = keyof typeof MAY_FOLLOW;

const ALIVE = ['nodeJoined', 'nodeRecovered', 'nodeRestarted'] as const;

/** `undefined` stands for a node of which nothing was told. */
const MAY_FOLLOW = {
  nodeJoined: [undefined, 'nodeLeft', 'nodeFailed'] as readonly (string | undefined)[],
  nodeSuspect: ALIVE as readonly (string | undefined)[],
  nodeRecovered: ['nodeSuspect', 'nodeFailed'] as readonly (string | undefined)[],
  nodeFailed: ['nodeSuspect'] as readonly (string | undefined)[],
  nodeLeft: [...ALIVE, 'nodeSuspect'] as readonly (string | undefined)[],
  nodeRestarted: [...ALIVE, 'nodeSuspect', 'nodeFailed'] as readonly (string | undefined)[],
  nodeTagsUpdated: [...ALIVE, 'nodeSuspect'] as readonly (string | undefined)[],
};

function isTelling(kind: string): kind is TellingKind {
  return Object.hasOwn(MAY_FOLLOW, kind);
}

/**
 * What happened in a simulation, a line for each effect: two runs from one seed can be compared
 * byte for byte.
 */
export class SimulationTrace {
  readonly lines: string[] = [];

  add(atMs: number, nodeId: string, effect: SwimEffect): void {
    this.note(atMs, nodeId, `${effect.kind} ${details(effect)}`);
  }

  /** A line of another kind. */
  note(atMs: number, nodeId: string, what: string): void {
    this.lines.push(`${atMs.toFixed(3)} ${nodeId} ${what}`);
  }
}

function details(effect: SwimEffect): string {
  if (effect.kind === 'sendDatagram') return `${effect.to} ${Buffer.from(effect.bytes).toString('base64')}`;
  const { kind: _, ...rest } = effect;
  return JSON.stringify(rest);
}
