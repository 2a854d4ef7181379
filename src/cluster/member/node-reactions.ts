import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { assertNever } from '../../base/util/assert-never.ts';
import type { MembershipEvent } from '../../gossip/swim/effects.ts';
import type { NodeInfo } from '../../gossip/swim/node-info.ts';
import type { Swim } from '../../gossip/swim/swim.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';
import { LogThrottle } from '../../rpc/runtime/throttled-log.ts';
import type { EventHub } from '../events/event-hub.ts';
import type { NodeLink } from '../links/node-link.ts';
import type { DriverReactions, NodeEffect, SwimDriver } from '../links/swim-driver.ts';
import type { Echo } from '../links/udp-echo.ts';
import { type Expulsion, expelledError } from '../security/expulsions.ts';
import type { TrustChange } from '../security/trust-store.ts';
import type { SeedJoiner } from '../seeds/seed-joiner.ts';
import type { LoadFollowing } from './load-following.ts';
import type { ReadOnlyMode } from './read-only-mode.ts';
import type { Readiness } from './readiness.ts';

/** The components that {@link NodeReactions} uses. */
interface NodeReactionsOptions {
  readonly runtime: Runtime;
  readonly nodeId: string;
  readonly swim: Swim;
  readonly driver: SwimDriver;
  readonly link: NodeLink;
  readonly joiner: SeedJoiner;
  readonly hub: EventHub;
  readonly loads: LoadFollowing;
  readonly readiness: Readiness;
  readonly readOnly: ReadOnlyMode;
  /** Ends the membership of this node, because it was expelled or a newer process has its name. */
  readonly stop: () => void;
}

/**
 * Decides what a node does when the membership changes, when nodes are expelled, and when two nodes
 * have one name.
 */
export class NodeReactions implements DriverReactions {
  readonly #options: NodeReactionsOptions;
  readonly #unreadableWatch: UnreadableWatch;
  readonly #conflictLogThrottle: LogThrottle;
  readonly #rejectionLogThrottle: LogThrottle;
  /**
   * When each peer last refused this node as expelled. Entries expire, because the peer may have
   * readmitted this node since then.
   */
  readonly #refusalTimesByNode = new Map<string, number>();
  readonly #recentPeers: RecentPeerCount;
  #isExpelled = false;

