import type { OutgoingHttpHeaders } from 'node:http';
import { changedError, RpcError } from '../../../base/errors/rpc-error.ts';
import type { Clock } from '../../../base/interfaces/environment.ts';
import { isMainServer } from '../../../cluster/admin/model-tags.ts';
import type { WorkerTarget } from '../../../cluster/pool/client-context.ts';
import type { ClusterClient } from '../../../cluster/pool/cluster-client.ts';
import type { CandidatePool } from '../../../cluster/pool/routing/candidates.ts';
import type { TagFilterInput } from '../../../cluster/pool/routing/tag-filter.ts';
import type { Worker } from '../../../cluster/pool/routing/worker.ts';
import type { NodeIds } from '../../../cluster/pool/routing/worker-health.ts';
import type { CallOptions } from '../../../rpc/channel.ts';
import { RELAYED_REQUEST, RetryPolicy } from '../../../rpc/retry/retry-policy.ts';
import { DONE } from '../../../rpc/streams/iteration.ts';
import type { Events } from '../../http/event-stream.ts';
import { lengthOf, type SentResponse } from '../../http/send-response.ts';
import { type Dialect, hasType, type ReadResponse } from '../dialects/dialect.ts';
import { badGateway, type OpenAiError } from '../relay/openai-error.ts';
import {
  type RelayedRequest,
  type ResponseHead,
  type ResponsePart,
  relayMethod,
  SLOTLESS_TAG,
  serverNames,
  slotlessMethod,
  VERBATIM,
} from '../relay/relay-method.ts';
import { type Output, type ResponseReader, type StreamReader, WholeResponse } from '../responses/response-reader.ts';
import {
  answerOf,
  isFailureStatus,
  isRefusalStatus,
  outcomeOf,
  refusalOf,
  type ServerAnswer,
  ServerFailure,
  type SkipsRefusal,
  serverRefused,
} from '../responses/server-failure.ts';
import type { BrokenPrompts } from './broken-prompts.ts';
import { Exchange, type Opening } from './exchange.ts';
import { OllamaGuard, type OllamaModel } from './ollama-guard.ts';
import { askOllama } from './ollama-status.ts';
import { contextNeeded } from './prompt-length.ts';
import { Refusals, type RefusedRequest } from './refusals.ts';
import { CLIENT_LEFT, type RequestRecord } from './request-record.ts';
import type { StrandedRequests } from './stranded-requests.ts';

/** A request of a client, and where it may go. */
export interface RoutedRequest {
  readonly request: BufferedRequest;
  readonly filter: TagFilterInput;
  readonly dialect: Dialect;
  readonly read: ReadResponse;
  /** Whether the client has asked for a stream. */
  readonly streams: boolean;
  /** Whether the request runs no model, and so needs no slot. */
  readonly isSlotless: boolean;
  /** Whether the request continues a stored response. */
  readonly hasStoredHistory?: boolean;
  /** The bytes by which a client's retry is recognized. */
  readonly prompt?: Uint8Array;
  /** Returns the body for a worker, which may know the model by another name. */
  readonly bodyAt?: ((worker: Worker, body: Buffer) => Buffer) | undefined;
  /** Returns the model at a worker, if the request is JSON and runs one. */
  readonly modelAt?: ((worker: Worker) => OllamaModel) | undefined;
  readonly options: CallOptions & { readonly signal: AbortSignal; readonly idempotent: boolean };
  readonly record: RequestRecord;
}

type BufferedRequest = RelayedRequest & { readonly body: Buffer };

/** What all requests of a pool share. */
export interface PoolSettings {
  readonly workers: ClusterClient;
  readonly clock: Clock;
  readonly broken: BrokenPrompts;
  readonly stranded: StrandedRequests;
  /**
   * Whether the requests with this filter have a main server, even one that is down or still
   * starting.
   */
  readonly expectsMain: (filter: TagFilterInput) => boolean;
  readonly isOllama: (worker: Worker) => boolean;
  readonly rescuers: RefusedRequest['rescuers'];
  readonly resumes: boolean;
  readonly timeoutMs: number;
  readonly stallMs: number;
  readonly maxResponseBytes: number;
  /** Returns what the client may know of an error. */
  readonly toPublic: (error: RpcError, signal: AbortSignal) => OpenAiError;
}

