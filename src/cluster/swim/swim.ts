import { expectText } from '../../base/errors/expect.ts';
import type { Random } from '../../base/interfaces/environment.ts';
import { assertNever } from '../../base/util/assert-never.ts';
import type { PartitionDetector } from '../failure-detector/partition.ts';
import type { PhiDetector } from '../failure-detector/phi.ts';
import { ClusterView } from './cluster-view.ts';
import { SwimContext, type SwimCounters } from './context.ts';
import type { SwimEffect, SwimTimer } from './effects.ts';
import type { JoinReply, JoinRequest, SyncReply, SyncRequest, TagsReply, TagsRequest } from './exchange.ts';
import { Gossip } from './gossip.ts';
import { Heal } from './heal.ts';
import { HealthReport, type LifeguardPart } from './health.ts';
import { Heartbeats } from './heartbeats.ts';
import { Inbound } from './inbound.ts';
import { Greeter, Join } from './join.ts';
import { Leave } from './leave.ts';
import { LoadFollower } from './load-follower.ts';
import { LocalNode } from './local-node.ts';
import { createMember, type Member, toNodeInfo } from './member.ts';
import { NameGuard } from './name-guard.ts';
import type { NodeInfo, Tags } from './node-info.ts';
import { PartitionReport } from './partition-report.ts';
import { Prober, Relay, type ReliablePingResult } from './prober.ts';
import type { ServiceLoads } from './service-loads.ts';
import type { SwimSettings } from './settings.ts';
import { Sync } from './sync.ts';
import { TagExchange, type TagsFetchResult } from './tag-exchange.ts';
import { expectTags, ownTags, type TagHash } from './tags.ts';
import { expectAddress, expectNodeId, MAX_EPOCH } from './wire-fields.ts';

/**
 * The membership engine of one node: SWIM with Lifeguard, without clock, sockets or promises. Each
 * method takes what happened and the monotonic time in milliseconds, and returns what to do
 * (`effects.ts`). This folder holds the rules and the formats. `cluster/` carries the effects out,
 * or a simulation.
 *
 * Carry out all effects of one call before the next call. `start` comes first, once. Pass in a join
 * or an exchange of views only if its sender has proved the name in it.
 *
 * A datagram goes to {@link Inbound}, which checks its sender, and news in it to
 * {@link ClusterView}, which decides what this node believes.
 */
export class Swim {
  readonly #parts: ReturnType<typeof createParts>;

  /** @throws RpcError `INVALID_ARGUMENT` for a name, address or tags that cannot be announced. */
  constructor(options: SwimOptions) {
    this.#parts = createParts(options);
  }

  /** Whether this side has a quorum, or is known to be cut off. */
  get partition(): PartitionReport {
    return this.#parts.partition;
  }

