import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { Client, defineService, Server, stream } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

describe('a getter that runs while its message is encoded', () => {
  it('can make a call of its own, if it belongs to a request', async () => {
    const { network, client, names, send } = await started();
    let inner: Promise<string> | undefined;
    const name = await send(() => {
      inner ??= names.client(client).echo({ name: 'Grace' });
    });
    assert.equal(name, 'Ada');
    assert.equal(await network.run(inner), 'Grace');
  });

  it('cannot begin a call on the same connection, if it belongs to an item of a stream', async () => {
    const { network, client, sendItem: send } = await started();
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
    const { network, server, client, sendItem: send } = await started();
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
  const person = z.object({ name: z.string() });
  const names = defineService('Names', {
    echo: { input: person, output: z.string() },
    first: { input: stream(person), output: z.string() },
  });
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
  server.register(
    names.implement({ echo: ({ name }) => name, first: async (people) => (await people.next()).value.name }),
  );
  server.registerRaw('T.wait', () => new Promise(() => undefined));
  await network.run(server.listen('server:1'));
  const client = await network.run(Client.connect('server:1', { runtime: network.host('client') }));
  const adaWith = (onRead: () => void) => ({
    get name() {
      onRead();
      return 'Ada';
    },
  });
  const send = (onRead: () => void) => network.run(client.unary(names.methods.echo, adaWith(onRead)));
  const sendItem = (onRead: () => void) => network.run(client.unary(names.methods.first, [adaWith(onRead)]));
  return { network, server, client, names, send, sendItem };
}
