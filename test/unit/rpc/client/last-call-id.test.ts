import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Deferred } from '../../../../src/base/util/wait.ts';
import { Client, Server } from '../../../../src/index.ts';
import { ClientCalls } from '../../../../src/rpc/engine/client-calls.ts';
import { TestNetwork } from '../../../../src/testing.ts';

describe('a connection that has used two billion call ids', () => {
  it('leaves further calls to a new one, and ends after its oldest call', async (t) => {
    const opened = t.mock.method(ClientCalls.prototype, 'onOpen');
    const network = new TestNetwork();
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
    const done = new Deferred<Uint8Array>();
    const seen: number[] = [];
    server.registerRaw('T.job', () => done.promise);
    server.registerRaw('T.note', (bytes) => bytes.subarray(0, seen.push(bytes[0] as number)));
    await network.run(server.listen('server:1'));
    const client = await network.run(Client.connect('server:1', { runtime: network.host('client') }));
    const job = client.callRaw('T.job', Buffer.alloc(0));
    await network.advance(100);

    (opened.mock.calls[0]?.this as ClientCalls).lastId = 2 ** 31 - 3;
    await network.run(Promise.all([1, 2, 3, 4].map((number) => client.callRaw('T.note', Buffer.from([number])))));
    assert.deepEqual([seen, server.connectionCount], [[1, 2, 3, 4], 2]);

    done.resolve(Buffer.from('done'));
    assert.equal(Buffer.from(await network.run(job)).toString(), 'done');
    await network.advance(100);
    assert.equal(server.connectionCount, 1);
  });
});
