import { RpcError } from '../../src/base/errors/rpc-error.ts';
import { Server } from '../../src/node/server.ts';
import type { Runtime } from '../../src/rpc/runtime/runtime.ts';
import { TestCluster, type TestNode } from './test-cluster.ts';

type Rule = (from: string, to: string) => boolean;
const hostOf = (address: string) => address.split(':')[0] as string;

/** Interceptors do not see the methods of the cluster. */
class CountingServer extends Server {
  onPacket: (() => unknown) | undefined;

  override registerMethod(...[registration, ...rest]: Parameters<Server['registerMethod']>): this {
    if (registration.kind !== 'unary' || registration.method.name !== 'rpcnet.cluster.gossip')
      return super.registerMethod(registration, ...rest);
    const handle: typeof registration.handle = (request, context) => {
      this.onPacket?.();
      return registration.handle(request, context);
    };
    return super.registerMethod({ ...registration, handle });
  }
}

/** Whole nodes `n0`, `n1` and so on, with a firewall between them. */
export class FirewalledCluster extends TestCluster {
  blocksUdp: Rule = () => false;
  blocksConnection: Rule = () => false;
  /** The nodes that run. */
  nodes: TestNode[] = [];
  /** The nodes that were declared failed while they ran. */
  readonly wronglyFailed: Set<string> = new Set();
  connects = 0;
  packetsOverLinks = 0;
  #started = 0;

  async grow(count: number): Promise<void> {
    for (let i = 0; i < count; i++) await this.add();
  }

  async add(): Promise<TestNode> {
    const nodeId = `n${this.#started++}`;
    const server = new CountingServer({ cert: 'cert', key: 'key', ca: 'ca', runtime: this.#behindFirewall(nodeId) });
    server.onPacket = () => this.packetsOverLinks++;
    await this.run(server.listen(`${nodeId}:1000`));
    const node = { nodeId, server, cluster: await this.run(server.enableCluster({ nodeId, seeds: ['n0:1000'] })) };
    this.nodes.push(node);
    node.cluster.subscribe((event) => {
      if (event.kind === 'nodeFailed' && this.nodes.some((each) => each.nodeId === event.node.nodeId))
        this.wronglyFailed.add(event.node.nodeId);
    });
    return node;
  }

  /** The milliseconds until all nodes know of each kind of change. Two nodes join, of which one leaves and one crashes. */
  async timeChanges(): Promise<Record<'join' | 'tags' | 'goodbye' | 'crash', number>> {
    const timed = async (
      change: () => Promise<TestNode> | TestNode,
      isKnown: (state?: string, tag?: string) => boolean,
    ) => {
      const startedAt = this.clock.now();
      const { nodeId } = await change();
      while (
        !this.nodes.every(({ cluster }) => isKnown(cluster.node(nodeId)?.state, cluster.node(nodeId)?.tags.model))
      ) {
        if (this.clock.now() - startedAt > 60_000) return Number.POSITIVE_INFINITY;
        await this.advance(5);
      }
      const ms = this.clock.now() - startedAt;
      await this.advance(3_000);
      return ms;
    };
    const withLast =
      (act: (node: TestNode) => unknown, ends = true) =>
      () => {
        const node = (ends ? this.nodes.pop() : this.nodes.at(-1)) as TestNode;
        act(node);
        return node;
      };
    await this.add();
    await this.advance(3_000);
    return {
      join: await timed(
        () => this.add(),
        (state) => state === 'alive',
      ),
      tags: await timed(
        withLast(({ cluster }) => cluster.setTag('model', 'new'), false),
        (_, tag) => tag === 'new',
      ),
      goodbye: await timed(
        withLast(({ server }) => server.close()),
        (state) => state === 'left',
      ),
      crash: await timed(
        withLast(({ nodeId }) => this.crash(nodeId)),
        (state) => state === 'failed',
      ),
    };
  }

  #behindFirewall(name: string): Runtime {
    const host = this.host(name);
    const { transport, datagrams } = host;
    const connect: typeof transport.connect = async (address, options, signal) => {
      const to = hostOf(address);
      this.connects++;
      if (this.blocksConnection(name, to))
        throw new RpcError('UNAVAILABLE', `${address} refused the connection`, { notTaken: true });
      // A real connection gives QUIC a head start before it tries TLS.
      if (this.blocksUdp(name, to) || this.blocksUdp(to, name)) await this.after(300, undefined);
      return transport.connect(address, options, signal);
    };
    const bind: typeof datagrams.bind = (address, onMessage) =>
      datagrams.bind(address, (bytes, from) => this.blocksUdp(hostOf(from), name) || onMessage(bytes, from));
    return Object.assign(host, { transport: { ...transport, connect }, datagrams: { ...datagrams, bind } });
  }
}
