// One server's 4xx is not the pool's: another server may have the model loaded, the right key, or a longer context.
import { FALLBACK_TAG, MODEL_SERVICE } from '../../cluster/admin/model-tags.ts';
import { isServing, type Worker } from '../../pool/routing/worker.ts';
import type { NodeIds } from '../../pool/routing/worker-health.ts';
import type { RetryPolicy } from '../../retry/retry-policy.ts';
import { keepRecent } from '../../util/lists.ts';
import type { ServerAnswer } from '../responses/server-failure.ts';

/** What the refusals of a request need to know of it. */
export interface RefusedRequest {
  readonly history: RefusalHistory;
  readonly policy: Pick<RetryPolicy, 'unfit' | 'exclude'>;
  /** Returns the servers of the request's model or path that are not frozen. */
  readonly servers: () => readonly Worker[];
}

/** A server that has refused a request. */
export interface Refusal {
  readonly worker: Worker;
  readonly status: number;
}

/**
 * The refusals of one request. Three servers at most are asked. A 404 does not count for that, because a stored response or a job is at
 * only one server of any number.
 */
export class Refusals {
  /** The answer that tells the client most, if no server serves the request. */
  answer: ServerAnswer | undefined;
  readonly #request: RefusedRequest;
  readonly #resting: ReadonlySet<string> | undefined;
  #refusals: Refusal[] = [];

  constructor(request: RefusedRequest) {
    this.#request = request;
    this.#resting = request.history.takeResting();
  }

  /** The servers that do not keep refusing; undefined if none does. */
  get preferred(): NodeIds | undefined {
    const resting = this.#resting;
    return resting && new Set(this.#request.servers().flatMap(({ nodeId }) => (resting.has(nodeId) ? [] : [nodeId])));
  }

  /** Whether another server is asked if this one refuses with the status. */
  skips(worker: Worker, status?: number): boolean {
    return status === 404 || (this.#counted < MAX_ASKED - 1 && this.#othersThan(worker).length > 0);
  }

  /** A server has refused the request. */
  refused(worker: Worker, answer: ServerAnswer): void {
    this.#refusals.push({ worker, status: answer.status });
    this.#request.history.refused(worker.nodeId);
    if (this.answer === undefined || tellsMore(answer.status, this.answer.status)) this.answer = answer;
    if (this.#counted === MAX_ASKED - 1 && answer.status !== 404) this.#keepLikeliest(this.#othersThan(worker));
  }

  /** A server serves the request. Returns the refusals before that, which were about their servers and not about the request. */
  served({ nodeId }: Worker): readonly Refusal[] {
    const refusals = this.#refusals;
    this.#refusals = [];
    this.answer = undefined;
    this.#request.history.served(nodeId, refusals.length > 0);
    for (const { worker } of refusals) this.#request.history.servedElsewhere(worker.nodeId);
    return refusals;
  }

  get #counted(): number {
    return this.#refusals.filter(({ status }) => status !== 404).length;
  }

  #othersThan(worker: Worker): readonly Worker[] {
    const { servers, policy } = this.#request;
    return servers().filter(({ nodeId, tags }) => nodeId !== worker.nodeId && isServing(tags, MODEL_SERVICE) && !policy.unfit?.has(nodeId));
  }

  /** Servers that refuse are always free. So the last try waits for one of those that are likeliest to serve. */
  #keepLikeliest(servers: readonly Worker[]): void {
    const { history, policy } = this.#request;
    const best = Math.min(...servers.map((server) => history.rankOf(server)));
    for (const server of servers) if (history.rankOf(server) > best) policy.exclude(server.nodeId);
  }
}

/**
 * Which servers keep refusing the requests for one model and route. Such a server looks idle, and would attract requests. So it rests
 * after each refusal: the next requests prefer the other servers. Requests that all servers refuse make none rest.
 */
export class RefusalHistory {
  /** By node id. */
  readonly #records = new Map<string, ServerRecord>();
  /** For how many more requests each server rests, by node id. */
  readonly #rests = new Map<string, number>();

  /** A request begins. Returns the node ids of the servers that rest; undefined if none does. */
  takeResting(): ReadonlySet<string> | undefined {
    if (this.#rests.size === 0) return undefined;
    const resting = new Set(this.#rests.keys());
    for (const [nodeId, left] of this.#rests) {
      if (left > 1) this.#rests.set(nodeId, left - 1);
      else this.#rests.delete(nodeId);
    }
    return resting;
  }

  /**
   * The lower, the likelier a server serves what two others have refused. Fewer refusals go first. Among equals, a fallback does, because
   * it differs from the others, and then a server that has served its last request.
   */
  rankOf({ nodeId, tags }: Worker): number {
    const { refusals, hasServedLast } = this.#recordOf(nodeId);
    return 3 * refusals + (FALLBACK_TAG in tags && (hasServedLast || refusals === 0) ? 0 : hasServedLast ? 1 : 2);
  }

  refused(nodeId: string): void {
    const record = this.#recordOf(nodeId);
    record.hasServedLast = false;
    record.refusals = Math.min(record.refusals + 1, MAX_COUNTED);
    if (record.servedElsewhere >= RESTS_AFTER) this.#rests.set(nodeId, Math.min(record.servedElsewhere, MAX_REST));
  }

  /** `wasRefused` says whether another server has refused the request. */
  served(nodeId: string, wasRefused: boolean): void {
    const record = this.#recordOf(nodeId);
    record.hasServedLast = true;
    record.servedElsewhere = 0;
    if (wasRefused) record.refusals = 0;
    this.#rests.delete(nodeId);
  }

  /** Another server has served a request that this one refused. */
  servedElsewhere(nodeId: string): void {
    const record = this.#recordOf(nodeId);
    if (!record.hasServedLast) record.servedElsewhere++;
  }

  #recordOf(nodeId: string): ServerRecord {
    if (!this.#records.has(nodeId))
      keepRecent(this.#records, { key: nodeId, value: { hasServedLast: false, refusals: 0, servedElsewhere: 0 }, limit: MAX_SERVERS });
    return this.#records.get(nodeId) as ServerRecord;
  }
}

interface ServerRecord {
  hasServedLast: boolean;
  /** Since the server last served a request that another had refused. A server with a short context serves the others. */
  refusals: number;
  /** How many of the requests that it has refused in a row another server has served. */
  servedElsewhere: number;
}

/** Whether one error status tells a client more than another. */
export function tellsMore(status: number, other: number): boolean {
  return weightOf(status) > weightOf(other);
}

/** A server without the route or with another key has not read the request. A busy one may serve it when the client retries. */
function weightOf(status: number): number {
  if (status === 404) return 0;
  if (status === 401 || status === 403) return 1;
  if (status === 429) return 4;
  return status >= 500 ? 2 : 3;
}

/** More refusals do not count, or bad requests would add up against a good server. */
const MAX_COUNTED = 3;
const MAX_ASKED = 3;
/** A server rests once others have served this many of the requests that it refused in a row. */
const RESTS_AFTER = 3;
/** In requests. A server that has been mended is asked again after so many. */
const MAX_REST = 16;
const MAX_SERVERS = 10_000;
