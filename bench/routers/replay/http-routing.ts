// Real router processes in a replay. This file is both their client and their servers, which respond when the replay says so.
import { EventEmitter, once } from 'node:events';
import { Agent, createServer, type IncomingMessage, request, type Server, type ServerResponse } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Contender, Setup } from '../contenders.ts';
import { COMPLETION, END_EVENTS, sendJson, sendPage, startStream } from '../mock-api.ts';
import { type Router, startRouter } from '../pool.ts';
import { findFreePort } from '../site.ts';
import { type Api, CHAT } from './apis.ts';
import type { Arrival, Routing } from './replay.ts';
import type { Turn } from './workload.ts';

interface Options extends Pick<Setup, 'capacity' | 'hasFallback' | 'profileFolder'> {
  readonly serverCount: number;
}

interface Front extends Router {
  readonly index: number;
  /** Negative while requests wait in the router. */
  freeSlots: number;
}

/** The router responded with status 404. */
export class UnknownPathError extends Error {}

// The token limit carries the id of a request, because every router passes it on.
const FIRST_LIMIT = 100_000;
const LIMIT = /"max_\w*tokens":(\d{6,})/;
const PATIENCE_MS = 60_000;
const ENQUEUE_MS = 10;
const PROBE_MS = 50;

export class HttpRouting implements Routing {
  readonly #contender: Contender;
  readonly #options: Options;
  readonly #agent = new Agent({ keepAlive: true, timeout: 2_000 });
  readonly #events = new EventEmitter();
  readonly #failure = new AbortController();
  /** By port. */
  readonly #servers = new Map<number, Server>();
  readonly #fronts: Front[] = [];
  readonly #calls = new Map<number, { api: Api; front: Front; response?: ServerResponse }>();

  constructor(contender: Contender, options: Options) {
    this.#contender = contender;
    this.#options = options;
  }

  async start(index: number): Promise<void> {
    const { serverCount, capacity, ...setup } = this.#options;
    while (this.#servers.size < serverCount) await this.#listen(this.#servers.size);
    const router = await startRouter(this.#contender, {
      ...setup,
      part: 'chat',
      servers: [...this.#servers.keys()],
      capacity,
    });
    this.#fronts.push({ ...router, index, freeSlots: serverCount * (capacity ?? Number.POSITIVE_INFINITY) });
  }

  async send(id: number, { api, toBody }: Turn, router: number): Promise<Arrival | undefined> {
    const front = this.#fronts.findLast(({ index }) => index === router) as Front;
    this.#calls.set(id, { api, front });
    const headers = { 'content-type': 'application/json' };
    const fail = (error: Error): void => this.#failure.abort(error);
    const outgoing = request({
      host: '127.0.0.1',
      port: front.port,
      path: api.path,
      method: 'POST',
      headers,
      agent: this.#agent,
    });
    outgoing.on('error', fail).on('response', (response) => {
      if (response.statusCode === 404) fail(new UnknownPathError(`it does not serve ${api.path}`));
      else if (response.statusCode !== 200) fail(new Error(`Request ${id} got status ${response.statusCode}`));
      response.on('error', fail);
      response.on('data', () => this.#events.emit(`token of response ${id}`));
      response.on('end', () => this.#events.emit(`end of response ${id}`));
    });
    outgoing.end(JSON.stringify({ model: 'mock', stream: true, [api.limit]: FIRST_LIMIT + id, ...toBody() }));
    return front.freeSlots-- > 0 ? this.#waitFor('request') : sleep(ENQUEUE_MS, undefined);
  }

  async sendFirstToken(id: number): Promise<void> {
    const call = this.#calls.get(id);
    call?.response?.write(call.api.tokenEvent);
    await this.#waitFor(`token of response ${id}`);
  }

  async end(id: number): Promise<Arrival | undefined> {
    const call = this.#calls.get(id);
    this.#calls.delete(id);
    call?.response?.end(call.api.endEvents);
    const next = call && call.front.freeSlots++ < 0 ? this.#waitFor('request') : undefined;
    const [arrival] = await Promise.all([next, this.#waitFor(`end of response ${id}`)]);
    return arrival;
  }

  async close(): Promise<void> {
    this.#agent.destroy();
    await Promise.all(this.#fronts.map(({ site }) => site.close()));
    for (const server of this.#servers.values()) server.close().closeAllConnections();
  }

  async #waitFor(event: string): Promise<Arrival | undefined> {
    const { signal } = this.#failure;
    const timer = setTimeout(
      () => this.#failure.abort(new Error(`The router passed on no ${event} in ${PATIENCE_MS} ms`)),
      PATIENCE_MS,
    );
    try {
      return (await once(this.#events, event, { signal }))[0];
    } catch {
      throw signal.reason;
    } finally {
      clearTimeout(timer);
    }
  }

  async #listen(index: number): Promise<void> {
    const stats = { requests: 0 };
    const server = createServer({ keepAliveTimeout: 600_000 }, (incoming, response) => {
      if (incoming.method !== 'POST') return sendPage(incoming, response, stats);
      stats.requests++;
      this.#receive(index, incoming, response).catch((error) => this.#failure.abort(error));
    });
    const port = await findFreePort();
    this.#servers.set(port, server);
    await once(server.listen(port, '127.0.0.1'), 'listening');
  }

  async #receive(server: number, incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = (await buffer(incoming)).toString('latin1');
    const id = Number(LIMIT.exec(body)?.[1]) - FIRST_LIMIT;
    const call = this.#calls.get(id);
    if (!call) return answerProbe(body, response);
    call.response = startStream(response);
    this.#events.emit('request', { id, server });
  }
}

/** Answers the requests of `startRouter`, slowly enough that they overlap and reach every server. */
async function answerProbe(body: string, response: ServerResponse): Promise<void> {
  await sleep(PROBE_MS);
  if (body.includes('"stream":true')) startStream(response).end(CHAT.tokenEvent + END_EVENTS);
  else sendJson(response, COMPLETION);
}
