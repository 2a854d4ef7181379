import type { CallOptions } from '../../rpc/channel.ts';
import type { AttemptCounts, CallMeter } from '../../rpc/meters/call-meter.ts';
import type { RetryPolicy } from '../../rpc/retry/retry-policy.ts';
import type { Runtime } from '../../rpc/runtime.ts';
import type { AnyMethod, MethodDescriptor } from '../../rpc/wire/method.ts';
import type { CallWatch } from './call-watch.ts';
import type { KeyedStreams } from './keyed-streams.ts';
import type { OwnCalls } from './own-calls.ts';
import type { MethodStatsTable } from './routing/method-stats.ts';
import type { TagFilterInput } from './routing/tag-filter.ts';
import type { Worker } from './routing/worker.ts';
import type { NodeIds } from './routing/worker-health.ts';
import type { ServiceBudgets } from './service-budgets.ts';
import type { ServiceCapacities } from './service-capacity.ts';
import type { WaitingCalls } from './waiting-calls.ts';
import type { WorkerConnections } from './worker-connections.ts';
import type { WorkerRegistry } from './worker-registry.ts';

/** What all calls of a cluster client share. */
export interface ClientContext {
  readonly registry: WorkerRegistry;
  readonly connections: WorkerConnections;
  readonly capacities: ServiceCapacities;
  readonly methodStats: MethodStatsTable;
  /** The `Route` of each method's last call, by the name of the method. */
  readonly routes: Map<string, object>;
  readonly budgets: ServiceBudgets;
  readonly waiting: WaitingCalls;
  readonly keyedStreams: KeyedStreams;
  readonly attempts: AttemptCounts;
  /** Counts calls by worker, while an operator looks. */
  readonly callsMade: CallMeter;
  readonly watch: CallWatch;
  readonly ownCalls: OwnCalls;
  /** Whether each call is logged. */
  readonly isLogged: boolean;
  readonly runtime: Runtime;
  readonly maxAttempts: number;
  /** For unary calls without a timeout. */
  readonly defaultTimeoutMs: number;
  readonly waitForWorkerMs: number;
}

/** A call, whichever worker it goes to. */
export interface ClusterCall {
  readonly method: AnyMethod;
  readonly request: unknown;
  readonly filter: TagFilterInput | undefined;
  readonly options: CallOptions;
  /** The call is one of a broadcast, and waits for nothing but a slot. */
  readonly isBroadcast?: boolean | undefined;
  /** Shared by the calls of one resumed stream or relayed request. Default: a new one. */
  readonly policy?: RetryPolicy | undefined;
  /**
   * Returns the workers that this call prefers now, ahead of the option `prefer`. Each set narrows
   * those of the one before.
   */
  readonly prefer?: (() => readonly NodeIds[]) | undefined;
  /** Returns what a relayed request waits for now, if no worker is free. */
  readonly patience?: (() => Patience) | undefined;
  /** Called when a relayed request begins to wait. */
  readonly onWait?: (() => void) | undefined;
  /**
   * For an idempotent upload that is resumed instead of retried: returns what a second worker gets
   * if the first one is gone.
   */
  readonly secondRequest?: (() => Promise<unknown>) | undefined;
  /**
   * Makes the stream of each attempt, for a caller that alone can tell from the items whether the
   * worker has failed.
   */
  readonly open?: ((target: WorkerTarget) => AsyncIterableIterator<unknown>) | undefined;
}

/**
 * What a call waits for after workers were unfit for it.
 *
 * - `worker`: also for a worker that is not ready, as a new call does.
 * - `slot`: for a slot at a ready worker.
 * - `nothing`: the call fails with `NOT_FOUND` unless a worker is free.
 */
export type Patience = 'worker' | 'slot' | 'nothing';

/** The worker of one attempt. */
export interface WorkerTarget {
  readonly worker: Worker;
  /** Makes the call there. */
  stream<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    request: TRequest,
  ): AsyncIterableIterator<TResponse>;
}