  /** Begins to take part. */
  start(now: number): readonly SwimEffect[] {
    const { timers, settings, random, epochs } = this.#parts.context;
    if (this.#parts.context.phase !== 'idle') return [];
    epochs.start(now);
    this.#parts.context.phase = 'running';
    timers.set('probe', 0, settings.probeIntervalMs * random.next());
    timers.set('heartbeat', 0, settings.heartbeatIntervalMs * random.next());
    this.#parts.sync.schedule(random.next());
    timers.set('housekeeping', 0, HOUSEKEEPING_MS);
    this.#parts.heal.start();
    this.#parts.localNode.announce();
    return this.#finish(now);
  }

  /**
   * Takes one decrypted and authenticated datagram. Any bytes are fine: what makes no sense is
   * dropped with a reason.
   */
  handleDatagram(bytes: Uint8Array, from: string, now: number): readonly SwimEffect[] {
    this.#parts.inbound.handleDatagram(bytes, from, now);
    return this.#finish(now);
  }

  /**
   * A timer is due. Late, repeated and cancelled ones are harmless. Hand in datagrams that have
   * already arrived first.
   */
  handleTimer(timer: SwimTimer, now: number): readonly SwimEffect[] {
    if (this.#parts.context.timers.claim(timer)) this.#runTimer(timer, now);
    return this.#finish(now);
  }

  /** The end of a `sendReliablePing`. */
  handleReliablePingResult(token: number, result: ReliablePingResult, now: number): readonly SwimEffect[] {
    const { nameGuard, prober } = this.#parts;
    if (!nameGuard.handleReliable(token, result)) prober.handleReliable(token, result);
    return this.#finish(now);
  }

  /** What to send to a seed. */
  createJoinRequest(): JoinRequest {
    return this.#parts.join.createRequest();
  }

  /**
   * A newcomer asks to join. The response is a `replyJoin` effect with the same token, from this
   * call or a later one.
   */
  handleJoinRequest(request: JoinRequest, token: number, now: number): readonly SwimEffect[] {
    this.#parts.join.handleRequest(request, token, now);
    return this.#finish(now);
  }

  /** A seed answered this node's `request`. */
  handleJoinReply(reply: JoinReply, request: JoinRequest, now: number): readonly SwimEffect[] {
    this.#parts.join.handleReply(reply, request, now);
    return this.#finish(now);
  }

  /** What to send for a `requestSync`. Call it only when sending, so that it is fresh. */
  createSyncRequest(): SyncRequest {
    return this.#parts.sync.createRequest();
  }

  /**
   * Another node wants to exchange views. If `reply` is undefined, refuse the call: that node is of
   * another cluster, or this one is leaving.
   */
  handleSyncRequest(
    request: SyncRequest,
    now: number,
  ): { readonly reply: SyncReply | undefined; readonly effects: readonly SwimEffect[] } {
    const reply = this.#parts.sync.handleRequest(request, now);
    return { reply, effects: this.#finish(now) };
  }

  /**
   * The other node's view. Send it the `followUp`, if any, and pass the response to
   * `handleSyncReply` too.
   */
  handleSyncReply(
    reply: SyncReply,
    now: number,
  ): { readonly followUp: SyncRequest | undefined; readonly effects: readonly SwimEffect[] } {
    const followUp = this.#parts.sync.handleReply(reply, now);
    return { followUp, effects: this.#finish(now) };
  }

  /** Another node wants tags of some nodes. If the result is undefined, refuse the call. */
  handleTagsRequest(request: TagsRequest): TagsReply | undefined {
    return this.#parts.tags.answer(request);
  }

  /** The end of a `fetchTags`. */
  handleTagsResult(token: number, result: TagsFetchResult, now: number): readonly SwimEffect[] {
    for (const { member, tags } of this.#parts.tags.handleResult(token, result, now))
      this.#parts.view.takeTags(member, tags, now);
    this.#parts.tags.fetchDue(now);
    return this.#finish(now);
  }

  /**
   * Replaces this node's tags. @throws RpcError `INVALID_ARGUMENT` unless they are at most 256 text
   * pairs of 16 KiB in all.
   */
  setTags(tags: Tags, now: number): readonly SwimEffect[] {
    expectTags(tags);
    this.#parts.localNode.setTags(tags);
    return this.#finish(now);
  }

  /** Calls in flight on this node's server. Every datagram carries the number. */
  setLoad(load: number, serviceLoads?: ServiceLoads): void {
    this.#parts.context.self.serviceLoads = serviceLoads;
    this.#parts.context.self.load = Math.max(0, Math.floor(load));
  }

  /** Keeps the loads of these nodes fresh from now on, at most 256 of them, and of no others. */
  followLoads(nodeIds: readonly string[], now: number): readonly SwimEffect[] {
    this.#parts.loads.follow(nodeIds);
    return this.#finish(now);
  }

  /**
   * The operator says that the missed nodes are gone for good: see
   * {@link PartitionReport.forgetMissingNodes}.
   */
  forgetMissingNodes(now: number): readonly SwimEffect[] {
    this.#parts.partition.forgetMissingNodes(now);
    return this.#finish(now);
  }

  /**
   * Says goodbye. `leaveFinished` comes when gossip has passed that on, at the latest after the
   * linger time, and at once if this node has stopped.
   */
  leave(now: number): readonly SwimEffect[] {
    const { context, leave } = this.#parts;
    if (context.phase === 'running') leave.begin();
    else if (context.phase !== 'leaving') context.push({ kind: 'leaveFinished' });
    return this.#finish(now);
  }

  /**
   * After the goodbye, keeps the view current until `stop`, by asking other nodes for theirs. It
   * takes no datagrams and claims nothing, so the next process can have this node's name and ports.
   */
  watch(now: number): readonly SwimEffect[] {
    const { context, sync } = this.#parts;
    if (context.phase !== 'stopped' || context.self.state !== 'left') return [];
    context.phase = 'watching';
    sync.schedule(context.random.next());
    return this.#finish(now);
  }

  /** Stops without a goodbye, so the others will find this node failed. Idempotent. */
  stop(now: number): readonly SwimEffect[] {
    this.#parts.context.stop();
    return this.#finish(now);
  }

  /**
   * Another node was expelled, and nothing from it is used any more. Or it was readmitted and may
   * come back.
   */
  setExpelled(nodeId: string, isExpelled: boolean, now: number): readonly SwimEffect[] {
    this.#parts.view.setExpelled(nodeId, isExpelled, now);
    return this.#finish(now);
  }

  /**
   * A call or a response came from a peer over the reliable transport. Cheap enough for every
   * message.
   */
  noteContact(nodeId: string, now: number): void {
    const member = this.#parts.context.table.get(nodeId);
    if (member === undefined) return;
    member.lastContactMs = now;
    member.lastCallMs = now;
    this.#parts.context.phi.contact(nodeId, now);
  }

  /** A connection to a peer was opened or closed. Peers with an open one are watched. */
  setConnected(nodeId: string, isConnected: boolean): void {
    this.#parts.context.phi.setConnected(nodeId, isConnected);
  }

  /**
   * This process was blocked for `stallMs` until now and could hear no other node. Call this before
   * passing in the timers and datagrams that waited.
   *
   * More than half a probe timeout counts against this node's health. More than a whole one voids
   * the probes and heartbeats in flight, and moves the deadlines of suspicions and partitions.
   */
  noteStall(stallMs: number, now: number): readonly SwimEffect[] {
    const { health, settings, without, phase } = this.#parts.context;
    if (phase === 'running' && !without.has('stallRecognition')) {
      if (stallMs > settings.probeTimeoutMs / 2) health.add(1);
      if (stallMs > settings.probeTimeoutMs) {
        this.#parts.prober.voidAll();
        this.#parts.heartbeats.voidAll(now);
        this.#parts.view.shiftSuspicions(stallMs, now);
        this.#parts.partition.shift(stallMs, now);
      }
    }
    return this.#finish(now);
  }

  /** All nodes that subscribers know, this one first. */
  nodes(): readonly NodeInfo[] {
    const nodes = [toNodeInfo(this.#parts.context.self)];
    for (const member of this.#parts.context.table.all()) if (member.isAnnounced) nodes.push(toNodeInfo(member));
    return nodes;
  }

  /** One node, if subscribers know it. */
  node(nodeId: string): NodeInfo | undefined {
    const { self, table } = this.#parts.context;
    const member = nodeId === self.nodeId ? self : table.get(nodeId);
    return member?.isAnnounced || member?.isLocal ? toNodeInfo(member) : undefined;
  }

  /** The number of events so far: {@link nodes} is current up to this one. */
  get version(): number {
    return this.#parts.context.version;
  }

  /** How often this node has heard that it is suspect or failed. */
  get refutations(): number {
    return this.#parts.context.counters.refutations;
  }

  /** The ids of the peers that are watched by heartbeats. */
  watched(): readonly string[] {
    return this.#parts.context.phi.watched();
  }

  /** The suspicion level of a watched peer. Undefined if it is not watched. */
  phi(nodeId: string, now: number): number | undefined {
    return this.#parts.context.phi.phi(nodeId, now);
  }

  /**
   * The intervals between a watched peer's heartbeats in milliseconds, oldest first. Empty if it is
   * not watched.
   */
  heartbeatHistory(nodeId: string): readonly number[] {
    return this.#parts.context.phi.history(nodeId);
  }

  stats(): SwimStats {
    const { table, health, queue, counters, phi, partition } = this.#parts.context;
    const byState = { alive: 1, suspect: 0, failed: 0, left: 0 };
    for (const member of table.all()) if (member.isAnnounced) byState[member.state] += 1;
    return {
      ...byState,
      remembered: table.size,
      watched: phi.watched().length,
      healthScore: health.score,
      isPartitioned: partition.isPartitioned,
      newsWaiting: queue.size,
      directTimeoutMs: this.#parts.prober.directTimeoutMs,
      counters: { ...counters, dropped: { ...counters.dropped } },
    };
  }

  #runTimer({ kind, key }: SwimTimer, now: number): void {
    switch (kind) {
      case 'probe':
        return this.#parts.prober.tick(now);
      case 'gossip':
        this.#parts.gossip.tick(now);
        return this.#parts.leave.noteRound();
      case 'heartbeat':
        return this.#parts.heartbeats.tick(now);
      case 'sync':
        return this.#parts.sync.tick();
      case 'reconnect':
        return this.#parts.heal.handleReconnectTimer();
      case 'seeds':
        return this.#parts.heal.handleSeedsTimer();
      case 'housekeeping':
        this.#parts.context.timers.set('housekeeping', 0, HOUSEKEEPING_MS);
        return this.#parts.view.forgetOld(now);
      case 'probeDirect':
        return this.#parts.prober.handleDirectTimeout(Number(key));
      case 'probeVerdict':
        return this.#parts.prober.handleVerdict(Number(key), now);
      case 'relay':
        return this.#parts.relay.handleTimer(Number(key));
      case 'phiCheck':
        return this.#parts.heartbeats.handlePhiCheck(String(key), now);
      case 'suspicion':
        return this.#parts.view.endSuspicion(String(key), now);
      case 'nameCheck':
        return this.#parts.nameGuard.handleTimer(Number(key));
      case 'partition':
        return this.#parts.partition.judge(now);
      case 'localHealth':
        // `#finish` reports the score.
        return;
      case 'greeting':
        return this.#parts.greeter.tick(now);
      case 'loads':
        return this.#parts.loads.tick(now);
      case 'tags':
        return this.#parts.tags.tick(now);
      case 'leave':
        return this.#parts.leave.finish();
      default:
        assertNever(kind, 'timer');
    }
  }

  /** Ends every call: handles what follows from it as a whole, and returns its effects. */
  #finish(now: number): readonly SwimEffect[] {
    this.#parts.context.epochs.tick(now);
    if (this.#parts.context.hasSizeChanged && this.#parts.context.phase === 'running') {
      this.#parts.context.hasSizeChanged = false;
      this.#parts.heal.noteSize();
      this.#parts.partition.judge(now);
    }
    this.#parts.view.bound(now);
    this.#parts.health.note(now);
    return this.#parts.context.takeEffects();
  }
}

const HOUSEKEEPING_MS = 10_000;

/** Each part gets the ones it uses, so none is made before those. */
function createParts(options: SwimOptions) {
  const { clusterName = 'default', hasSeeds = false } = options;
  expectText('clusterName', clusterName);
  const context = new SwimContext({ ...options, clusterName, self: createLocalMember(options) });
  const gossip = new Gossip(context);
  const nameGuard = new NameGuard(context, gossip);
  const localNode = new LocalNode(context, gossip, nameGuard);
  const tags = new TagExchange(context);
  const view = new ClusterView(context, { gossip, localNode, tags });
  const prober = new Prober(context, { gossip, view });
  const relay = new Relay(context, gossip);
  const heartbeats = new Heartbeats(context, gossip, prober);
  const heal = new Heal(context, gossip, hasSeeds);
  const loads = new LoadFollower(context, gossip);
  const inbound = new Inbound(context, { gossip, localNode, view, prober, relay, heartbeats, nameGuard, heal, loads });
  const greeter = new Greeter(context, gossip);
  const join = new Join(context, { view, localNode, nameGuard, greeter });
  const leave = new Leave(context, gossip);
  const sync = new Sync(context, { view, localNode });
  const partition = new PartitionReport(context, view);
  const health = new HealthReport(context);
  return {
    context,
    gossip,
    nameGuard,
    localNode,
    tags,
    view,
    prober,
    relay,
    heartbeats,
    heal,
    loads,
    inbound,
    greeter,
    join,
    leave,
    sync,
    partition,
    health,
  };
}

function createLocalMember({ nodeId, address, gossipAddress, epoch, tags = {}, hashTags }: SwimOptions): Member {
  expectNodeId(nodeId);
  expectAddress('address', address);
  expectAddress('gossipAddress', gossipAddress);
  expectTags(tags);
  const boundedEpoch = Math.min(MAX_EPOCH, Math.max(0, Math.floor(epoch)));
  const record = { nodeId, epoch: boundedEpoch, incarnation: 0, state: 'alive', address, gossipAddress, tags } as const;
  return Object.assign(createMember(record, { nowMs: 0, isLocal: true }), ownTags(tags, hashTags));
}

export interface SwimOptions {
  readonly nodeId: string;
  /** Start of this life in milliseconds since 1970. */
  readonly epoch: number;
  /** The present in milliseconds since 1970. Default: `epoch` plus the time since the start. */
  readonly wallNow?: () => number;
  /** `host:port` at which others reach the RPC server. */
  readonly address: string;
  /** `host:port` at which others reach the gossip socket. */
  readonly gossipAddress: string;
  /** Nodes with another one are refused. Default `default`. */
  readonly clusterName?: string;
  readonly tags?: Tags;
  /**
   * Whether `joinSeeds` can be carried out. Default false: this node waits for others to join it.
   */
  readonly hasSeeds?: boolean;
  readonly settings: SwimSettings;
  readonly random: Random;
  readonly phi: PhiDetector;
  readonly partition: PartitionDetector;
  readonly hashTags: TagHash;
  /** Parts of Lifeguard to turn off, for tests. Default none. */
  readonly without?: readonly LifeguardPart[];
}

/** Numbers about one engine. `alive` includes this node. */
export interface SwimStats {
  readonly alive: number;
  readonly suspect: number;
  readonly failed: number;
  readonly left: number;
  /** All nodes in memory, including those that subscribers do not know. */
  readonly remembered: number;
  /** Peers that get heartbeats. */
  readonly watched: number;
  /** How far this node trusts its own judgement: 0 is healthy. */
  readonly healthScore: number;
  /** A partition was reported and has not healed. */
  readonly isPartitioned: boolean;
  /** Pieces of news still to be passed on. */
  readonly newsWaiting: number;
  /** The present timeout of direct probes, which follows the measured round trips. */
  readonly directTimeoutMs: number;
  readonly counters: Readonly<SwimCounters>;
}
