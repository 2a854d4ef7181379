/**
 * This folder connects the key handoff in `cluster/handoff/`, a state machine without I/O, to the
 * node's calls, timers and network. A node that has no method with `@ownerOf` runs no such state
 * machine and no timer.
 */

import type { ScheduledTask } from '../../base/interfaces/environment.ts';
import { hashText } from '../../base/util/hash-text.ts';
import type { KeyedCall } from '../../rpc/server/keyed-call.ts';
import { ThrottledLog } from '../../rpc/throttled-log.ts';
import type { HandoffView } from '../handoff/effects.ts';
import type { OwnershipStatus } from '../handoff/ownership-status.ts';
import type { GossipState } from '../handoff/peer.ts';
import type { HostServer } from '../host-server.ts';
import type { NodeParts } from '../node-parts.ts';
import type { ClusterSettings } from '../options.ts';
import type { KeySubscription, LocalKeys } from '../pool/pool-host.ts';
import { isMatch } from '../pool/routing/candidates.ts';
import { parseTagFilter, type TagFilter } from '../pool/routing/tag-filter.ts';
import { isServing } from '../pool/routing/worker.ts';
import type { NodeInfo, Tags } from '../swim/node-info.ts';
import { ConnectivityMonitor } from './connectivity-monitor.ts';
import { KeyListeners } from './key-listeners.ts';
import { type KeysRequest, keysMethod } from './keys-method.ts';
import { ServiceKeys } from './service-keys.ts';

interface NodeKeysParts extends Pick<NodeParts, 'swim' | 'link' | 'hub'> {
  readonly server: HostServer;
  readonly settings: ClusterSettings;
  /** Whether the node has joined, and has not left. */
  isMember(): boolean;
}

/**
 * Runs one handoff state machine for each of the node's services with `@ownerOf`. Gives each state
 * machine the current membership, and routes calls, status messages and listeners to it.
 */
export class NodeKeys implements LocalKeys {
  readonly #parts: NodeKeysParts;
  readonly #services = new Map<string, ServiceKeys>();
  readonly #listeners = new Map<string, KeyListeners>();
  #workerFilter: TagFilter = parseTagFilter('role=worker');
  #connectivity: ConnectivityMonitor | undefined;
  #timer: ScheduledTask | undefined;
  #isOutdated = false;
  #released: Promise<unknown> | undefined;
  #isStopped = false;

  constructor(parts: NodeKeysParts) {
    this.#parts = parts;
  }

  has(service: string): boolean {
    return this.#services.has(service);
  }

