import { ViewService } from '../../src/cluster/outside/view-service.ts';
import { type ClusterNode, createPool, joinCluster, type NodeInfo } from '../../src/cluster.ts';
import type { Channel, Identity } from '../../src/index.ts';
import { answerCommands } from '../shared/answer-commands.ts';
import { echoMethods, echoService } from '../shared/echo-service.ts';
import { echoHandler } from '../shared/rpcnet-contender.ts';

/** What a process of `npm run bench -- workers` is told. `serve` returns an address, `call` calls a second, and `cpu` milliseconds. */
export type NodeCommand =
  | { readonly kind: 'serve'; readonly identity: Identity; readonly nodes: number }
  | {
      readonly kind: 'connect';
      readonly identity: Identity;
      readonly seeds: readonly string[];
      readonly isMember: boolean;
    }
  | { readonly kind: 'call'; readonly inFlight: number; readonly ms: number }
  | { readonly kind: 'cpu' };

const server = { transport: 'tls' } as const;
let channel: Channel;

answerCommands<NodeCommand>(async (command) => {
  if (command.kind === 'cpu') return (process.cpuUsage().user + process.cpuUsage().system) / 1_000;
  if (command.kind === 'call') return callsPerSecond(command.inFlight, command.ms);
  const { identity } = command;
  if (command.kind === 'connect') {
    const { seeds, isMember } = command;
    channel = (
      isMember ? await joinCluster({ identity, seeds, server }) : createPool({ identity, seeds })
    ).workers.channel();
    return undefined;
  }
  const tags = { role: 'worker', kind: 'real' };
  const node = await joinCluster({ identity, server, tags, services: [echoService(echoHandler)] });
  if (command.nodes > 1) listCopies(node, command.nodes);
  return node.server.address;
});

async function callsPerSecond(inFlight: number, ms: number): Promise<number> {
  const request = { data: new Uint8Array(64) };
  const startedAt = performance.now();
  let count = 0;
  const loop = async (): Promise<void> => {
    for (; performance.now() - startedAt < ms; count++) await channel.unary(echoMethods.echo, request);
  };
  await Promise.all(Array.from({ length: inFlight }, loop));
  return (1_000 * count) / (performance.now() - startedAt);
}

/** Has a node list itself and its copies, which have other names and 500 bytes of tags each. */
function listCopies({ server, cluster }: ClusterNode, count: number): void {
  const local = cluster.nodes()[0] as NodeInfo;
  const tags = { ...local.tags, kind: 'copy', notes: 'x'.repeat(500) };
  const copies = Array.from({ length: count - 1 }, (_, index) => ({ ...local, nodeId: `worker-${index}`, tags }));
  const nodes = [local, ...copies];
  const service = new ViewService({
    server,
    viewStatus: cluster.viewStatus,
    noViewReason: undefined,
    nodes: () => nodes,
    subscribe: (listener) => cluster.subscribe(listener),
    followLoads: (balancer) => cluster.followLoads(balancer),
    onExpulsion: (listener) => cluster.onExpulsion(listener),
    expectCaller: (context) => cluster.expectCaller(context),
  });
  server.registerMethod(service.registration);
}
