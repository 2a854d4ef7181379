import type { Reason } from '../../../base/errors/reasons.ts';
import type { RpcError } from '../../../base/errors/rpc-error.ts';
import { backoffMs } from '../../../base/util/wait.ts';
import type { Failure } from '../../../rpc/retry/failure.ts';
import {
  MAX_FAILED_WORKERS,
  RETRY_BACKOFF,
  type RetryFacts,
  RetryPolicy,
  type RetryRules,
} from '../../../rpc/retry/retry-policy.ts';
import { outcomeOf } from '../responses/server-failure.ts';
import { ACCEPTS_NO_CONNECTIONS, CANNOT_BE_REACHED } from '../upstream/upstream-call.ts';

/**
 * The retry policy of a request to model servers. An idempotent request moves to another server
 * immediately after any failure of a server, and uses no retry budget. The request runs at most
 * three times, because the request itself may be what makes the servers fail.
 */
export class ModelRetryPolicy extends RetryPolicy {
  readonly #earlierFailedServers: ReadonlyMap<string, true> | undefined;
  readonly #canContinue: () => boolean;

  /**
   * `failedBefore` lists the servers that failed when the client sent the same request before. The
   * request avoids these servers until it has a failure of its own. `canContinue` returns whether
   * another server could continue what the client has received so far.
   */
  constructor(failedBefore: readonly string[] = [], canContinue: () => boolean = () => false) {
    super(MODEL_REQUEST);
    this.#canContinue = canContinue;
    if (failedBefore.length > 0)
      this.#earlierFailedServers = new Map(failedBefore.slice(-MAX_FAILED_WORKERS).map((nodeId) => [nodeId, true]));
  }

  /** Whether one more server may run the request. Refused attempts do not count. */
  get hasRunsLeft(): boolean {
    return this.runs < MAX_RUNS;
  }

  override get canResume(): boolean {
    return this.hasRunsLeft && this.#canContinue();
  }

  override get failedWorkers(): ReadonlyMap<string, true> | undefined {
    return super.failedWorkers ?? this.#earlierFailedServers;
  }

  override failed(failure: Failure, now: number): void {
    super.failed(failure, now);
    if (!this.hasRunsLeft) this.giveUp();
  }

  /** A parallel attempt is a run like any other, so `maxAttempts` does not apply. */
  override mayHedge(): boolean {
    return this.hasRunsLeft;
  }

  override delayMs(failure: Failure, facts: RetryFacts): number {
    const { kind, error } = failure;
    const hasAlternative = facts.alternatives === 'otherWorker';
    if (error.notTaken || (kind === 'incompatible' && hasAlternative)) return super.delayMs(failure, facts);
    if (!facts.isIdempotent || this.isOver || kind === 'callError' || kind === 'cancelled') throw error;
    if (hasAlternative) return 0;
    // The only remaining server has asked for a pause. Pass its error on, so that the gateway's
    // client can do the waiting.
    if (error.retryAfterMs !== undefined) throw error;
    return backoffMs(Math.max(this.runs, 1), RETRY_BACKOFF, facts.random);
  }
}

/** The pool sees a model server as a worker, and so cannot name what the server has done. */
function refineReason(reason: Reason, error: RpcError): Reason {
  const { message } = error;
  if (message.endsWith(ACCEPTS_NO_CONNECTIONS)) return 'server_accepts_no_connections';
  if (message.startsWith(CANNOT_BE_REACHED)) return 'worker_unreachable';
  if (reason === 'request_too_new') return 'server_refused';
  if (outcomeOf(error) === 'stalled') return 'server_stalled';
  return reason === 'retryable_error' ? 'server_error' : reason;
}

const MAX_RUNS = 3;

const MODEL_REQUEST: RetryRules = {
  mayBreakWorkers: true,
  variesInDuration: true,
  hasUnequalWorkers: true,
  // Crashes need no limit of their own, because MAX_RUNS limits all kinds of failure.
  crashMemoryMs: 0,
  avoidsAfter: ({ error }) => !error.notTaken,
  refineReason,
};
