import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { guardedTransport } from '../../../../src/rpc/client/connection-pool.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('a connection to a server', () => {
  it('whose certificate is refused is not made, so that it gets no key', async () => {
    const network = new TestCluster();
    for (const nodeId of ['good', 'bad']) {
      const { server } = await network.node(nodeId);
      server.registerRaw('T.take', () => Buffer.from('taken'));
    }
    const runtime = network.host('me');
    const transport = guardedTransport(runtime.transport, ({ certificate }) => {
      if (certificate?.commonName === 'bad') throw new RpcError('PERMISSION_DENIED', 'not this one');
    });
    const take = async (address: string): Promise<string> => {
      const client = new Client(address, { transport, runtime, whenDisconnected: 'fail' });
      const taken = client.callRaw('T.take', Buffer.from('the key'), { timeoutMs: 5_000 });
      return String(await network.run(taken.finally(() => client.close())));
    };
    assert.equal(await take('good:1000'), 'taken');
    await assert.rejects(take('bad:1000'), /not this one/);
  });
});
