import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { Client, defineService, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

describe('a getter that runs while its message is encoded', () => {
  it('cannot begin a call on the same connection', async () => {
    const { network, client, send } = await started();
    let inner: Promise<void> | undefined;
    const name = await send(() => {
      inner ??= assert.rejects(client.callRaw('T.wait', Buffer.from('secret')), {
        code: 'INVALID_ARGUMENT',
        message: /by a getter/,
      });
    });
    assert.equal(name, 'Ada');
    await network.run(inner ?? assert.fail('the getter did not run'));
  });

  it('can cancel another call', async () => {
    const { network, server, client, send } = await started();
    const controller = new AbortController();
    const other = assert.rejects(client.callRaw('T.wait', Buffer.alloc(0), { signal: controller.signal }), {
      code: 'CANCELLED',
    });
    await network.advance(100);
    assert.equal(await send(() => controller.abort()), 'Ada');
    await network.run(other);
    assert.equal(server.inFlight, 0);
  });
});

async function started() {
  const network = new TestNetwork();
  const names = defineService('Names', { echo: { input: z.object({ name: z.string() }), output: z.string() } });
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
  server.register(names.implement({ echo: ({ name }) => name }));
  server.registerRaw('T.wait', () => new Promise(() => undefined));
  await network.run(server.listen('server:1'));
  const client = await network.run(Client.connect('server:1', { runtime: network.host('client') }));
  const send = (onRead: () => void): Promise<unknown> => {
    const request = {
      get name() {
        onRead();
        return 'Ada';
      },
    };
    return network.run(client.unary(names.methods.echo, request));
  };
  return { network, server, client, send };
}
