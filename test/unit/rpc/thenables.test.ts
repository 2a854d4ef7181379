import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Client, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

describe('one of many first calls of a connection, of which most have to wait', () => {
  it('fails alone when its handler returns a query builder whose `then` throws', async () => {
    const builder = new Proxy({}, { has: () => true, get: () => () => assert.fail('Invalid time value') });
    const codes = await outcomes(() => builder);
    assert.deepEqual(
      codes,
      Array.from(codes, (_, index) => (index === BAD ? 'INTERNAL' : 'OK')),
    );
  });

  it('does not end the process when its handler throws what cannot even be looked at', async () => {
    const { proxy, revoke } = Proxy.revocable({}, {});
    revoke();
    const codes = await outcomes(() => {
      throw proxy;
    });
    assert.equal(codes[BAD], 'INTERNAL');
  });
});

const BAD = 90;

async function outcomes(handleBad: () => unknown): Promise<string[]> {
  const network = new TestNetwork();
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
  server.registerRaw('T.query', (request) =>
    request[0] === BAD ? (handleBad() as Uint8Array) : Promise.resolve(request),
  );
  await network.run(server.listen('server:1'));
  const client = new Client('server:1', { runtime: network.host('client') });
  const calls = Array.from({ length: 100 }, (_, index) =>
    client.callRaw('T.query', Buffer.of(index)).then(
      () => 'OK',
      ({ code }) => code,
    ),
  );
  return network.run(Promise.all(calls));
}
