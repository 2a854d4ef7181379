import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ClusterNode, JoinOptions } from '../../../src/cluster.ts';
import { DirectServer } from '../../../src/gateways/models/gateway/direct-server.ts';
import { ModelServer } from '../../../src/gateways/models/upstream/model-server.ts';
import { createDevelopmentCertificates } from '../../../src/index.ts';
import {
  type ExposeOptions,
  exposeServer,
  type GatewayOptions,
  type ModelGateway,
  startGateway,
} from '../../../src/models.ts';
import { type AnyJson, MockModelServer } from '../../support/mock-model-server.ts';

const { ca, node: nodeIdentity } = await createDevelopmentCertificates();

/** A gateway with these options does not count as starting, so it knows at once that a model does not exist. */
export const NO_WAIT: GatewayOptions = { workers: { waitForWorkerMs: 0 } };

export const SERVER_KINDS = ['exposed', 'direct'] as const;
type ServerKind = (typeof SERVER_KINDS)[number];

/** Gateways, workers and mock servers on loopback, which end with their test. */
export class ModelPool {
  readonly log: string[] = [];
  readonly gateways: ModelGateway[] = [];
  readonly #t: TestContext;
  readonly #kind: ServerKind;
  readonly #profile: 'local' | 'lan';

  constructor(t: TestContext, kind: ServerKind = 'exposed', profile: 'local' | 'lan' = 'local') {
    this.#profile = profile;
    this.#t = t;
    this.#kind = kind;
  }

  /** What every node needs. */
  get options(): JoinOptions {
    const note = (message: string, fields?: object) => void this.log.push(`${message} ${JSON.stringify(fields)}`);
    const seeds = this.gateways.slice(0, 1).map(({ node }) => node.server.address as string);
    const level = process.env.RPCNET_TEST_MONITORED && 'debug';
    const server = { logger: { level, debug: note, info: note, warn: note, error: note } };
    return { identity: { ...nodeIdentity, ca: ca.cert }, seeds, closeOnSignal: false, profile: this.#profile, server };
  }

  async gateway(options: GatewayOptions = {}): Promise<ModelGateway> {
    const gateway = await startGateway({ ...this.options, http: '127.0.0.1:0', ...options });
    this.gateways.push(gateway);
    this.#t.after(() => gateway.close({ graceMs: 0 }));
    return gateway;
  }

  async server(
    name: string,
    options: ExposeOptions = {},
    mock: Partial<MockModelServer> = {},
  ): Promise<MockModelServer & { node: ClusterNode }> {
    const server = await Object.assign(new MockModelServer(name), mock).start();
    this.#t.after(() => server.kill());
    if (this.#kind === 'direct') {
      const { node } = this.gateways[0] as ModelGateway;
      await new DirectServer(new ModelServer(server.url, options), node, options.capacity).start();
      return Object.assign(server, { node });
    }
    return Object.assign(server, {
      node: await this.ready(exposeServer(server.url, { ...this.options, nodeId: name, ...options })),
    });
  }

  /** Waits until all gateways send to a worker. */
  async ready(starting: Promise<ClusterNode>): Promise<ClusterNode> {
    const node = await starting;
    this.#t.after(() => node.close({ graceMs: 0 }));
    const isReady = ({ node: { cluster } }: ModelGateway) => {
      const tags = cluster.node(node.cluster.localNodeId())?.tags;
      return tags?.role !== undefined && tags.notServing === undefined;
    };
    await until(() => this.gateways.every(isReady));
    return node;
  }

  post(
    path: string,
    body: unknown,
    { gateway = 0, ...init }: RequestInit & { gateway?: number } = {},
  ): Promise<Response> {
    const text = typeof body === 'string' ? body : JSON.stringify(body);
    return fetch(new URL(path, this.gateways[gateway]?.url), { method: 'POST', body: text, ...init });
  }

  chat(request: object = {}, init: RequestInit & { gateway?: number } = {}): Promise<Response> {
    return this.post(
      '/v1/chat/completions',
      { model: 'smol', messages: [{ role: 'user', content: 'a secret prompt' }], ...request },
      init,
    );
  }
}

/** The status of a response, with the code and the message of its error. */
export async function errorOf(response: Response | Promise<Response>): Promise<string> {
  const { error } = (await (await response).json()) as AnyJson;
  return `${(await response).status} ${error.type} ${error.code}: ${error.message}`;
}

export async function until(condition: () => unknown): Promise<void> {
  for (const end = Date.now() + 90_000; !(await condition()); await sleep(10))
    if (Date.now() > end) throw new Error(`Never: ${condition}`);
}
