import { joinMethod } from '../../src/cluster/links/internal-calls.ts';
import { NOTHING_TO_SHARE } from '../../src/cluster/security/keys-and-expulsions.ts';
import { NODE_ID_KEY, TARGET_EPOCHS_KEY } from '../../src/cluster/security/peer-guard.ts';
import type { ClusterOptions } from '../../src/cluster/settings/options.ts';
import type { MemberRecord } from '../../src/gossip/swim/exchange.ts';
import type { CallOptions } from '../../src/rpc/calls/channel.ts';
import { Client } from '../../src/rpc/client/client.ts';
import { TestCluster, type TestNode } from './test-cluster.ts';

/** A cluster of nodes `n0`, `n1` and so on that know each other; all but the first join through it. */
export async function startNodes(
  size: number,
  options: ClusterOptions = {},
): Promise<{ network: TestCluster; nodes: TestNode[] }> {
  const network = new TestCluster();
  const nodes: TestNode[] = [];
  for (let i = 0; i < size; i++)
    nodes.push(await network.node(`n${i}`, { ...(i > 0 && { seeds: ['n0:1000'] }), ...options }));
  await network.advance(1_500);
  return { network, nodes };
}

/** A client that has a certificate of a node but is not a node. */
export function strangerAs(network: TestCluster, commonName: string, address: string): Client {
  const runtime = network.host('stranger', { commonName });
  return new Client(address, { runtime });
}

/** What a stranger says of itself under this name. */
export function strangerRecord(nodeId: string): MemberRecord {
  return {
    nodeId,
    epoch: 1,
    incarnation: 0,
    state: 'alive',
    address: 'stranger:1',
    gossipAddress: 'stranger:2',
    tags: {},
  };
}

/** The options of an internal call by the node of this name. */
export function callerNamed(nodeId: string): CallOptions {
  return { metadata: { [NODE_ID_KEY]: nodeId } };
}

/** Like {@link callerNamed}, by a node that knows the callee and so may bring the keys of another cluster. */
export function callerKnowing(nodeId: string, { cluster, nodeId: callee }: TestNode): CallOptions {
  return { metadata: { [NODE_ID_KEY]: nodeId, [TARGET_EPOCHS_KEY]: String(cluster.node(callee)?.epoch) } };
}

/** The names of the nodes that a node holds alive. */
export function aliveAt(node: TestNode): string[] {
  const alive = node.cluster.nodes().filter(({ state }) => state === 'alive');
  return alive.map(({ nodeId }) => nodeId).sort();
}

/** The ids of the valid gossip keys, the one that seals first. */
export function keyIdsAt(node: TestNode): readonly number[] {
  return node.cluster.security.status().keyIds;
}

export function at(nodes: readonly TestNode[], index: number): TestNode {
  return nodes[index] as TestNode;
}

/** Tries to join through the seed with a given certificate and node id, and returns the outcome. */
export async function joinAs(
  network: TestCluster,
  who: { readonly commonName: string; readonly nodeId: string },
  seed: string,
): Promise<unknown> {
  const client = strangerAs(network, who.commonName, seed);
  const message = { clusterName: 'default', minVersion: 1, maxVersion: 1, self: strangerRecord(who.nodeId) };
  return client
    .unary(joinMethod, { message, security: NOTHING_TO_SHARE }, callerNamed(who.nodeId))
    .finally(() => client.close());
}
