// One server's 4xx is not the pool's: another server may have the model loaded, the right key, or a
// longer context.
import { isMainServer, MODEL_SERVICE } from '../../../cluster/admin/model-tags.ts';
import type { Patience } from '../../../cluster/pool/client-context.ts';
import type { CandidatePool } from '../../../cluster/pool/routing/candidates.ts';
import { isServing, type Worker } from '../../../cluster/pool/routing/worker.ts';
import type { RetryPolicy } from '../../../rpc/retry/retry-policy.ts';
import type { ServerAnswer } from '../responses/server-failure.ts';

/** What the refusals of a request need to know of it. */
export interface RefusedRequest {
  readonly policy: Pick<RetryPolicy, 'unfit' | 'exclude'>;
  /** Whether the request continues a stored response. */
  readonly hasStoredHistory: boolean;
  /** Returns the servers of the request's model or path. */
  readonly servers: () => Pick<CandidatePool, 'matching' | 'healthy'>;
  /** Whether the request has a main server, even one that is down or still starting. */
  readonly expectsMain: () => boolean;
  readonly isOllama: (worker: Worker) => boolean;
  /**
   * The node ids of the servers that have served content which another had refused, the latest
   * last. All requests share the set.
   */
  readonly rescuers: Set<string>;
}

/** A server that has refused a request. */
export interface Refusal {
  readonly worker: Worker;
  readonly status: number;
  readonly body: Buffer;
}

/**
 * The refusals of one request.
 *
 * - Each ready server is asked once. From the second refusal on, the request waits for a slot only
 *   once more, unless a rescuer or a fallback has yet to be asked.
 * - Ollama drops what does not fit, so it is guarded from a request whose content another kind of
 *   server has refused.
 * - A fallback's refusal changes nothing about how the main servers are asked.
 */
export class Refusals {
  readonly #request: RefusedRequest;
  /** Since a server last served the request. A resumed stream is served more than once. */
  readonly #refusals: AnsweredRefusal[] = [];
  /** The failures that say that the request is too large. */
  readonly #tooLarge: AnsweredRefusal[] = [];
  #hasMainRefused = false;
  #hasFallbackFailedLast = false;
  /** How many refusals counted when the request began its last wait. */
  #waitedAfter = 0;

  constructor(request: RefusedRequest) {
    this.#request = request;
  }

