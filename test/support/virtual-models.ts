import { createRelayRefusal } from '../../src/base/errors/rpc-error.ts';
import { badGateway } from '../../src/gateways/models/relay/openai-error.ts';
import { relayService } from '../../src/gateways/models/relay/relay-method.ts';
import { poolFetch } from '../../src/models.ts';
import { Mesh } from './mesh.ts';
import { chatEvents, readEvents } from './mock-model-server.ts';

const JSON_HEADERS = [['content-type', 'application/json']];
const EVENT_HEADERS = [['content-type', 'text/event-stream']];

// A behavior takes the id of its worker, and yields the parts of a response, as a sidecar does.

export const failing = (status) =>
  async function* () {
    yield { head: { status, headers: JSON_HEADERS }, bytes: Buffer.from('{"error":{"message":"out of memory"}}') };
  };

export async function* hanging() {
  yield await new Promise(() => {});
}

/** The model server's port is closed, as during a restart. */
export function unreachable() {
  throw createRelayRefusal('The model server cannot be reached (ECONNREFUSED)', { retryAfterMs: 1_000 });
}

export const eventsThenBreak = (text) =>
  async function* () {
    yield { head: { status: 200, headers: EVENT_HEADERS }, bytes: Buffer.from(text) };
    throw badGateway('broke off (ECONNRESET)');
  };

/** The routing of the LLM gateway on virtual time, with workers that stand in for sidecars. */
export class VirtualModels {
  /** The worker of each request that has arrived. */
  runs = [];
  /** How a worker responds, by its id. Other workers respond with their id after 50 ms. */
  behaviors = new Map();
  #mesh = new Mesh();
  #nextBehaviors = [];
  #fetch;
  #chatCount = 0;

  static async start(mainServers, { fallbacks = [], tags = {}, ...options } = {}) {
    const models = new VirtualModels();
    models.#fetch = poolFetch(await models.#mesh.node('seed'), options);
    for (const nodeId of mainServers) await models.#addWorker(nodeId, tags);
    for (const nodeId of fallbacks) await models.#addWorker(nodeId, { ...tags, modelServerFallback: '' });
    return models;
  }

  get network() {
    return this.#mesh.network;
  }

  get ejected() {
    return this.#mesh.nodes.seed.workers.stats().ejectedWorkers;
  }

  /** How many further attempts the gateway has made, by reason. */
  get furtherAttempts() {
    return this.#mesh.nodes.seed.server.runtime.meter.furtherAttempts.get('ModelServer');
  }

  /** Queues a behavior for one request, at whichever worker that request arrives. */
  onNextRequest(behavior) {
    this.#nextBehaviors.push(behavior);
  }

  /** Opens the connections to all main servers. */
  async warmUp() {
    await this.#mesh.all(20, () => this.#fetch(...this.#newChat()));
    this.runs.length = 0;
  }

  /** Returns the status and the id of the worker that has served the chat. */
  async chat() {
    const [status, text] = await this.send(...this.#newChat());
    return [status, JSON.parse(text).id];
  }

  /** Returns what a client makes of a streamed chat. */
  async streamChat({ readAfterMs = 0 } = {}) {
    const response = await this.network.run(this.#fetch(...this.#newChat({ stream: true })));
    await this.network.advance(readAfterMs);
    return readEvents(await this.network.run(response.text(), 600_000));
  }

  /** Reports what a sidecar reports when its server accepts no more connections. */
  closePort(nodeId) {
    const { server, cluster } = this.#mesh.nodes[nodeId];
    server.health.set('ModelServer', 'NOT_SERVING');
    cluster.setTag('modelServerGone', '');
  }

  /** A behavior that streams a whole chat, with a pause before each event. */
  streaming(pauseMs, events = chatEvents({}, 'id')) {
    const { clock } = this.network;
    return async function* () {
      for (const [index, event] of events.entries()) {
        await new Promise((done) => clock.schedule(pauseMs, done));
        yield { head: index === 0 ? { status: 200, headers: EVENT_HEADERS } : undefined, bytes: Buffer.from(event) };
      }
    };
  }

  /** Returns the status, the body and the headers of the response. */
  send(path, init) {
    const read = async (response) => [response.status, await response.text(), response.headers];
    return this.network.run(this.#fetch(path, init).then(read), 600_000);
  }

  #newChat(more = {}) {
    const messages = [{ role: 'user', content: `${++this.#chatCount * 7_919} is my number` }];
    return ['/v1/chat/completions', { method: 'POST', body: JSON.stringify({ model: 'smol', messages, ...more }) }];
  }

  #addWorker(nodeId, tags) {
    const service = relayService(({ target }) => {
      if (target === '/v1/models') return this.#respond({ data: [{ id: 'smol' }] });
      const behavior = this.#nextBehaviors.shift() ?? this.behaviors.get(nodeId);
      const parts = behavior ? behavior(nodeId) : this.#respond({ id: nodeId, choices: [] }, target);
      this.runs.push(nodeId);
      return parts;
    });
    return this.#mesh.node(nodeId, { services: [service], tags: { role: 'worker', 'model:smol': '', ...tags } });
  }

  async *#respond(json, target) {
    await new Promise((done) => this.network.clock.schedule(50, done));
    const headers = target === '/jobs' ? EVENT_HEADERS : JSON_HEADERS;
    yield { head: { status: 200, headers }, bytes: Buffer.from(JSON.stringify(json)) };
  }
}
