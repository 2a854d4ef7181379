import { withReason } from '../../../base/errors/reasons.ts';
import type { RpcError } from '../../../base/errors/rpc-error.ts';
import type { Clock } from '../../../base/interfaces/environment.ts';
import { MODEL_SERVICE, SERVER_GONE_TAG } from '../../../cluster/admin/model-tags.ts';
import type { Tags } from '../../../gossip/swim/node-info.ts';
import type { TagFilterInput } from '../../../pool/routing/tag-filter.ts';
import { isServing, NOT_RESPONDING_TAG } from '../../../pool/routing/worker.ts';
import type { WorkerRegistry } from '../../../pool/workers/worker-registry.ts';
import type { RetryPolicy } from '../../../rpc/retry/retry-policy.ts';
import { serverFailed } from '../responses/server-failure.ts';
import { SILENT_AFTER_MS } from '../upstream/server-watch.ts';

/** An idempotent request that is running on a server. */
export interface RunningRequest {
  readonly nodeId: string;
  readonly filter: TagFilterInput;
  readonly policy: Pick<RetryPolicy, 'incompatibleWorkers'>;
  /**
   * Fails the current attempt with the error, if the attempt is waiting for the server to send
   * something.
   */
  abandon(error: RpcError): void;
}

/**
 * Fails requests over to another server when their server keeps the connections open but will never
 * respond, as vLLM does after SIGTERM. If `stallMs` is set, this also applies to a frozen server. A
 * request is left alone while no other server is ready, because its own server may still respond.
 */
export class SilentServerFailover {
  readonly #registry: WorkerRegistry;
  readonly #clock: Clock;
  readonly #stallMs: number;
  readonly #startTimeByRequest = new Map<RunningRequest, number>();
  /**
   * For each silent server, by node id, the time since which the server is known to have sent
   * nothing.
   */
  #silentSince = new Map<string, number>();
  #isScheduled = false;

  constructor(registry: WorkerRegistry, clock: Clock, stallMs: number) {
    this.#registry = registry;
    this.#clock = clock;
    this.#stallMs = stallMs;
  }

  add(request: RunningRequest): void {
    this.#startTimeByRequest.set(request, this.#clock.now());
    this.#scheduleCheck();
  }

  delete(request: RunningRequest): void {
    this.#startTimeByRequest.delete(request);
  }

  #scheduleCheck(): void {
    if (this.#isScheduled || this.#startTimeByRequest.size === 0) return;
    this.#isScheduled = true;
    this.#clock.schedule(CHECK_INTERVAL_MS, () => this.#checkSilentServers(), { unref: true });
  }

  #checkSilentServers(): void {
    const tagsBySilentServer = new Map(this.#registry.workers(isSilent).map(({ nodeId, tags }) => [nodeId, tags]));
    const now = this.#clock.now();
    this.#silentSince = new Map(
      [...tagsBySilentServer.keys()].map((nodeId) => [nodeId, this.#silentSince.get(nodeId) ?? now - SILENT_AFTER_MS]),
    );
    for (const [request, startedAt] of tagsBySilentServer.size > 0 ? this.#startTimeByRequest : []) {
      const tags = tagsBySilentServer.get(request.nodeId);
      if (tags === undefined || !this.#hasReadyServer(request)) continue;
      const quietMs = now - Math.max(startedAt, this.#silentSince.get(request.nodeId) as number);
      if (SERVER_GONE_TAG in tags)
        request.abandon(
          withReason(
            serverFailed('broke_off', 'cannot be reached, and has stopped sending'),
            'server_accepts_no_connections',
          ),
        );
      else if (this.#stallMs > 0 && quietMs >= this.#stallMs)
        request.abandon(serverFailed('stalled', 'is frozen (--stall)'));
    }
    this.#isScheduled = false;
    this.#scheduleCheck();
  }

  #hasReadyServer({ filter, policy }: RunningRequest): boolean {
    return this.#registry
      .poolOf(filter)
      .healthy.some(({ nodeId, tags }) => isServing(tags, MODEL_SERVICE) && !policy.incompatibleWorkers?.has(nodeId));
  }
}

function isSilent(tags: Tags): boolean {
  return SERVER_GONE_TAG in tags || NOT_RESPONDING_TAG in tags;
}

const CHECK_INTERVAL_MS = 1_000;
