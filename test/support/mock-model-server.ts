import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

// biome-ignore lint/suspicious/noExplicitAny: tests read what they expect
export type AnyJson = any;

/** The answer to every chat, token by token. */
export const TOKENS: readonly string[] = [
  'Once',
  ' upon',
  ' a',
  ' time',
  '.',
  '\n',
  '\n',
  'Grüße',
  ' 🐈',
  ' and',
  ' the',
  ' end',
];
export const PROMPT_TOKENS = 7;

/** The events of a server that continues a last assistant message, as llama.cpp and vLLM do. */
export function chatEvents(request: AnyJson, id: string): string[] {
  const answered = request.continue_final_message ? request.messages.at(-1).content : '';
  const from = TOKENS.findIndex((_, index) => TOKENS.slice(0, index).join('') === answered);
  const skipped = from < 0 ? TOKENS.length : from;
  const tokens = TOKENS.slice(skipped).slice(0, request.max_tokens);
  const usage = {
    prompt_tokens: PROMPT_TOKENS + skipped,
    completion_tokens: tokens.length,
    total_tokens: PROMPT_TOKENS + skipped + tokens.length,
  };
  const choice = (delta: object, reason: string | null = null): object => ({
    choices: [{ index: 0, delta, finish_reason: reason }],
  });
  const chunks = [
    choice({ role: 'assistant', content: '' }),
    ...tokens.map((content) => choice({ content })),
    choice({}, tokens.length === request.max_tokens ? 'length' : 'stop'),
    ...(request.stream_options?.include_usage ? [{ choices: [], usage }] : []),
  ];
  return [...chunks.map((chunk) => `data: ${JSON.stringify({ id, created: 1, ...chunk })}\n\n`), 'data: [DONE]\n\n'];
}

/** What a client makes of a stream. */
export function readEvents(body: string): {
  text: string;
  chunks: AnyJson[];
  usage: AnyJson;
  error: AnyJson;
  isDone: boolean;
} {
  const data = [...body.matchAll(/^data: (.*)$/gm)].map(([, each]) => each as string);
  const chunks = data.filter((each) => each !== '[DONE]').map((each) => JSON.parse(each));
  return {
    text: chunks.map((chunk) => chunk.choices?.[0]?.delta?.content ?? chunk.choices?.[0]?.text ?? '').join(''),
    chunks,
    usage: chunks.findLast((chunk) => chunk.usage)?.usage,
    error: chunks.find((chunk) => chunk.error)?.error,
    isDone: data.at(-1) === '[DONE]',
  };
}

/** An OpenAI-compatible server on loopback. */
export class MockModelServer {
  readonly name: string;
  readonly requests: {
    readonly url: string;
    readonly authorization: string | undefined;
    readonly json: AnyJson;
    readonly body?: string;
    readonly headers?: AnyJson;
  }[] = [];
  models: string[] = ['smol'];
  slots: number | undefined = 3;
  tokenMs = 1;
  isHealthy = true;
  /** As after SIGSTOP: connections are accepted, and nothing is answered. */
  isFrozen = false;
  /** As Flask under gunicorn: responds with 413, and closes the connection on the unread body. */
  refusesUnread = false;
  /** What `/v1/models` says of each model besides its id. */
  details: object = { owned_by: 'llamacpp' };
  /**
   * As Ollama: `/api/embed` without an input loads the models, and `/api/ps` then has this length.
   * A request with `truncate: false` is refused if its body has more words than that.
   */
  contextLength: number | undefined;
  /** The requests with `truncate: false`, if there is a `contextLength`. They are not in `requests`. */
  readonly probes: { readonly url: string; readonly json: AnyJson }[] = [];
  isLoaded = false;
  running = 0;
  mostRunning = 0;
  /** Answers in place of the model. */
  override: ((response: ServerResponse, json: AnyJson) => unknown) | undefined;
  /** Called before `override`. */
  onRequest: (() => unknown) | undefined;
  /** Called before each event of a stream. */
  onEvent: ((index: number, response: ServerResponse) => unknown) | undefined;
  port = 0;
  readonly #http: Server = createServer(
    (request, response) => void this.#answer(request, response).catch(() => response.destroy()),
  );

  constructor(name: string) {
    this.name = name;
  }

  get url(): string {
    return `http://127.0.0.1:${this.port}`;
  }

  async start(): Promise<this> {
    await once(this.#http.listen(this.port, '127.0.0.1'), 'listening');
    this.port = (this.#http.address() as AddressInfo).port;
    return this;
  }

  /** As vLLM after SIGTERM: the port is closed, and the requests that it has stay open. */
  closePort(): void {
    this.#http.close();
  }

  kill(): void {
    this.#http.close();
    this.#http.closeAllConnections();
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
    const { url = '', headers } = request;
    const send = (status: number, body: unknown): unknown =>
      response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
    if (this.isFrozen)
      return this.requests.push(...(request.method === 'POST' ? [{ url, authorization: undefined, json: null }] : []));
    if (url === '/v1/models' || url === '/health')
      return send(this.isHealthy ? 200 : 503, { data: this.models.map((id) => ({ id, ...this.details })) });
    if (url === '/props') return send(200, { total_slots: this.slots });
    if (this.refusesUnread) return response.writeHead(413, { 'content-length': 0 }).end(() => request.socket.destroy());
    const body = await text(request);
    const json = /^(?:--|model=)/.test(body) ? null : JSON.parse(body || 'null');
    if (this.contextLength !== undefined && (url === '/api/ps' || (url === '/api/embed' && !json.input))) {
      this.isLoaded ||= url === '/api/embed';
      const models = this.isLoaded ? this.models.map((name) => ({ name, context_length: this.contextLength })) : [];
      return send(200, url === '/api/ps' ? { models } : { model: json.model, embeddings: [] });
    }
    if (this.contextLength !== undefined && json?.truncate === false) {
      this.probes.push({ url, json });
      if (body.split(' ').length <= this.contextLength) return send(200, { done: true });
      return send(400, { error: 'the input length exceeds the context length' });
    }
    this.requests.push({ url, authorization: request.headersDistinct.authorization?.join(), json, body, headers });
    this.onRequest?.();
    if (this.override) return this.override(response, json);
    this.mostRunning = Math.max(this.mostRunning, ++this.running);
    try {
      if (!json?.stream) {
        await sleep(this.tokenMs);
        return send(200, {
          id: this.name,
          choices: [{ message: { content: TOKENS.join('') } }],
          usage: { completion_tokens: TOKENS.length },
        });
      }
      response.writeHead(200, { 'content-type': 'text/event-stream' });
      for (const [index, event] of chatEvents(json, this.name).entries()) {
        await sleep(this.tokenMs);
        await this.onEvent?.(index, response);
        if (response.destroyed || response.writableEnded) return;
        response.write(event);
      }
      return response.end();
    } finally {
      this.running--;
    }
  }
}
