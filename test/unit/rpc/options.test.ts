import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { FakeRpc } from '../../support/fake-transport.ts';

const EMPTY = Buffer.alloc(0);

describe('a misspelled option', () => {
  const wrong = { timeout: 5_000 } as object;
  const refusal = { code: 'INVALID_ARGUMENT', message: /Unknown option `(tuning\.)?timeout`. Known options: / };

  it('is refused by a client, a server and their tuning', () => {
    const rpc = new FakeRpc();
    for (const options of [wrong, { tuning: wrong }]) {
      assert.throws(() => rpc.client(options), refusal);
      assert.throws(() => rpc.server(options), refusal);
    }
  });

  it('is refused by a call of any kind', async () => {
    const rpc = new FakeRpc();
    await rpc.server().listen('server:1');
    const client = rpc.client();
    await rpc.until(client.connect());
    await assert.rejects(client.callRaw('T.echo', EMPTY, wrong), refusal);
    await assert.rejects(client.unary(rawMethod('T.sum', 'clientStreaming'), [], wrong), refusal);
    await assert.rejects(client.stream(rawMethod('T.feed', 'serverStreaming'), EMPTY, wrong).next(), refusal);
  });

  it('is refused when a server closes or changes its certificate', async () => {
    const server = new FakeRpc().server();
    await server.listen('server:1');
    await assert.rejects(server.updateCertificate({ cert: 'cert', key: 'key', ...wrong }), refusal);
    assert.throws(() => server.close(wrong), refusal);
    assert.equal(server.address, 'server:1');
  });
});