/**
 * One request on its way through the servers of a pool. Until the client has something, the pool
 * moves it like any call. After that, a stream goes on in a further call, which has the same retry
 * policy.
 */
export class PoolRequest {
  /** Set when no server had the route. */
  lacksRoute = false;
  readonly #routed: RoutedRequest;
  readonly #settings: PoolSettings;
  readonly #policy: RetryPolicy;
  /** The node ids of the servers that have failed the client's earlier tries. */
  readonly #failedBefore: readonly string[];
  readonly #deadlineAt: number;
  readonly #refusals: Refusals;
  readonly #method: typeof relayMethod;
  readonly #servers = new WeakMap<ResponseReader, Worker>();
  #items: AsyncIterator<Opening | Output>;
  /** The reader of the server that the client has heard last. */
  #reader: ResponseReader | undefined;
  /**
   * The reader of the last server that has sent content. Until then, a stream can still turn out to
   * be a refusal.
   */
  #serving: ResponseReader | undefined;
  #lastFailure: RpcError | undefined;
  /** How many servers have failed with the request, other than by being busy. */
  #harmed = 0;
  #isOver = false;

  constructor(routed: RoutedRequest, settings: PoolSettings) {
    this.#routed = routed;
    this.#settings = settings;
    this.#failedBefore = routed.prompt ? settings.broken.take(routed.prompt) : [];
    this.#policy = new RetryPolicy(RELAYED_REQUEST, this.#failedBefore);
    this.#deadlineAt = settings.timeoutMs === 0 ? Number.POSITIVE_INFINITY : settings.clock.now() + settings.timeoutMs;
    const { filter, hasStoredHistory = false } = routed;
    const servers = (): CandidatePool => settings.workers.registry.poolOf(filter);
    const { isOllama, rescuers } = settings;
    const expectsMain = (): boolean => settings.expectsMain(filter);
    this.#refusals = new Refusals({ policy: this.#policy, hasStoredHistory, servers, expectsMain, isOllama, rescuers });
    this.#method = routed.isSlotless && haveSlotlessMethod(servers().healthy) ? slotlessMethod : relayMethod;
    this.#items = this.#call(routed.request);
  }

  /** Resolves when a stream has begun, or any other response is complete. Never rejects. */
  async respond(): Promise<SentResponse> {
    try {
      const { head, reader, output } = await this.#opening();
      const { answer } = this.#refusals;
      if (answer !== undefined && isRefusalStatus(head.status)) return this.#whole(answer, [answer.body]);
      if (reader instanceof WholeResponse) return this.#whole(head, reader.chunks.splice(0));
      const headers = isStreamReader(reader) ? { ...withoutLength(toHeaders(head)), ...UNBUFFERED } : toHeaders(head);
      return { status: head.status, headers, body: this.#stream(output) };
    } catch (thrown) {
      return this.#failed(RpcError.from(thrown));
    }
  }

  async #opening(): Promise<Opening> {
    const opening = (await this.#items.next()).value as Opening;
    const { reader } = opening;
    this.#noteAnswer(opening);
    // Reading the end is what tells the pool that the server has done well.
    if (reader.kind === 'whole') await this.#items.next();
    this.#reader = reader;
    this.#routed.record.tokens = reader.tokens;
    return opening;
  }

  /** The server of the opening serves the request, or is the last to refuse it. */
  #noteAnswer({ head, reader }: Opening): void {
    const { record, options } = this.#routed;
    const worker = this.#servers.get(reader) as Worker;
    record.served(serverNames(worker));
    if (!options.idempotent) return;
    if (reader instanceof WholeResponse && isRefusalStatus(head.status))
      this.#refusals.refused(worker, { ...head, body: Buffer.concat(reader.chunks) });
    else if (!isStreamReader(reader)) this.#noteServed(reader);
  }

  #noteServed(reader: ResponseReader): void {
    this.#serving = reader;
    for (const { worker, status } of this.#refusals.served(this.#servers.get(reader) as Worker))
      this.#routed.record.servedDespite(serverNames(worker), status);
  }

