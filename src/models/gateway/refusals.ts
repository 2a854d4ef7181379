// One server's 4xx is not the pool's: another server may have the model loaded, the right key, or a longer context.
import { MODEL_SERVICE } from '../../cluster/admin/model-tags.ts';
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
    this.answer = moreTelling(this.answer, answer);
    if (this.#counted === MAX_ASKED - 1 && answer.status !== 404) this.#keepLikeliest(this.#othersThan(worker));
  }

  /** A server serves the request. Returns the refusals before that, which were about their servers and not about the request. */
  served({ nodeId }: Worker): readonly Refusal[] {
    const refusals = this.#refusals;
    this.#refusals = [];
    this.answer = undefined;
    this.#request.history.served(nodeId);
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

  /** Servers that refuse are always free. So the last try waits for one of those that have refused the fewest requests in a row. */
  #keepLikeliest(servers: readonly Worker[]): void {
    const { history, policy } = this.#request;
    const fewest = Math.min(...servers.map(({ nodeId }) => history.streakOf(nodeId)));
    for (const { nodeId } of servers) if (history.streakOf(nodeId) > fewest) policy.exclude(nodeId);
  }
}

/**
 * Which servers keep refusing the requests for one model and route. Such a server looks idle, and would attract requests. So it rests
 * after each refusal: the next requests prefer the other servers. Requests that all servers refuse make none rest.
 */
export class RefusalHistory {
  /** By node id: the refusals since the server last served a request, and how many of those requests another server has served. */
  readonly #streaks = new Map<string, { refused: number; servedElsewhere: number }>();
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

  /** How many requests in a row a server has refused. One that has never served counts one more. */
  streakOf(nodeId: string): number {
    return this.#streaks.get(nodeId)?.refused ?? 1;
  }

  refused(nodeId: string): void {
    const servedElsewhere = this.#streaks.get(nodeId)?.servedElsewhere ?? 0;
    keepRecent(this.#streaks, { key: nodeId, value: { refused: this.streakOf(nodeId) + 1, servedElsewhere }, limit: MAX_SERVERS });
    if (servedElsewhere >= RESTS_AFTER) this.#rests.set(nodeId, Math.min(servedElsewhere, MAX_REST));
  }

  served(nodeId: string): void {
    if (this.streakOf(nodeId) === 0) return;
    keepRecent(this.#streaks, { key: nodeId, value: { refused: 0, servedElsewhere: 0 }, limit: MAX_SERVERS });
    this.#rests.delete(nodeId);
  }

  /** Another server has served a request that this one refused. */
  servedElsewhere(nodeId: string): void {
    const streak = this.#streaks.get(nodeId);
    if (streak !== undefined && streak.refused > 0) streak.servedElsewhere++;
  }
}

/** Returns the one of two servers' error responses that tells a client more; the first if they are of one kind. */
export function moreTelling(first: ServerAnswer | undefined, second: ServerAnswer): ServerAnswer {
  return first !== undefined && rankOf(first.status) >= rankOf(second.status) ? first : second;
}

/** A server without the route or with another key has not read the request. A busy one may serve it when the client retries. */
function rankOf(status: number): number {
  if (status === 404) return 0;
  if (status === 401 || status === 403) return 1;
  if (status === 429 || status === 503) return 4;
  return status >= 500 ? 2 : 3;
}

const MAX_ASKED = 3;
/** A server rests once others have served this many of the requests that it refused in a row. */
const RESTS_AFTER = 3;
/** In requests. A server that has been mended is asked again after so many. */
const MAX_REST = 16;
const MAX_SERVERS = 10_000;
