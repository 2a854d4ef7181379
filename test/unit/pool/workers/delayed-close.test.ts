import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('a worker that closes', () => {
  it('logs the onClose task that hangs, and no other', async () => {
    const network = new TestCluster();
    const { server } = await network.worker('w0', []);
    const flushLogs = () => network.after(100, undefined);
    const stopConsumer = () => new Promise<void>(() => undefined);
    server.onClose(flushLogs);
    server.onClose(stopConsumer);
    await network.run(server.close({ graceMs: 1_000 }));
    const warnings = network.logs.filter((line) => line.includes('an onClose task did not end'));
    assert.equal(warnings.length, 1);
    assert.match(String(warnings[0]), /stopConsumer/u);
  });

  it('tells a first call that it was not taken, although packets are lost for a while', async () => {
    const network = new TestCluster();
    const { server } = await network.worker('w0', []);
    const client = await network.run(
      Client.connect('w0:1000', { runtime: network.host('client'), whenDisconnected: 'fail' }),
    );
    await network.advance(100);
    network.partition(['w0'], ['client']);
    network.clock.schedule(600, () => network.heal());
    const closed = server.close();
    await assert.rejects(network.run(client.unary(rawMethod('W.who', 'unary'), Buffer.alloc(0))), {
      code: 'UNAVAILABLE',
      notTaken: true,
    });
    await network.run(closed);
  });
});