  #whole(head: ResponseHead, chunks: Uint8Array[], more?: OutgoingHttpHeaders): SentResponse {
    const { status } = head;
    const { dialect } = this.#routed;
    const headers = Object.assign(toHeaders(head), more);
    if (dialect.errorToJson === undefined) return { status, headers, body: chunks };
    const body = status < 400 ? chunks : [Buffer.from(dialect.errorToJson({ ...head, body: Buffer.concat(chunks) }))];
    return { status, headers: Object.assign(headers, JSON_TYPE, { 'content-length': lengthOf(body) }), body };
  }

  /** The response when no server has served the request. */
  #failed(thrown: RpcError): SentResponse {
    const { error, answer, shown } = this.#explain(thrown);
    const { idempotent } = this.#routed.options;
    const hasRun = !thrown.notTaken && this.#policy.runs > 0;
    const isHarmful =
      this.#harmed >= 2 || (hasRun && (error.code === 'DEADLINE_EXCEEDED' || !(idempotent || error.retryAfterMs)));
    // The official clients repeat every 5xx and 429 twice, unless they are told not to.
    const advice = isHarmful ? { 'x-should-retry': 'false' } : undefined;
    this.lacksRoute = thrown.code === 'NOT_FOUND' && thrown.notTaken && (answer?.status ?? 404) === 404;
    if (answer) return this.#whole(answer, [answer.body], advice);
    return {
      status: shown.status,
      headers: { ...JSON_TYPE, ...shown.headers, ...advice },
      body: JSON.stringify(this.#routed.dialect.errorBody(shown)),
    };
  }

  /** Finds what to tell the client of the error that ends the request, and records it. */
  #explain(thrown: RpcError): {
    readonly error: RpcError;
    readonly answer: ServerAnswer | undefined;
    readonly shown: OpenAiError;
  } {
    const { record, options, prompt } = this.#routed;
    if (prompt && this.#harmed > 0) this.#settings.broken.add(prompt, this.#failedServers());
    const error = options.signal.aborted ? thrown : this.#mostTelling(thrown);
    const answer = answerOf(error);
    const shown = this.#settings.toPublic(error, options.signal);
    const status = answer?.status ?? shown.status;
    if (shown.status !== CLIENT_LEFT) record.failed(status, isFailureStatus(status) ? error : undefined);
    return { error, answer, shown };
  }

  /**
   * A server's own answer tells the client more than the error that no further server was
   * available.
   */
  #mostTelling(thrown: RpcError): RpcError {
    const isAnswered = thrown.code === 'UNAVAILABLE' && this.#lastFailure && answerOf(this.#lastFailure);
    const error = isAnswered ? (this.#lastFailure as RpcError) : thrown;
    const refusal = this.#refusals.answer;
    // A stream that has broken off must end with an error that its client retries.
    if (this.#serving !== undefined)
      return error.code === 'NOT_FOUND' ? badGateway(`that took over responded with ${refusal?.status ?? 404}`) : error;
    if (refusal === undefined) return error;
    if (error.code === 'NOT_FOUND') return serverRefused(refusal);
    const { status } = answerOf(error) ?? this.#settings.toPublic(error, this.#routed.options.signal);
    return this.#refusals.isOutweighedBy(status) ? error : serverRefused(refusal);
  }

  /**
   * A request that has failed twice at one server has been through all of them, so its next try
   * avoids only the latest.
   */
  #failedServers(): readonly string[] {
    const latest = [...(this.#policy.avoided?.keys() ?? [])];
    return latest.some((nodeId) => this.#failedBefore.includes(nodeId)) ? latest : [...this.#failedBefore, ...latest];
  }

  /**
   * A stream of events ends with its last event or with an error event, never silently. Any other
   * body breaks off with its server.
   */
  #stream(first: Output): Pick<Events, 'next' | 'return'> {
    let opening: Output | undefined = first;
    return {
      next: () => {
        const value = opening;
        opening = undefined;
        if (value !== undefined) return Promise.resolve(this.#onItem({ done: false, value }));
        return this.#isOver ? Promise.resolve(DONE) : this.#items.next().then(this.#onItem, this.#onBroken);
      },
      return: async () => {
        this.#routed.record.tokens = this.#reader?.tokens ?? {};
        await this.#items.return?.();
        return DONE;
      },
    };
  }

  readonly #onItem = (item: IteratorResult<Opening | Output>): IteratorResult<Output, void> => {
    const reader = this.#reader;
    if (isStreamReader(reader)) {
      this.#routed.record.streamed(reader.chunks);
      if (reader !== this.#serving && reader.chunks > 0) this.#noteServed(reader);
    }
    return item as IteratorResult<Output, void>;
  };

  readonly #onBroken = async (thrown: unknown): Promise<IteratorResult<Output, void>> => {
    const stream = this.#reader;
    if (!isStreamReader(stream)) return this.#repeat(RpcError.from(thrown));
    try {
      return this.#onItem({ done: false, value: await this.#resume(stream, RpcError.from(thrown)) });
    } catch (final) {
      this.#isOver = true;
      this.#reader = stream;
      const { answer, shown } = this.#explain(RpcError.from(final));
      return { done: false, value: stream.errorEvent(shown, answer) };
    }
  };

  /**
   * A body that is passed on as it comes can still move while the client has only its headers.
   * @throws RpcError
   */
  async #repeat(error: RpcError): Promise<IteratorResult<Output, void>> {
    const { request, options } = this.#routed;
    try {
      if (
        !options.idempotent ||
        this.#reader?.progress !== 0 ||
        !this.#policy.hasRunsLeft ||
        !this.#isServersFault(error)
      )
        throw error;
      this.#items = this.#call(request);
      const { head, output } = await this.#opening();
      if (head.status === 200 && hasType(head, 'text/event-stream')) return { done: false, value: output };
      throw badGateway(`that took over responded with ${head.status}`);
    } catch (final) {
      throw this.#explain(RpcError.from(final)).error;
    }
  }

  #isServersFault(error: RpcError): boolean {
    return (
      !this.#routed.options.signal.aborted && (refusalOf(error) !== undefined || (outcomeOf(error) ?? 'ok') !== 'ok')
    );
  }

  /** Returns the first output of the server that takes over. @throws RpcError */
  async #resume(stream: StreamReader, error: RpcError): Promise<Output> {
    const { request } = this.#routed;
    if (!this.#isServersFault(error)) throw error;
    const obstacle = this.#policy.hasRunsLeft ? stream.obstacle : TOO_MANY;
    if (obstacle !== undefined) throw cannotContinue(error, obstacle);
    this.#items = this.#call({ ...request, body: stream.rest() ?? request.body }, stream);
    const { head, reader, output } = await this.#opening().catch((thrown: RpcError) => {
      throw this.#policy.hasRunsLeft || thrown.code !== 'UNAVAILABLE' ? thrown : cannotContinue(thrown, TOO_MANY);
    });
    if (isStreamReader(reader)) return output;
    this.#lastFailure = undefined;
    throw badGateway(`that took over responded with ${head.status}`);
  }

  #call(request: BufferedRequest, previous?: StreamReader): AsyncIterator<Opening | Output> {
    const { filter, options } = this.#routed;
    const { workers, clock } = this.#settings;
    // The deadline may have passed, and 0 would mean no timeout.
    const timeoutMs = this.#deadlineAt === Number.POSITIVE_INFINITY ? 0 : Math.max(this.#deadlineAt - clock.now(), 1);
    return workers.relay<Opening | Output>({
      method: this.#method,
      request,
      filter,
      options: Object.assign({}, options, { timeoutMs, metadata: VERBATIM }),
      policy: this.#policy,
      prefer: () => this.#preferred(),
      patience: () => this.#refusals.patience,
      onWait: () => this.#refusals.waited(),
      open: (target) => this.#exchange(target, request, previous),
    });
  }

  /** Main servers go before fallbacks. */
  #preferred(): readonly NodeIds[] {
    const { registry } = this.#settings.workers;
    const mains = registry.poolOf(isMainServer).nodeIds;
    const hasFallbacks = mains.size < registry.poolOf().matching.length;
    return hasFallbacks ? [mains] : [];
  }

  #exchange(target: WorkerTarget, request: BufferedRequest, previous: StreamReader | undefined): Exchange {
    const { record, streams, bodyAt, read, options, filter } = this.#routed;
    const { clock, stallMs, stranded, maxResponseBytes: maxBytes } = this.#settings;
    const server = serverNames(target.worker);
    const resumes = this.#settings.resumes && this.#policy.hasRunsLeft;
    const skips = (status: number, body: Buffer): boolean =>
      options.idempotent && this.#refusals.skips({ worker: target.worker, status, body });
    record.sent(server);
    const running = {
      nodeId: target.worker.nodeId,
      filter,
      policy: this.#policy,
      leave: (error: RpcError) => exchange.leave(error),
    };
    const exchange: Exchange = new Exchange(
      this.#send(target, bodyAt ? { ...request, body: bodyAt(target.worker, request.body) } : request),
      {
        clock,
        stallMs: streams ? stallMs : 0,
        read: (head) => {
          const reader = read(head, { maxBytes, skips, resumes, previous });
          this.#servers.set(reader, target.worker);
          return reader;
        },
        toRefusal: (error) => (isWorkersRefusal(error) ? this.#toRefusal(error, skips) : undefined),
        onEnd: (error) => {
          stranded.delete(running);
          record.ran(server, error);
          if (error !== undefined) this.#noteError(target.worker, error);
        },
      },
    );
    if (options.idempotent) stranded.add(running);
    return exchange;
  }

  #send({ worker, stream }: WorkerTarget, request: BufferedRequest): AsyncIterator<ResponsePart> {
    const { modelAt, hasStoredHistory } = this.#routed;
    const warnings = this.#refusals.warningsFor(worker);
    const [refusal] = warnings;
    if (refusal === undefined || modelAt === undefined) return stream(this.#method, request);
    return new OllamaGuard({
      request,
      refusal,
      model: modelAt(worker),
      tokens: hasStoredHistory ? Number.POSITIVE_INFINITY : contextNeeded(request, warnings),
      maxResponseBytes: this.#settings.maxResponseBytes,
      send: (sent) => stream(this.#method, sent),
      listModels: (path) => askOllama(this.#settings.workers, worker, path),
    });
  }

  #toRefusal(error: RpcError, skips: SkipsRefusal): RpcError | undefined {
    const { dialect, options } = this.#routed;
    const shown = this.#settings.toPublic(error, options.signal);
    const body = Buffer.from(JSON.stringify(dialect.errorBody(shown)));
    if (!skips(shown.status, body)) return undefined;
    return serverRefused({ status: shown.status, headers: Object.entries(JSON_TYPE), body });
  }

  #noteError(worker: Worker, error: RpcError): void {
    if (error.code === 'NOT_FOUND' && error.notTaken) this.#refusals.refused(worker, refusalOf(error));
    const outcome = outcomeOf(error);
    if (outcome === undefined || outcome === 'ok') return;
    this.#lastFailure = error;
    this.#refusals.failed(worker, answerOf(error));
    if (outcome !== '429' && outcome !== '503') this.#harmed++;
  }
}