  subscribe(service: string, subscription: KeySubscription): () => void {
    const listeners = this.#listenersOf(service);
    if (this.has(service)) listeners.expectOneFilter(service, subscription);
    listeners.add(subscription);
    this.#services.get(service)?.engine.handleNewListener();
    this.recordChange();
    return () => {
      listeners.delete(subscription);
      if (listeners.size === 0 && !this.has(service) && this.#listeners.get(service) === listeners)
        this.#listeners.delete(service);
    };
  }

  /**
   * Sets the tag filter that selects the workers of services without an `onOwnersChange` listener.
   */
  useWorkerFilter(filter: TagFilter): void {
    this.#workerFilter = filter;
    this.recordChange();
  }

  /**
   * Starts a state machine for each service with `@ownerOf` that is new on the server.
   * @throws RpcError `INVALID_ARGUMENT` if the service's listeners have different filters
   */
  followServer(): void {
    for (const service of this.#parts.server.keyedServices)
      if (!this.has(service) && !this.#isStopped) this.#start(service);
  }

  dispatch(service: string, keyed: KeyedCall): unknown {
    const keys = this.#services.get(service);
    return keys ? keys.dispatch(keyed) : keyed.refuse('it has left its cluster');
  }

  respond({ service, standing: status }: KeysRequest): OwnershipStatus | undefined {
    return this.#services.get(service)?.respond(status);
  }

  /**
   * Records that the membership may have changed. The state machines are updated a little later, so
   * that an update never happens in the middle of a handler or listener.
   */
  recordChange(): void {
    if (this.#isOutdated || this.#services.size === 0) return;
    this.#isOutdated = true;
    this.#parts.server.runtime.clock.afterInput(() => this.#catchUp());
  }

  /**
   * Announces that the services with `@ownerOf` are not ready, and hands their keys over to other
   * workers. Returns undefined if there are no such services. Idempotent.
   */
  release(graceMs: number): Promise<unknown> | undefined {
    if (this.#services.size === 0 || this.#isStopped || this.#released !== undefined) return this.#released;
    this.#released = Promise.all([...this.#services.values()].map((keys) => keys.release(graceMs)));
    this.recordChange();
    for (const service of this.#services.keys()) this.#parts.server.health.hold(service, 'giving up its keys');
    return this.#released;
  }

  /** Stops the handoff because the node has left, with or without a {@link release} before. */
  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
    this.recordChange();
    for (const keys of this.#services.values()) keys.stop();
  }

  #listenersOf(service: string): KeyListeners {
    const listeners = this.#listeners.get(service) ?? new KeyListeners();
    this.#listeners.set(service, listeners);
    return listeners;
  }

  #start(service: string): void {
    const { server, settings, link } = this.#parts;
    const connectivity = this.#connectivity ?? this.#startMonitoring();
    const listeners = this.#listenersOf(service);
    const keys = new ServiceKeys(this.#viewOf(service), {
      service,
      listeners,
      clock: server.runtime.clock,
      log: new ThrottledLog(server.runtime),
      gossipMs: GOSSIP_ROUNDS * settings.swim.gossipIntervalMs,
      send: async (to, status) => link.callKeepingConnection(to, keysMethod, { service, standing: status }),
      syncView: (peer) => link.sync(peer, 'hasMore'),
      catchUp: () => this.#catchUp(),
      // Also check the quorum directly. The server turns read-only only after `partitionGraceMs`,
      // but the handoff stops holding calls sooner than that.
      isReadOnly: () => settings.readOnlyWithoutQuorum && (server.isReadOnly || connectivity.quorum !== 'majority'),
    });
    this.#services.set(service, keys);
    server.serviceMeters.keyWaits.set(service, () => keys.waitingStats);
    this.recordChange();
    listeners.expectOneFilter(service);
  }

  #startMonitoring(): ConnectivityMonitor {
    const { server, settings, swim, hub } = this.#parts;
    const { clock } = server.runtime;
    const connectivity = new ConnectivityMonitor(swim, settings.swim, clock.now());
    this.#connectivity = connectivity;
    hub.subscribe(
      (event) => {
        if (event.kind === 'nodeJoined') connectivity.recordJoin(event.node.nodeId, clock.now());
        this.recordChange();
      },
      { coalesceMs: 0 },
    );
    const tick = (): void => {
      this.#timer = clock.schedule(connectivity.intervalMs, tick, { unref: true });
      this.#update(connectivity, clock.now());
    };
    tick();
    return connectivity;
  }

  #catchUp(): number {
    const now = this.#parts.server.runtime.clock.now();
    if (this.#connectivity && (this.#isOutdated || this.#connectivity.wasAbsent(now)))
      this.#update(this.#connectivity, now);
    return now;
  }

  #update(connectivity: ConnectivityMonitor, now: number): void {
    const { quorum, lostCount } = connectivity;
    const pausedMs = connectivity.update(now);
    const isSame = connectivity.quorum === quorum && connectivity.lostCount === lostCount;
    if (!this.#isOutdated && pausedMs === undefined && isSame) return;
    this.#isOutdated = false;
    for (const [service, { engine }] of this.#services) {
      if (pausedMs !== undefined) engine.handleAbsence(pausedMs);
      engine.handleView(this.#viewOf(service), now);
      // Once this node is out of its cluster, other workers take over its keys, so any state that
      // it still has is stale.
      if (this.#isStopped) engine.handleDeadline(true, now);
    }
    for (const keys of this.#services.values()) keys.poll();
  }

  #viewOf(service: string): HandoffView {
    const [self, ...others] = this.#parts.swim.nodes() as readonly [NodeInfo, ...NodeInfo[]];
    const { workerFilter = this.#workerFilter, filter } = this.#listeners.get(service)?.scope ?? {};
    // Errors of a filter are ignored here, because the listener's `WorkerRegistry` logs them.
    const matches = (tags: Tags): boolean =>
      [workerFilter, filter].every((one) => !one || isMatch(one, { nodeId: '', tags }, () => {}));
    // A node that does not announce its services counts as a worker only if the local node does not
    // announce any either. This matches how callers choose workers.
    const isAnnounced = self.services !== undefined;
    const gossipStateOf = ({ state, tags, services }: NodeInfo): GossipState => {
      if (state === 'failed' || state === 'left') return state;
      if (!(services?.includes(service) ?? !isAnnounced) || !matches(tags)) return 'unrelated';
      return isServing(tags, service) ? 'ready' : 'unready';
    };
    return {
      self: { ...self, idHash: hashText(self.nodeId) },
      isReady: gossipStateOf(self) === 'ready' && this.#parts.isMember() && this.#released === undefined,
      nodes: new Map(
        others.map((node) => [
          node.nodeId,
          {
            nodeId: node.nodeId,
            epoch: node.epoch,
            address: node.address,
            tags: node.tags,
            gossipState: gossipStateOf(node),
          },
        ]),
      ),
      quorum: this.#isStopped ? 'majority' : (this.#connectivity?.quorum ?? 'majority'),
      lostCount: this.#connectivity?.lostCount ?? 0,
      respondingCount: this.#connectivity?.respondingCount ?? 1,
      matches,
    };
  }
}

/** How many rounds of gossip two workers that start together need to learn of each other. */
const GOSSIP_ROUNDS = 3;
