import assert from 'node:assert/strict';
import { after, before, describe, it } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { RpcError } from '../../../src/base/errors/rpc-error.ts';
import { ClusterClient } from '../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../src/pool/workers/worker-registry.ts';
import { ClusterNodes, createTrust, eventually, type TestNode } from '../../support/cluster-nodes.ts';

/** Two dozen nodes with gossip over real UDP, two of them workers under load; TLS, so that they do not cost a thread each. */
describe('a worker that leaves a cluster under load', () => {
  const told = new Map<string, { readonly kind: string; readonly atMs: number }[]>();
  let nodes: ClusterNodes;
  let all: TestNode[];

  before(async () => {
    const trust = await createTrust();
    nodes = new ClusterNodes(trust);
    const server = { transport: 'tls', logger: { debug: ignore, info: ignore, warn: ignore, error: ignore } } as const;
    const options = { server, profile: 'lan' } as const;
    const first = await nodes.node('gateway', options);
    const seeds = [first.address];
    all = [first];
    for (const nodeId of ['leaver', 'stayer']) {
      const worker = await nodes.node(nodeId, { ...options, seeds, tags: { role: 'worker' } });
      worker.server.registerRaw('W.who', async () => {
        await pause(1);
        return Buffer.from(nodeId);
      });
      all.push(worker);
    }
    while (all.length < NODES) {
      const batch = Array.from({ length: Math.min(BATCH, NODES - all.length) }, (_, i) => `n${all.length + i}`);
      all.push(...(await Promise.all(batch.map((nodeId) => nodes.node(nodeId, { ...options, seeds })))));
    }
    await eventually('one view', () => all.every(({ cluster }) => cluster.stats().alive === NODES), 60_000);
    for (const { cluster } of all) {
      const events: { kind: string; atMs: number }[] = [];
      told.set(cluster.localNodeId(), events);
      cluster.subscribe((event) => {
        events.push({
          kind: 'node' in event ? `${event.kind} ${event.node.nodeId}` : event.kind,
          atMs: performance.now(),
        });
      });
    }
  });
  after(() => nodes.close());

  it('loses none of thousands of calls, and all others are told that it left and of no failure', async (context) => {
    const [gateway, leaver] = all as [TestNode, TestNode];
    const client = new ClusterClient(new WorkerRegistry(gateway.cluster, 'roundRobin'));
    const answers = new Map<string, number>();
    const errors: string[] = [];
    let begun = 0;
    let leaving: Promise<void> | undefined;
    let leftAtMs = 0;
    const caller = async (): Promise<void> => {
      while (begun++ < CALLS) {
        if (begun === CALLS / 2) {
          leftAtMs = performance.now();
          leaving = leaver.server.close();
        }
        try {
          const who = String(await client.callWorker('W.who', Buffer.alloc(0)));
          answers.set(who, (answers.get(who) ?? 0) + 1);
        } catch (error) {
          errors.push(RpcError.from(error).message);
        }
      }
    };
    await Promise.all(Array.from({ length: CALLERS }, caller));
    await leaving;
    assert.deepEqual(errors, []);
    const [byLeaver = 0, byStayer = 0] = [answers.get('leaver'), answers.get('stayer')];
    assert.equal(byLeaver + byStayer, CALLS);
    assert.ok(byLeaver > CALLS / 5 && byLeaver < CALLS / 2 + CALLERS, `${byLeaver} calls were the leaver's`);

    const others = all.filter((node) => node !== leaver);
    // On a busy machine a node may be slow enough to be suspected for a moment, or to notice it by itself, which is not the question here.
    const events = (): { kind: string; atMs: number }[][] =>
      others.map(({ cluster }) =>
        (told.get(cluster.localNodeId()) ?? []).filter(
          ({ kind }) => !/^(node(Suspect|Recovered) |localHealth$)/.test(kind),
        ),
      );
    await eventually('the leave', () => events().every((list) => list.length > 0));
    for (const list of events())
      assert.deepEqual(
        list.map(({ kind }) => kind),
        ['nodeLeft leaver'],
      );
    const times = events()
      .map(([first]) => (first?.atMs ?? 0) - leftAtMs)
      .sort((a, b) => a - b);
    context.diagnostic(
      `told within ${Math.round(times[times.length >> 1] ?? 0)} ms (median), ${Math.round(times.at(-1) ?? 0)} ms (last)`,
    );
    context.diagnostic(`${byLeaver} calls by the node that left, ${byStayer} by the other`);
    await client.close();
  });
});

function ignore(): void {
  // Many nodes in one process are slow to answer each other now and then.
}

const NODES = 24;
const BATCH = 8;
const CALLS = 4_000;
const CALLERS = 64;
