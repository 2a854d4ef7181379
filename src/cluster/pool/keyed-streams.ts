import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import type { CallHandle } from '../../rpc/channel.ts';
import type { RetryPolicy } from '../../rpc/retry/retry-policy.ts';
import { isActive, type NodeInfo, type NodeState } from '../swim/node-info.ts';
import { type CandidatePool, isMatch } from './routing/candidates.ts';
import type { Worker, WorkerEvent } from './routing/worker.ts';
import type { WorkerConnections } from './worker-connections.ts';
import type { WorkerRegistry } from './worker-registry.ts';

/** The part of an `Attempt` that {@link KeyedStreams} uses. */
interface KeyedAttempt extends Pick<CallHandle, 'call'> {
  readonly worker: Worker;
  readonly owner: {
    readonly policy: RetryPolicy;
    readonly route: { readonly target: Worker | undefined; readonly pool: CandidatePool };
  };
  leaveFailedOwner(error: RpcError): void;
}

/** One process of a worker. A restart under the same node id has a higher epoch. */
type WorkerProcess = Pick<Worker, 'nodeId' | 'epoch'>;

/**
 * Failover for the streams of methods with `@ownerOf`. When a key moves in a planned way, its
 * former owner ends the key's streams. A failed owner cannot do that, so this class ends the
 * streams on the caller's side.
 *
 * A stream becomes an orphan when its worker is declared failed or has restarted, and stops being
 * an orphan if the same process comes back. An orphan is ended as soon as its key has a new owner.
 * A worker that is merely missing from the list of nodes, as when an idle pool forgets its nodes,
 * does not count as failed.
 */
export class KeyedStreams {
  readonly #registry: WorkerRegistry;
  readonly #connections: WorkerConnections;
  readonly #clock: Clock;
  readonly #runningAttempts = new Set<KeyedAttempt>();
  /** The running streams whose worker has failed, each with the process that failed. */
  readonly #orphanedAttempts = new Map<KeyedAttempt, WorkerProcess>();
  /**
   * The failed process that each stream last moved away from. The key is the stream's retry policy,
   * because that object is shared by all attempts of the stream.
   */
  readonly #lastFailedProcess = new WeakMap<RetryPolicy, WorkerProcess>();
  #hasNewFailure = false;
  #isCheckScheduled = false;

  constructor(registry: WorkerRegistry, connections: WorkerConnections, clock: Clock) {
    this.#registry = registry;
    this.#connections = connections;
    this.#clock = clock;
  }

  /** Watches an attempt until {@link delete} is called for it. */
  add(attempt: KeyedAttempt): void {
    this.#runningAttempts.add(attempt);
    this.#forgetCrashIfBack(attempt.owner.policy);
  }

