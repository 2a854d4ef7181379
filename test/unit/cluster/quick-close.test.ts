import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Client } from '../../../src/rpc/client/client.ts';
import { TestCluster } from '../../support/test-cluster.ts';

/** The virtual milliseconds that `closing` takes. */
async function timeOf(network: TestCluster, closing: Promise<unknown>): Promise<number> {
  const start = network.clock.now();
  await network.run(closing);
  return network.clock.now() - start;
}

describe('a node that closes with no call in flight', () => {
  it('does not wait for the connection of a node that has vanished', async () => {
    const network = new TestCluster();
    const { server } = await network.node('gateway');
    await network.worker('worker', ['gateway:1000']);
    network.partition(['worker'], ['gateway']);
    assert.equal(server.connectionCount, 1);
    assert.ok((await timeOf(network, server.close())) < 1_500);
  });

  it('does not stay for its leave message when all others leave too', async () => {
    const network = new TestCluster();
    const nodes = [await network.node('a'), await network.node('b', { seeds: ['a:1000'] })];
    await network.advance(2_000);
    assert.ok((await timeOf(network, Promise.all(nodes.map(({ server }) => server.close())))) < 500);
  });

  it('waits for a client whose response is still on its way', async () => {
    const network = new TestCluster();
    const { server } = await network.worker('worker', []);
    const answer = new Client('worker:1000', { runtime: network.host('client') }).callRaw('W.slow', Buffer.from('200'));
    await network.advance(100);
    network.partition(['client'], ['worker']);
    await network.advance(200);
    assert.equal(server.inFlight, 0);
    const closing = server.close();
    await network.advance(5_000);
    assert.equal(server.connectionCount, 1);
    network.heal();
    assert.equal(Buffer.from(await network.run(answer)).toString(), 'worker');
    await network.run(closing);
  });
});
