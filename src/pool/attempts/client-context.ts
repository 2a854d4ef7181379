import type { Reason } from '../../base/errors/reasons.ts';
import type { AnyMethod, MethodDescriptor } from '../../codecs/layout/method.ts';
import type { CallOptions } from '../../rpc/calls/channel.ts';
import type { CallMeter } from '../../rpc/meters/call-meter.ts';
import type { AttemptCounts } from '../../rpc/meters/client-meter.ts';
import type { RetryPolicy } from '../../rpc/retry/retry-policy.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';
import type { ServiceCapacities } from '../queue/service-capacity.ts';
import type { TenantPermits } from '../queue/tenant-limits.ts';
import type { WaitingCalls } from '../queue/waiting-calls.ts';
import type { MethodStatsTable } from '../routing/method-stats.ts';
import type { NodeIds } from '../routing/node-ids.ts';
import type { TagFilterInput } from '../routing/tag-filter.ts';
import type { Worker } from '../routing/worker.ts';
import type { OwnCalls } from '../workers/own-calls.ts';
import type { StreamFailover } from '../workers/stream-failover.ts';
import type { WorkerConnections } from '../workers/worker-connections.ts';
import type { WorkerRegistry } from '../workers/worker-registry.ts';
import type { CallTelemetry } from './call-telemetry.ts';
import type { EndedStreams } from './ended-streams.ts';
import type { ServiceBudgets } from './service-budgets.ts';

/** The components and settings that all calls of one cluster client share. */
export interface ClientContext {
  readonly registry: WorkerRegistry;
  readonly connections: WorkerConnections;
  readonly capacities: ServiceCapacities;
  readonly methodStats: MethodStatsTable;
  /** The `MethodRoute` of each method's last call, by method name, cached for the next call. */
  readonly routes: Map<string, object>;
  readonly budgets: ServiceBudgets;
  readonly waiting: WaitingCalls;
  readonly permits: TenantPermits | undefined;
  readonly streamFailover: StreamFailover;
  readonly endedStreams: EndedStreams;
  readonly attempts: AttemptCounts;
  /** Counts the calls to each worker, but only while an operator is viewing the statistics. */
  readonly callsMade: CallMeter;
  readonly telemetry: CallTelemetry;
  readonly ownCalls: OwnCalls;
  /** Whether each call is logged. */
  readonly isLogged: boolean;
  readonly runtime: Runtime;
  readonly maxAttempts: number;
  /** The timeout of unary calls that do not set their own. */
  readonly defaultTimeoutMs: number;
  readonly waitForWorkerMs: number;
}

/** Describes a call to a pool, independently of the worker that it will go to. */
export interface ClusterCall {
  readonly method: AnyMethod;
  readonly request: unknown;
  readonly filter: TagFilterInput | undefined;
  readonly options: CallOptions;
  /**
   * Whether the call is part of a broadcast. Such a call waits for a free slot, but not for a
   * worker that is missing or not ready.
   */
  readonly isBroadcast?: boolean | undefined;
  /**
   * The retry policy, which the calls of one resumed stream share. A layer with its own retry rules
   * passes a subclass. Default: a new policy for a single call.
   */
  readonly policy?: RetryPolicy | undefined;
  /**
   * Returns sets of workers that this call currently prefers. The sets are applied in order, and
   * each narrows the choice that the previous set has left. They take precedence over the call
   * option `prefer`.
   */
  readonly prefer?: (() => readonly NodeIds[]) | undefined;
  /** Returns what the call should wait for if no worker is free. Default: `worker`. */
  readonly waitPolicy?: (() => WaitPolicy) | undefined;
  /**
   * The name of an additional entry in `ServiceMeters` that records this call's wait for a worker.
   * The wait is also recorded under the call's service.
   */
  readonly meterName?: string | undefined;
  /** Called when the call starts waiting for a worker. */
  readonly onWait?: (() => void) | undefined;
  /**
   * Returns the upload to send to a second worker if the first worker is gone. Used for an
   * idempotent upload that is resumed rather than retried from the start.
   */
  readonly secondRequest?: (() => Promise<unknown>) | undefined;
  /**
   * Opens the stream of each attempt in place of the pool. This is for a caller that must
   * inspect the items to tell whether the worker has failed.
   */
  readonly open?: ((target: WorkerTarget) => AsyncIterableIterator<unknown>) | undefined;
}

/**
 * What a call waits for after some workers have refused it as incompatible.
 *
 * - `worker`: the call waits like a new call, even for a worker that is not ready yet.
 * - `slot`: the call waits only for a free slot at a worker that is ready.
 * - `nothing`: the call fails with `NOT_FOUND` unless a worker is free now.
 */
export type WaitPolicy = 'worker' | 'slot' | 'nothing';

/** The worker that was chosen for one attempt, as passed to {@link ClusterCall.open}. */
export interface WorkerTarget {
  readonly worker: Worker;
  /** Why this attempt is made. Undefined for the first attempt of a call. */
  readonly reason: Reason | undefined;
  /** Starts a streaming call at this worker. */
  stream<TRequest, TResponse>(
    method: MethodDescriptor<TRequest, TResponse>,
    request: TRequest,
  ): AsyncIterableIterator<TResponse>;
}
