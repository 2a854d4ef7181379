import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import type { Connection } from '../../base/interfaces/transport.ts';
import { isActive, type NodeInfo, type NodeState } from '../../gossip/swim/node-info.ts';
import type { CallHandle } from '../../rpc/calls/internal-options.ts';
import type { RetryPolicy } from '../../rpc/retry/retry-policy.ts';
import { type CandidatePool, isMatch } from '../routing/candidates.ts';
import type { Worker, WorkerEvent } from '../routing/worker.ts';
import type { WorkerConnections } from './worker-connections.ts';
import type { WorkerRegistry } from './worker-registry.ts';

/** The part of an `Attempt` that {@link StreamFailover} uses. */
interface StreamAttempt extends Pick<CallHandle, 'call'> {
  readonly worker: Worker;
  readonly followsKey: boolean;
  readonly owner: {
    readonly policy: RetryPolicy;
    readonly route: {
      readonly target: Worker | undefined;
      readonly pool: CandidatePool;
      hasReadyWorker(incompatible: ReadonlySet<string> | undefined): boolean;
    };
  };
  readonly isReplaceable: boolean;
  replace(): void;
  leaveFailedWorker(error: RpcError): void;
}

/** One process of a worker. A restart under the same node id has a higher epoch. */
type WorkerProcess = Pick<Worker, 'nodeId' | 'epoch'>;

/**
 * Ends the streams at a failed worker on the caller's side, long before their connection times out,
 * so that they can continue on another worker. The connection itself stays open, because its other
 * calls survive if the worker comes back.
 *
 * A stream becomes an orphan when its worker is declared failed or has restarted, and stops being
 * an orphan if the same process comes back. A worker that is merely missing from the list of nodes,
 * as when an idle pool forgets its nodes, does not count as failed.
 *
 * - An orphan of a method with `@ownerOf` is ended as soon as its key has a new owner.
 * - Any other orphan is ended only if it can resume, another worker is ready, and its worker's
 *   machine has vanished. It stays at a blocked worker, because it might block the next one too.
 */
export class StreamFailover {
  readonly #registry: WorkerRegistry;
  readonly #connections: WorkerConnections;
  readonly #clock: Clock;
  readonly #runningAttempts = new Set<StreamAttempt>();
  /** The running streams whose worker has failed, each with the process that failed. */
  readonly #orphanedAttempts = new Map<StreamAttempt, WorkerProcess>();
  /**
   * The failed process that each stream with a key last moved away from, by the stream's retry
   * policy, because that object is shared by all attempts of the stream.
   */
  readonly #lastFailedProcess = new WeakMap<RetryPolicy, WorkerProcess>();
  /** The running probes. The streams of a connection share one probe. */
  readonly #machineProbes = new Map<Connection, Promise<boolean>>();
  #hasNewFailure = false;
  #isCheckScheduled = false;

  constructor(registry: WorkerRegistry, connections: WorkerConnections, clock: Clock) {
    this.#registry = registry;
    this.#connections = connections;
    this.#clock = clock;
  }

  /** Watches an attempt until {@link delete} is called for it. */
  add(attempt: StreamAttempt): void {
    this.#runningAttempts.add(attempt);
    this.#forgetCrashIfBack(attempt.owner.policy);
  }

  /**
   * When a stream leaves a failed owner, its retry policy counts a crash. If the same process is
   * alive again, it was only paused or partitioned. This method then removes that crash from the
   * policy.
   */
  #forgetCrashIfBack(policy: RetryPolicy): void {
    const failedProcess = this.#lastFailedProcess.get(policy);
    if (failedProcess === undefined || !isActive(this.#stateOf(failedProcess))) return;
    this.#lastFailedProcess.delete(policy);
    policy.forgetCrash();
  }

  /** A process that was forgotten or replaced counts as failed. */
  #stateOf({ nodeId, epoch }: WorkerProcess): NodeState {
    return (
      this.#registry.source.nodes().find((node) => node.nodeId === nodeId && node.epoch === epoch)?.state ?? 'failed'
    );
  }

  delete(attempt: StreamAttempt): void {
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
    // For a stream without a key, the probe of the machine shows whether the connection is dead.
    for (const attempt of attempts) if (!attempt.followsKey) this.#orphanedAttempts.set(attempt, previous);
    if (!attempts.some(({ followsKey }) => followsKey)) return;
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
      else if (attempt.followsKey) this.#endIfKeyMoved(attempt, failedProcess);
      else void this.#endIfMachineGone(attempt);
    }
  }

  #endIfKeyMoved(attempt: StreamAttempt, failed: WorkerProcess): void {
    const { route, policy } = attempt.owner;
    if (route.target === undefined || !mayEnd(attempt)) return;
    this.#orphanedAttempts.delete(attempt);
    this.#forgetCrashIfBack(policy);
    this.#lastFailedProcess.set(policy, failed);
    const message = `${attempt.worker.label}, the owner of this call's key, has failed. A stream follows its key with the option resume`;
    attempt.leaveFailedWorker(new RpcError('UNAVAILABLE', message));
  }

  async #endIfMachineGone(attempt: StreamAttempt): Promise<void> {
    const connection = attempt.call?.owner?.connection;
    if (connection === undefined || !this.#mayMove(attempt)) return;
    if (await this.#isMachineUp(connection.transport)) return void this.#orphanedAttempts.delete(attempt);
    // The membership and the stream may have changed during the probe.
    if (!this.#mayMove(attempt) || !this.#orphanedAttempts.delete(attempt)) return;
    // Before the first item, a parallel attempt is better, because the call keeps its place in the
    // queue.
    if (attempt.isReplaceable) return attempt.replace();
    attempt.owner.policy.recordMove(this.#clock.now());
    const message = `${attempt.worker.label} has failed, and its machine does not respond`;
    attempt.leaveFailedWorker(new RpcError('UNAVAILABLE', message));
  }

  #mayMove(attempt: StreamAttempt): boolean {
    const { route, policy } = attempt.owner;
    return (
      mayEnd(attempt) &&
      (policy.canResume || attempt.isReplaceable) &&
      route.hasReadyWorker(policy.incompatibleWorkers) &&
      !policy.hasLostWorker(this.#clock.now())
    );
  }

  /** A machine counts as up if its transport cannot probe it. */
  async #isMachineUp(connection: Connection): Promise<boolean> {
    const probe = this.#machineProbes.get(connection) ?? connection.isPeerMachineUp?.(MACHINE_PROBE_MS);
    if (probe === undefined) return true;
    this.#machineProbes.set(connection, probe);
    return probe.finally(() => this.#machineProbes.delete(connection));
  }
}

/**
 * A stream is kept while any worker is suspect, because this node itself may be partitioned. In a
 * large cluster, a partitioned node suspects one worker after another, and declares the first ones
 * failed long before it loses its quorum.
 */
function mayEnd({ owner, call }: StreamAttempt): boolean {
  return owner.route.pool.suspect.length === 0 && call?.isEnded === false;
}

/**
 * Whether this view of the membership may come from a node that is itself partitioned from the
 * cluster. If so, the workers that it lists as failed are probably still running. There are two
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

/** Longer than a round trip between continents. */
const MACHINE_PROBE_MS = 500;