/**
 * Workers up to version 0.2.0 lack the method, and one of them may be the only server with the
 * route.
 */
function haveSlotlessMethod(servers: readonly Worker[]): boolean {
  return servers.length > 0 && servers.every(({ tags }) => SLOTLESS_TAG in tags);
}

/**
 * Whether a worker itself refuses the request: `serveModel` for its parameters, or a sidecar for
 * its size.
 */
function isWorkersRefusal({ code, retryable }: RpcError): boolean {
  return code === 'INVALID_ARGUMENT' || (code === 'RESOURCE_EXHAUSTED' && !retryable);
}

function isStreamReader(reader: ResponseReader | undefined): reader is StreamReader {
  return reader?.kind === 'events';
}

/**
 * The error of a lost connection names an address, so only the words for a server's own failure are
 * passed on.
 */
function cannotContinue(error: RpcError, obstacle: string): RpcError {
  const what = error.details instanceof ServerFailure ? error.message.replace('The model server ', '') : 'failed';
  return changedError(badGateway(`${what}, and no other can continue the response: ${obstacle}`), { cause: error });
}

/** For a body that the gateway may change. */
function withoutLength({ 'content-length': _, ...headers }: OutgoingHttpHeaders): OutgoingHttpHeaders {
  return headers;
}

function toHeaders({ headers }: Pick<ResponseHead, 'headers'>): OutgoingHttpHeaders {
  const byName = new Map<string, string[]>();
  for (const [name, value] of headers) byName.set(name, [...(byName.get(name) ?? []), value]);
  return Object.fromEntries(byName);
}

const TOO_MANY = 'too many servers have failed with it';
const JSON_TYPE = { 'content-type': 'application/json' };
/** Nothing on the way may hold events back. */
const UNBUFFERED = { 'cache-control': 'no-store, no-transform', 'x-accel-buffering': 'no' };