  constructor(options: NodeReactionsOptions) {
    const { swim, link, runtime } = options;
    this.#options = options;
    this.#conflictLogThrottle = new LogThrottle(runtime.clock);
    this.#rejectionLogThrottle = new LogThrottle(runtime.clock);
    this.#recentPeers = new RecentPeerCount(runtime.clock);
    this.#unreadableWatch = new UnreadableWatch({
      clock: runtime.clock,
      nodes: () => swim.nodes(),
      sync: (node) => link.sync(node, 'unknownSender'),
    });
  }

  carryOut(effect: NodeEffect): void {
    const { link, loads, readOnly } = this.#options;
    switch (effect.kind) {
      case 'emit':
        return this.#onEvent(effect.event, effect.version);
      case 'memberChanged':
        link.fallback.handleMemberChange(effect);
        return readOnly.update();
      case 'memberForgotten':
        return link.fallback.forget(effect.nodeId);
      case 'loadChanged':
        return loads.publish(effect);
      case 'requestSync':
        if (effect.reason === 'newLife') this.#expectRestart(effect);
        return link.sync(effect, effect.reason);
      case 'sendReliablePing':
        void link.ping(effect);
        return link.fallback.test(effect.nodeId);
      case 'fetchTags':
        return void link.fetchTags(effect);
      case 'joinSeeds':
        return this.#joinSeeds(effect.reason);
      case 'nameConflict':
        return this.#onNameConflict(effect);
      default:
        return assertNever(effect, 'effect');
    }
  }

  onUnreadable(from: string): void {
    this.#unreadableWatch.record(from);
  }

  onSent(packet: Uint8Array, to: string): void {
    this.#options.link.fallback.send(packet, to);
  }

  onEcho(echo: Echo): void {
    this.#options.link.fallback.handleEcho(echo);
  }

  onTrustChange(change: TrustChange): void {
    const { runtime, nodeId, link, driver, swim } = this.#options;
    switch (change.kind) {
      case 'keysReplaced':
        runtime.logger.info('adopted the gossip key of another side of the cluster', { nodeId });
        return link.spreadKeys();
      case 'expelled':
        return change.expulsion.nodeId === nodeId
          ? this.#onOwnExpulsion(change.expulsion)
          : this.#onExpulsion(change.expulsion);
      case 'readmitted':
        runtime.logger.warn('an expelled node was readmitted', { nodeId: change.nodeId });
        return driver.run(() => swim.setExpelled(change.nodeId, false, runtime.clock.now()));
      case 'refused':
        return this.#onRefused(change);
      case 'doubted':
        return this.#logRejectedExpulsions(change);
      default:
        return assertNever(change, 'change');
    }
  }

  #onEvent(event: MembershipEvent, version: number): void {
    const { joiner, readOnly, hub } = this.#options;
    if (event.kind === 'nodeLeft' || event.kind === 'nodeFailed')
      joiner.expectBack(event.node.address, () => this.#aliveAddresses());
    // A member with large tags appears in the member list only now, after its tags were fetched.
    if (event.kind === 'nodeJoined') this.#options.link.fallback.handleMemberChange(event.node);
    this.#recentPeers.record(event);
    readOnly.update();
    hub.emit(event, version);
  }

  #joinSeeds(reason: 'start' | 'alone' | 'periodic'): void {
    const { joiner, readOnly } = this.#options;
    if (reason === 'start') joiner.start();
    else void joiner.round(reason === 'periodic' ? this.#aliveAddresses() : undefined).then(() => readOnly.update());
  }

  /**
   * Handles a node that has restarted. If that node is a seed, the local node joins through it
   * again. The seed may have no seeds of its own, and then only an incoming join tells it which
   * cluster it belongs to. Until that join, it refuses to exchange membership lists.
   */
  #expectRestart({ nodeId, address }: Pick<NodeInfo, 'nodeId' | 'address'>): void {
    const { swim, joiner } = this.#options;
    const formerEpoch = swim.node(nodeId)?.epoch;
    const present = (): Set<string> => {
      const aliveAddresses = this.#aliveAddresses();
      if (swim.node(nodeId)?.epoch === formerEpoch) aliveAddresses.delete(address);
      return aliveAddresses;
    };
    joiner.expectBack(address, present);
    void joiner.callLostSeeds(present());
  }

  #aliveAddresses(): Set<string> {
    return new Set(this.#options.swim.nodes().flatMap((node) => (node.state === 'alive' ? [node.address] : [])));
  }

  #onExpulsion({ nodeId, reason }: Expulsion): void {
    const { swim, driver, link, runtime } = this.#options;
    const knownNode = swim.node(nodeId);
    if (knownNode) link.disconnect(knownNode);
    link.fallback.forget(nodeId);
    // Log an unknown node only at debug level, because a joining node receives the whole list of
    // nodes that were expelled before it came.
    runtime.logger[knownNode ? 'warn' : 'debug']('a node was expelled', { nodeId, reason });
    driver.run(() => swim.setExpelled(nodeId, true, runtime.clock.now()));
    // Queue the event in the driver, so that it comes after the events of `setExpelled` above.
    driver.run(() => {
      this.#emitExpelled(nodeId, reason);
      return [];
    });
  }

  /**
   * Handles a peer that refuses this node as expelled. A few malicious nodes could make that up, so
   * this node stops only when most other nodes say so. A node that knows no other nodes keeps
   * trying to join, because other seeds may know that it was readmitted.
   */
  #onRefused({ by, expulsion }: Extract<TrustChange, { readonly kind: 'refused' }>): void {
    const { swim, link, runtime } = this.#options;
    const now = runtime.clock.now();
    for (const [nodeId, refusedAtMs] of this.#refusalTimesByNode)
      if (now - refusedAtMs >= REFUSAL_PERIOD_MS) this.#refusalTimesByNode.delete(nodeId);
    const isNewRefuser = !this.#refusalTimesByNode.has(by);
    this.#refusalTimesByNode.set(by, now);
    if (swim.nodes().length > 1 && this.#refusalTimesByNode.size > this.#recentPeers.peak() / 2)
      this.#onOwnExpulsion(expulsion);
    else if (isNewRefuser) link.spreadKeys();
  }

  #logRejectedExpulsions({ nodeIds, by }: Extract<TrustChange, { readonly kind: 'doubted' }>): void {
    const message =
      'did not follow all expulsions that another node told: if they are yours, call expel() on a second node too';
    this.#options.runtime.logger[this.#rejectionLogThrottle.allows(by) ? 'warn' : 'debug'](message, {
      nodeIds: nodeIds.join(),
      by,
    });
  }

  #onOwnExpulsion(expulsion: Pick<Expulsion, 'version' | 'reason'>): void {
    if (this.#isExpelled) return;
    this.#isExpelled = true;
    const { nodeId, runtime } = this.#options;
    const { reason } = expulsion;
    runtime.logger.error('this node was expelled from the cluster and has stopped taking part', { nodeId, reason });
    this.#emitExpelled(nodeId, reason);
    this.#stopWithError(expelledError({ nodeId, ...expulsion }));
  }

  /** Ends the membership. Pending joins and calls of `ready` fail with `error`. */
  #stopWithError(error: RpcError): void {
    const { joiner, readiness, stop } = this.#options;
    joiner.close(error);
    readiness.close(error);
    stop();
  }

  #emitExpelled(nodeId: string, reason: string): void {
    const node = this.#options.swim.node(nodeId);
    if (node) this.#options.hub.emit({ kind: 'nodeExpelled', node, reason });
  }

  #onNameConflict({
    nodeId,
    address,
    otherAddress,
    isLocal,
  }: Extract<NodeEffect, { readonly kind: 'nameConflict' }>): void {
    const message = isLocal
      ? 'duplicate nodeId: a newer node has the same name, so this one has stopped taking part; give one of them another nodeId'
      : 'duplicate nodeId: refused a node with the name of a live one; give the node at otherAddress another nodeId';
    this.#options.runtime.logger[this.#conflictLogThrottle.allows(otherAddress) ? 'error' : 'debug'](message, {
      nodeId,
      address,
      otherAddress,
    });
    if (isLocal)
      this.#stopWithError(
        new RpcError('ALREADY_EXISTS', `Node ${nodeId} has stopped: a newer node at ${otherAddress} has its name`),
      );
  }
}