  /**
   * The refusal that tells the client most, if no server serves the request. A main server's wins a
   * tie.
   */
  get answer(): ServerAnswer | undefined {
    if (this.#refusals.length === 0) return undefined;
    const candidates = [...this.#ofMains, ...(this.#awaitsMain || this.#hasReadyMain ? [] : this.#refusals)];
    return candidates.sort((a, b) => weightOf(b.status) - weightOf(a.status))[0]?.answer;
  }

  /** What the request waits for if no server is free. */
  get patience(): Patience {
    if (this.#request.policy.unfit === undefined || this.#awaitsMain) return 'worker';
    if (this.#count < MAX_WAITS || this.#waitedAfter < MAX_WAITS - 1) return 'slot';
    return this.#ready.some(({ nodeId, tags }) => this.#request.rescuers.has(nodeId) || !isMainServer(tags))
      ? 'slot'
      : 'nothing';
  }

  /** The request begins to wait. */
  waited(): void {
    this.#waitedAfter = this.#count;
  }

  /**
   * Whether this refusal is kept from the client, because another server may serve the request or
   * has a better answer.
   */
  skips(refusal: Refusal): boolean {
    return this.#goesOnAfter(refusal) || (!isMainServer(refusal.worker.tags) && this.#hasMainRefused);
  }

  /** The refusals after which this server may cut the request. */
  warningsFor(server: Worker): readonly ServerAnswer[] {
    return [...this.#refusals, ...this.#tooLarge]
      .filter((refusal) => this.#mayCut(server, refusal))
      .map(({ answer }) => answer);
  }

  /**
   * A server has refused the request. There is no answer if the server does not expose the path.
   */
  refused(worker: Worker, answer: ServerAnswer | undefined): void {
    const { servers, policy } = this.#request;
    this.#hasMainRefused ||= isMainServer(worker.tags);
    if (answer === undefined) return;
    const refusal = { worker, status: answer.status, body: answer.body, answer };
    this.#refusals.push(refusal);
    // After the last ready server, the pool would go on to the frozen ones.
    if (this.#goesOnAfter(refusal)) return;
    for (const { nodeId } of servers().matching) if (!policy.unfit?.has(nodeId)) policy.exclude(nodeId);
  }

  /**
   * A server has failed with the request. llama.cpp responds with 500 to an input that is too long
   * to embed.
   */
  failed(worker: Worker, answer: ServerAnswer | undefined): void {
    this.#hasFallbackFailedLast = !isMainServer(worker.tags);
    if (answer?.body.includes('is too large to process') !== true) return;
    this.#tooLarge.push({ worker, status: 413, body: answer.body, answer: { ...answer, status: 413 } });
  }

  /**
   * Whether the status with which the request has ended tells the client more than {@link answer}.
   */
  isOutweighedBy(status: number): boolean {
    if (this.#hasFallbackFailedLast && this.#ofMains.some(isAboutContent)) return false;
    return weightOf(status) > weightOf(this.answer?.status ?? 404);
  }

  /**
   * A server serves the request. Returns the refusals before that, which were about their servers
   * and not about the request.
   */
  served({ nodeId }: Worker): readonly Refusal[] {
    const { rescuers } = this.#request;
    if (this.#refusals.some(isAboutContent)) {
      rescuers.delete(nodeId);
      const [oldest] = rescuers.add(nodeId);
      if (rescuers.size > MAX_RESCUERS) rescuers.delete(oldest as string);
    }
    this.#waitedAfter = 0;
    return this.#refusals.splice(0);
  }

  #goesOnAfter({ worker, status }: Refusal): boolean {
    if (status === 404 || (!isMainServer(worker.tags) && this.#awaitsMain)) return true;
    return this.#ready.some((server) => server.nodeId !== worker.nodeId);
  }

  /**
   * Ollama shortens a prompt that is too long, ignores `previous_response_id`, and responds with 200.
   */
  #mayCut(server: Worker, refusal: Refusal): boolean {
    const { worker } = refusal;
    const { isOllama, hasStoredHistory } = this.#request;
    if (isMainServer(server.tags) && !isMainServer(worker.tags)) return false;
    return (isAboutContent(refusal) || hasStoredHistory) && isOllama(server) && !isOllama(worker);
  }

  /** A stored response or a job is at only one server of any number, so a 404 does not count. */
  get #count(): number {
    return (this.#hasReadyMain ? this.#ofMains : this.#refusals).filter(({ status }) => status !== 404).length;
  }

  get #ofMains(): readonly AnsweredRefusal[] {
    return this.#refusals.filter(({ worker }) => isMainServer(worker.tags));
  }

  get #awaitsMain(): boolean {
    return !this.#hasMainRefused && this.#request.expectsMain();
  }

  get #hasReadyMain(): boolean {
    return this.#ready.some(({ tags }) => isMainServer(tags));
  }

  /** The servers that can still be asked. */
  get #ready(): readonly Worker[] {
    const { servers, policy } = this.#request;
    return servers().healthy.filter(({ nodeId, tags }) => isServing(tags, MODEL_SERVICE) && !policy.unfit?.has(nodeId));
  }
}

type AnsweredRefusal = Refusal & { readonly answer: ServerAnswer };

/**
 * Whether the server has read the request. llama.cpp's router responds with 400 if it has not
 * loaded the model.
 */
function isAboutContent({ status, body }: Refusal): boolean {
  return weightOf(status) === ABOUT_CONTENT && status !== 405 && !body.includes('model is not loaded');
}

/**
 * A server without the route or with another key has not read the request. A busy one may serve it
 * when the client retries.
 */
function weightOf(status: number): number {
  if (status === 404) return 0;
  if (status === 401 || status === 403) return 1;
  if (status === 429) return 4;
  return status >= 500 ? 2 : ABOUT_CONTENT;
}

/** The weight of a refusal of the request itself, such as 400, 413 or 422. */
const ABOUT_CONTENT = 3;
/** A request that all servers refuse must not wait for a slot at each of them. */
const MAX_WAITS = 3;
const MAX_RESCUERS = 256;
