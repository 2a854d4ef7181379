import type { RpcError } from '../../../base/errors/rpc-error.ts';
import type { Clock } from '../../../base/interfaces/environment.ts';
import { GONE_TAG, MODEL_SERVICE } from '../../../cluster/admin/model-tags.ts';
import type { TagFilterInput } from '../../../cluster/pool/routing/tag-filter.ts';
import { isServing, NOT_RESPONDING_TAG } from '../../../cluster/pool/routing/worker.ts';
import type { WorkerRegistry } from '../../../cluster/pool/worker-registry.ts';
import type { Tags } from '../../../cluster/swim/node-info.ts';
import type { RetryPolicy } from '../../../rpc/retry/retry-policy.ts';
import { serverFailed } from '../responses/server-failure.ts';
import { SILENT_MS } from '../upstream/server-watch.ts';

/** A repeatable request at a server. */
export interface RunningRequest {
  readonly nodeId: string;
  readonly filter: TagFilterInput;
  readonly policy: Pick<RetryPolicy, 'unfit'>;
  /** Ends the request at this server with the error, if it is waiting for that server. */
  leave(error: RpcError): void;
}

/**
 * Takes requests away from a server that keeps their connections open and will not answer them, as
 * vLLM does after SIGTERM. With `stallMs`, that includes a frozen server. A request stays while no
 * other server is ready, because its own may yet answer.
 */
export class StrandedRequests {
  readonly #registry: WorkerRegistry;
  readonly #clock: Clock;
  readonly #stallMs: number;
  /** With the time at which each began. */
  readonly #running = new Map<RunningRequest, number>();
  /** Since when each silent server has sent nothing, at the latest. */
  #silentSince = new Map<string, number>();
  #isScheduled = false;

  constructor(registry: WorkerRegistry, clock: Clock, stallMs: number) {
    this.#registry = registry;
    this.#clock = clock;
    this.#stallMs = stallMs;
  }

  add(request: RunningRequest): void {
    this.#running.set(request, this.#clock.now());
    this.#schedule();
  }

  delete(request: RunningRequest): void {
    this.#running.delete(request);
  }

  #schedule(): void {
    if (this.#isScheduled || this.#running.size === 0) return;
    this.#isScheduled = true;
    this.#clock.schedule(CHECK_MS, () => this.#check(), { unref: true });
  }

  #check(): void {
    const silent = new Map(this.#registry.workers(isSilent).map(({ nodeId, tags }) => [nodeId, tags]));
    const now = this.#clock.now();
    this.#silentSince = new Map(
      [...silent.keys()].map((nodeId) => [nodeId, this.#silentSince.get(nodeId) ?? now - SILENT_MS]),
    );
    for (const [request, startedAt] of silent.size > 0 ? this.#running : []) {
      const tags = silent.get(request.nodeId);
      if (tags === undefined || !this.#hasReadyServer(request)) continue;
      const quietMs = now - Math.max(startedAt, this.#silentSince.get(request.nodeId) as number);
      if (GONE_TAG in tags) request.leave(serverFailed('broke_off', 'cannot be reached, and has stopped sending'));
      else if (this.#stallMs > 0 && quietMs >= this.#stallMs)
        request.leave(serverFailed('stalled', 'is frozen (--stall)'));
    }
    this.#isScheduled = false;
    this.#schedule();
  }

  #hasReadyServer({ filter, policy }: RunningRequest): boolean {
    return this.#registry
      .poolOf(filter)
      .healthy.some(({ nodeId, tags }) => isServing(tags, MODEL_SERVICE) && !policy.unfit?.has(nodeId));
  }
}

function isSilent(tags: Tags): boolean {
  return GONE_TAG in tags || NOT_RESPONDING_TAG in tags;
}

const CHECK_MS = 1_000;