const REFUSAL_PERIOD_MS = 3_600_000;

/**
 * Tracks how many other nodes this node has known recently, as the basis of a majority. The current
 * member list is not a safe basis, because one message from a malicious member can empty it for a
 * moment.
 */
class RecentPeerCount {
  readonly #clock: Clock;
  readonly #knownNodeIds = new Set<string>();
  /** For each count of known nodes, the time at which the count last dropped below that value. */
  readonly #droppedBelowAtMs = new Map<number, number>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  record(event: MembershipEvent): void {
    if (event.kind === 'nodeJoined') this.#knownNodeIds.add(event.node.nodeId);
    if (event.kind !== 'nodeReaped') return;
    this.#droppedBelowAtMs.set(this.#knownNodeIds.size, this.#clock.now());
    this.#knownNodeIds.delete(event.node.nodeId);
  }

  /**
   * Returns the largest number of nodes that were known at once in the last day, including nodes
   * that had left or failed.
   */
  peak(): number {
    const sinceMs = this.#clock.now() - PEAK_PERIOD_MS;
    return [...this.#droppedBelowAtMs].reduce(
      (peak, [count, atMs]) => (atMs > sinceMs ? Math.max(peak, count) : peak),
      this.#knownNodeIds.size,
    );
  }
}

const PEAK_PERIOD_MS = 86_400_000;

/** The dependencies of an {@link UnreadableWatch}. */
interface UnreadableWatchOptions {
  readonly clock: Clock;
  readonly nodes: () => readonly NodeInfo[];
  readonly sync: (node: NodeInfo) => void;
}

/**
 * Reacts to datagrams from members that cannot be decrypted. Such a datagram means that one side
 * has missed a key rotation, which an exchange over the reliable transport repairs. An attacker can
 * send such datagrams with any source address, so they cause at most one exchange a second, and
 * only with members.
 */
export class UnreadableWatch {
  readonly #options: UnreadableWatchOptions;
  #currentSecond = 0;
  #lookupsThisSecond = 0;
  #hasSynced = false;

  constructor(options: UnreadableWatchOptions) {
    this.#options = options;
  }

  /** Records a datagram that could not be decrypted. `from` is the sender's gossip address. */
  record(from: string): void {
    const { clock, nodes, sync } = this.#options;
    const nowSecond = Math.floor(clock.now() / 1_000);
    if (nowSecond !== this.#currentSecond) {
      this.#currentSecond = nowSecond;
      this.#lookupsThisSecond = 0;
      this.#hasSynced = false;
    }
    if (this.#hasSynced || this.#lookupsThisSecond++ >= MAX_LOOKUPS_PER_SECOND) return;
    const sender = nodes().find((node) => node.gossipAddress === from && !node.isLocal && node.state !== 'left');
    if (!sender) return;
    this.#hasSynced = true;
    sync(sender);
  }
}

/** How often per second the member list is searched for the sender of an unreadable datagram. */
const MAX_LOOKUPS_PER_SECOND = 20;
