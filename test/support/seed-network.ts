import type { Transport } from '../../src/base/interfaces/transport.ts';
import { type ClusterNode, type JoinOptions, joinCluster } from '../../src/node/join-cluster.ts';
import { TestNetwork } from '../../src/testing.ts';

/** Whole nodes on virtual time, with addresses that lead to other addresses, as those of NAT and load balancers do. Nodes listen on port 1. */
export class SeedNetwork {
  readonly network: TestNetwork;
  readonly nodes: Map<string, ClusterNode> = new Map();
  /** For each forwarded address, where the next connection from a host leads. */
  readonly forwards: Map<string, (from: string) => string> = new Map();
  /** The address of each connection attempt, before it is forwarded. */
  readonly dialed: string[] = [];

  constructor(seed: number) {
    this.network = new TestNetwork({ seed });
  }

  /** Resolves when the node has joined or begun a cluster. The caller moves the clock. */
  async start(nodeId: string, options: JoinOptions): Promise<ClusterNode> {
    const host = this.network.host(nodeId);
    const { transport } = host;
    const connect: Transport['connect'] = (address, ...rest) => {
      this.dialed.push(address);
      return transport.connect(this.forwards.get(address)?.(nodeId) ?? address, ...rest);
    };
    const runtime = Object.assign(host, { transport: { ...transport, connect } });
    const node = await joinCluster({ nodeId, listen: `${nodeId}:1`, runtime, ...options });
    this.nodes.set(nodeId, node);
    return node;
  }

  /** Starts the nodes one after the other. */
  async startEach(nodeIds: Iterable<string>, options: JoinOptions): Promise<void> {
    for (const nodeId of nodeIds) await this.network.run(this.start(nodeId, options));
  }

  /** The distinct views of the nodes, each as the names of the nodes that are alive: `['abc']` for one cluster of three. */
  groups(): string[] {
    const views = [...this.nodes.values()].map(({ cluster }) =>
      cluster.nodes().filter(({ state }) => state === 'alive'),
    );
    const names = views.map((view) => view.map(({ nodeId }) => nodeId).sort());
    return [...new Set(names.map((view) => view.join('')))].sort();
  }

  /** Lets time pass until all nodes have the same view, or `limitMs` is over. Returns {@link groups}. */
  async merge(limitMs: number): Promise<string[]> {
    for (let ms = 0; ms < limitMs && this.groups().length > 1; ms += 1_000) await this.network.advance(1_000);
    return this.groups();
  }
}
