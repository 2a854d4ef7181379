import { AsyncResource } from 'node:async_hooks';
import { invalidArgument } from '../../base/errors/expect.ts';
import type { ScheduledTask } from '../../base/interfaces/environment.ts';
import { MAX_FOLLOWED_NODES } from '../../gossip/swim/load-follower.ts';
import type { LoadBalancer, LoadReport } from '../../pool/routing/node-source.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';
import { callListener } from '../events/event-hub.ts';

/**
 * Passes the load reports of other nodes on to listeners, and keeps the reports fresh that load
 * balancers need. Each balancer is asked once a second which nodes it needs.
 */
export class LoadFollowing {
  readonly #runtime: Runtime;
  readonly #followNodes: (nodeIds: readonly string[]) => void;
  readonly #listeners = new Map<(report: LoadReport) => void, AsyncResource>();
  readonly #balancers = new Map<LoadBalancer, AsyncResource>();
  /**
   * A random fraction that selects which nodes to follow when the balancers want more than the
   * limit. It differs between processes, so that they do not all follow the same nodes.
   */
  readonly #selectionOffset: number;
  #isFollowing = false;
  #isClosed = false;
  #timer: ScheduledTask | undefined;

  /** `follow` is called with the complete list of nodes whose load should be kept fresh. */
  constructor(runtime: Runtime, follow: (nodeIds: readonly string[]) => void) {
    this.#runtime = runtime;
    this.#followNodes = follow;
    this.#selectionOffset = runtime.random.next();
  }

  /** True while the node has a `WorkerRegistry`, because every registry listens for loads. */
  get hasListeners(): boolean {
    return this.#listeners.size > 0;
  }

  /** Calls `listener` with every report. Returns a function that unsubscribes it. */
  listen(listener: (report: LoadReport) => void): () => void {
    if (typeof listener !== 'function')
      throw invalidArgument('listener', 'a function that takes the load of a node', listener);
    this.#listeners.set(listener, new AsyncResource('RpcListener'));
    return () => {
      this.#listeners.delete(listener);
    };
  }

  /** Registers a load balancer. Returns a function that removes it. */
  add(balancer: LoadBalancer): () => void {
    if (typeof balancer?.wantedLoads !== 'function')
      throw invalidArgument('balancer', 'an object with a function wantedLoads(now) that returns node ids', balancer);
    this.#balancers.set(balancer, new AsyncResource('RpcListener'));
    this.#scheduleNextPoll();
    return () => {
      this.#balancers.delete(balancer);
    };
  }

  publish(report: LoadReport): void {
    for (const [listener, asyncScope] of this.#listeners)
      callListener(this.#runtime.logger, 'load', () => asyncScope.runInAsyncScope(listener, undefined, report));
  }

  /** Stops the timer, and drops all balancers and listeners. Idempotent. */
  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#balancers.clear();
    this.#listeners.clear();
  }

  #scheduleNextPoll(): void {
    if (this.#isClosed) return;
    this.#timer ??= this.#runtime.clock.schedule(POLL_INTERVAL_MS, () => this.#askBalancers(), { unref: true });
  }

  #askBalancers(): void {
    const { clock, logger } = this.#runtime;
    const wantedNodeIds = new Set<string>();
    for (const [balancer, asyncScope] of this.#balancers)
      callListener(logger, 'load', () => {
        for (const nodeId of asyncScope.runInAsyncScope(balancer.wantedLoads, balancer, clock.now()))
          wantedNodeIds.add(nodeId);
      });
    // When no load is wanted any more, pass the empty list on once, to stop following the nodes.
    if (wantedNodeIds.size > 0 || this.#isFollowing) this.#followNodes(this.#limitNodeIds([...wantedNodeIds]));
    this.#isFollowing = wantedNodeIds.size > 0;
    this.#timer = undefined;
    if (this.#balancers.size > 0 || this.#isFollowing) this.#scheduleNextPoll();
  }

  #limitNodeIds(nodeIds: readonly string[]): readonly string[] {
    if (nodeIds.length <= MAX_FOLLOWED_NODES) return nodeIds;
    const startIndex = Math.floor(this.#selectionOffset * nodeIds.length);
    return [...nodeIds.slice(startIndex), ...nodeIds.slice(0, startIndex)].slice(0, MAX_FOLLOWED_NODES);
  }
}

const POLL_INTERVAL_MS = 1_000;
