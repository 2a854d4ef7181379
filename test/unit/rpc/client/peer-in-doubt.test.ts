import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { FakeRpc } from '../../../support/fake-transport.ts';

describe('a client whose server seems to have ended', () => {
  it('delivers a response that the server had sent before, and sends no new call because of it', async () => {
    const rpc = new FakeRpc();
    let respond = () => {};
    const server = rpc.server().registerRaw('Job.run', () => new Promise((resolve) => (respond = resolve)));
    await server.listen('server:1');
    const client = rpc.client({ whenDisconnected: 'fail' });
    const first = client.callRaw('Job.run', Uint8Array.of(0));
    await rpc.settle();
    const [connection] = rpc.connections;
    // Nothing reaches the server any more.
    for (const lane of connection.lanes) lane.write = () => true;
    connection.doubt();
    const second = assert.rejects(client.callRaw('Job.run', Uint8Array.of(0)), { code: 'UNAVAILABLE', notTaken: true });
    respond(Uint8Array.of(7));
    assert.deepEqual([...(await rpc.until(first))], [7]);
    await rpc.settle();
    connection.lose();
    await rpc.until(second);
  });
});
