import type { ClusterMembership } from '../../src/cluster/cluster-membership.ts';
import type { ClusterOptions } from '../../src/cluster/settings/options.ts';
import { Server } from '../../src/node/server.ts';
import type { ServerOptions } from '../../src/rpc/server/server-options.ts';
import { TestNetwork } from '../../src/testing.ts';

export interface TestNode {
  readonly nodeId: string;
  readonly server: Server;
  readonly cluster: ClusterMembership;
}

/** A test network with ways to start nodes, each on a host of its own name. */
export class TestCluster extends TestNetwork {
  async node(
    nodeId: string,
    options: ClusterOptions = {},
    serverOptions: Partial<ServerOptions> = {},
  ): Promise<TestNode> {
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: this.host(nodeId), ...serverOptions });
    await this.run(server.listen(`${nodeId}:1000`));
    const cluster = await this.run(server.enableCluster({ nodeId, ...options }));
    return { nodeId, server, cluster };
  }

  /** A worker that answers `W.who` with its name, and `W.slow` too, but only after the milliseconds that the request names. */
  async worker(
    nodeId: string,
    seeds: readonly string[],
    serverOptions: Partial<ServerOptions> = {},
  ): Promise<TestNode> {
    const node = await this.node(nodeId, { seeds, tags: { role: 'worker', label: nodeId } }, serverOptions);
    node.server.registerRaw('W.who', () => Buffer.from(nodeId));
    node.server.registerRaw('W.slow', (request) => this.after(Number(String(request)), Buffer.from(nodeId)));
    return node;
  }

  /** Starts nodes `a` and `b`, stops `b` without leaving, and waits until `a` knows it. Returns `a`. */
  async besideStopped(): Promise<TestNode> {
    const a = await this.node('a');
    const b = await this.node('b', { seeds: ['a:1000'] });
    await this.advance(500);
    await this.run(b.cluster.close());
    await this.advance(10_000);
    return a;
  }

  /** Resolves with `value` after `ms` on the network's clock. */
  after<T>(ms: number, value: T): Promise<T> {
    return new Promise((resolve) => this.clock.schedule(ms, () => resolve(value)));
  }
}