  /**
   * When a stream leaves a failed worker, its retry policy counts a crash. If the same process is
   * alive again, it was only paused or partitioned. This method then removes that crash from the
   * policy.
   */
  #forgetCrashIfBack(policy: RetryPolicy): void {
    const failedProcess = this.#lastFailedProcess.get(policy);
    const node = failedProcess && this.#registry.source.nodes().find(({ nodeId }) => nodeId === failedProcess.nodeId);
    if (node === undefined || node.epoch !== failedProcess?.epoch || !isActive(node.state)) return;
    this.#lastFailedProcess.delete(policy);
    policy.forgetCrash();
  }

  delete(attempt: KeyedAttempt): void {
    this.#runningAttempts.delete(attempt);
    this.#orphanedAttempts.delete(attempt);
  }

  /**
   * Handles an event of the worker registry. Call this before the worker's connection is retired.
   */
  handleEvent(event: WorkerEvent): void {
    if (this.#runningAttempts.size === 0) return;
    if (event.kind === 'workerFailed') this.#hasNewFailure = true;
    else if (event.kind === 'workerUpdated' && event.worker.epoch > event.previous.epoch)
      void this.#checkRestart(event.previous);
    // A restarted worker whose tags have not arrived yet is reported as `retagged`, so check for a
    // restart in that case too.
    else if (event.kind === 'workerLeft' && event.reason === 'retagged' && !this.#registry.hasDeparted(event.worker))
      void this.#checkRestart(event.worker);
    this.#scheduleCheck();
  }

  /**
   * Marks the streams at a restarted worker as orphans, but only if their connection is dead. A
   * caller can reconnect to a restarted worker before gossip reports the restart, and its streams
   * are then already running at the new process.
   */
  async #checkRestart(previous: Worker): Promise<void> {
    const attempts = [...this.#runningAttempts].filter(
      ({ worker, call }) => worker.nodeId === previous.nodeId && call?.isEnded === false,
    );
    if (attempts.length === 0) return;
    try {
      await this.#connections.expectAlive(previous, undefined);
    } catch {
      for (const attempt of attempts)
        if (this.#runningAttempts.has(attempt)) this.#orphanedAttempts.set(attempt, previous);
      this.#scheduleCheck();
    }
  }

  /**
   * Schedules a check unless one is pending, because one membership change can cause many events.
   */
  #scheduleCheck(): void {
    if (this.#isCheckScheduled || !(this.#hasNewFailure || this.#orphanedAttempts.size > 0)) return;
    this.#isCheckScheduled = true;
    this.#clock.afterInput(() => this.#updateOrphans());
  }

  #updateOrphans(): void {
    const { source } = this.#registry;
    const nodes = source.nodes();
    const hasNewFailure = this.#hasNewFailure;
    this.#isCheckScheduled = false;
    this.#hasNewFailure = false;
    if (mayBeCutOff(nodes, this.#registry)) return this.#orphanedAttempts.clear();
    const nodesById = new Map(nodes.map((node) => [node.nodeId, node]));
    for (const attempt of hasNewFailure ? this.#runningAttempts : []) {
      const node = nodesById.get(attempt.worker.nodeId);
      if (node?.state === 'failed' && node.epoch >= attempt.worker.epoch) this.#orphanedAttempts.set(attempt, node);
    }
    for (const [attempt, failedProcess] of this.#orphanedAttempts) {
      const node = nodesById.get(failedProcess.nodeId);
      if (node?.epoch === failedProcess.epoch && isActive(node.state)) this.#orphanedAttempts.delete(attempt);
      else this.#endIfMoved(attempt, failedProcess);
    }
  }

  #endIfMoved(attempt: KeyedAttempt, failed: WorkerProcess): void {
    const { route, policy } = attempt.owner;
    // Keep the stream while any worker is suspect, because this node itself may be partitioned. In
    // a large cluster, a partitioned node suspects one worker after another, and declares the first
    // ones failed long before it loses its quorum.
    if (route.target === undefined || route.pool.suspect.length > 0 || attempt.call?.isEnded !== false) return;
    this.#orphanedAttempts.delete(attempt);
    this.#forgetCrashIfBack(policy);
    this.#lastFailedProcess.set(policy, failed);
    const message = `${attempt.worker.label}, the owner of this call's key, has failed. A stream follows its key with the option resume`;
    attempt.leaveFailedOwner(new RpcError('UNAVAILABLE', message));
  }
}

/**
 * Whether this view of the membership may come from a node that is itself partitioned from the
 * cluster. If so, the workers that it lists as failed probably still own their keys. There are two
 * signs of that:
 * - At least as many nodes are suspect as are alive.
 * - The node has no quorum, and lists several workers as failed.
 *
 * A single failed worker is believed even without a quorum. Otherwise a cluster could never fail
 * over if it has only two nodes, or if its callers have died.
 */
function mayBeCutOff(nodes: readonly NodeInfo[], { source, workerFilter }: WorkerRegistry): boolean {
  const countInState = (wanted: NodeState): number => nodes.filter(({ state }) => state === wanted).length;
  const failedWorkers = nodes.filter((node) => node.state === 'failed' && isMatch(workerFilter, node, () => {}));
  return (
    countInState('suspect') >= countInState('alive') || (source.hasQuorum?.() === false && failedWorkers.length > 1)
  );
}
