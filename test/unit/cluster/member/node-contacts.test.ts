import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { NodeContacts } from '../../../../src/cluster/member/node-parts.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { NodeInfo } from '../../../../src/gossip/swim/node-info.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('what calls tell of other nodes', () => {
  it('counts a response only for the node instance that sent it', () => {
    const { contacts, told } = create(7);
    contacts.recordContact('n', 6);
    assert.deepEqual(told, []);
    contacts.recordContact('n', 7);
    assert.deepEqual(told, ['contact n']);
  });

  it('counts a response of nobody in particular, and none of a node that is not known', () => {
    const { contacts, told } = create(7);
    contacts.recordContact('n', undefined);
    contacts.recordContact('other', undefined);
    assert.deepEqual(told, ['contact n']);
  });

  it('passes a few of very many on, and each first one of a new node instance', () => {
    const { contacts, told, clock, setEpoch } = create(7);
    for (let i = 0; i < 1_000; i++) {
      contacts.recordContact('n', 7);
      clock.advance(1);
    }
    assert.equal(told.length, 5);
    setEpoch(8);
    contacts.recordContact('n', 8);
    assert.equal(told.length, 6);
  });

  it('holds a node for connected until the last connection to it is closed', () => {
    const { contacts, told } = create(7);
    for (const isOpen of [true, true, false]) contacts.recordConnection('n', isOpen);
    assert.deepEqual(told, ['connected n']);
    contacts.recordConnection('n', false);
    contacts.recordConnection('n', false);
    contacts.recordConnection('n', true);
    assert.deepEqual(told, ['connected n', 'disconnected n', 'connected n']);
  });
});

describe('two cluster clients of one process', () => {
  it('have a worker watched until both have closed their connections', async () => {
    const { network, director, worker } = await started();
    const clients = [1, 2].map(() => new ClusterClient(new WorkerRegistry(director.cluster)));
    for (const client of clients) await network.run(client.callWorker('W.who', EMPTY, 'label=w0', { affinity: 'one' }));
    await network.advance(2_000);
    const isWatched = (): boolean => director.cluster.phi(worker.nodeId) !== undefined;
    assert.equal(isWatched(), true);
    await clients[0]?.close();
    await network.advance(3_000);
    assert.equal(isWatched(), true);
    await clients[1]?.close();
    await network.advance(3_000);
    assert.equal(isWatched(), false);
  });
});

describe('a stream whose items come in', () => {
  for (const kind of ['serverStreaming', 'bidirectional'] as const) {
    it(`shows that its worker is alive (${kind})`, async () => {
      const { network, director, worker } = await started();
      const method = rawMethod('W.ticks', kind);
      async function* ticks(): AsyncGenerator<Uint8Array> {
        for (;;) yield await network.after(100, EMPTY);
      }
      worker.server.registerMethod({ kind, method, handle: ticks } as Parameters<
        typeof worker.server.registerMethod
      >[0]);
      const caller = new ClusterClient(new WorkerRegistry(director.cluster)).channel('label=w0');
      const stream = kind === 'serverStreaming' ? caller.stream(method, EMPTY) : caller.stream(method, []);
      const silentMs: number[] = [];
      for (let i = 0; i < 30; i++) {
        await network.run(stream.next());
        silentMs.push(network.clock.now() - (director.cluster.node(worker.nodeId)?.lastContactMs ?? 0));
      }
      assert.ok(Math.max(...silentMs) <= 300, silentMs.join());
      await network.run(Promise.resolve(stream.return?.()));
    });
  }
});

const EMPTY = Buffer.alloc(0);

/** The contacts of a node that knows one other, `n`, in its life `epoch`, and what they told the engine. */
function create(epoch: number): {
  contacts: NodeContacts;
  told: string[];
  clock: FakeClock;
  setEpoch(epoch: number): void;
} {
  const told: string[] = [];
  const clock = new FakeClock();
  let present = epoch;
  const swim = {
    node: (nodeId: string) => (nodeId === 'n' ? ({ nodeId, epoch: present } as NodeInfo) : undefined),
    noteContact: (nodeId: string) => void told.push(`contact ${nodeId}`),
    setConnected: (nodeId: string, isConnected: boolean) =>
      void told.push(`${isConnected ? 'connected' : 'disconnected'} ${nodeId}`),
  };
  const setEpoch = (next: number): void => {
    present = next;
  };
  return { contacts: new NodeContacts(swim, clock), told, clock, setEpoch };
}

/** So many nodes that the director does not watch all of them, and one that it does not watch. */
async function started(): Promise<{ network: TestCluster; director: TestNode; worker: TestNode }> {
  const network = new TestCluster();
  const director = await network.node('director', { tuning: { probeIntervalMs: 60_000 } });
  const workers: TestNode[] = [];
  const tuning = { probeIntervalMs: 60_000 };
  for (let i = 0; i < 9; i++) workers.push(await network.node(`n${i}`, { seeds: ['director:1000'], tuning }));
  await network.advance(2_500);
  const worker = workers.find(({ nodeId }) => director.cluster.phi(nodeId) === undefined);
  assert.ok(worker);
  worker.server.registerRaw('W.who', () => EMPTY);
  worker.cluster.updateTags({ role: 'worker', label: 'w0' });
  await network.advance(1_000);
  return { network, director, worker };
}
