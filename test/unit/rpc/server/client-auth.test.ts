import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { Transport } from '../../../../src/base/interfaces/transport.ts';
import { Server } from '../../../../src/node/server.ts';
import type { ServerOptions } from '../../../../src/rpc/server/server-options.ts';
import { TestNetwork } from '../../../../src/testing.ts';

const transport: Transport = {
  name: 'fake',
  connect: () => Promise.reject(new Error('not used')),
  listen: async ({ address }) => ({ address, close: async () => undefined }),
};

function serverWith(options: Partial<ServerOptions>): Server {
  return new Server({ cert: 'cert', key: 'key', transport, ...options });
}

describe('a server with a ca but no clientAuth', () => {
  for (const address of ['0.0.0.0:1', '[::]:1', '10.0.0.1:1', '[fd00::1]:1', 'api.example:1', '127.0.0.1.example:1'])
    it(`does not listen on ${address}, and says what to set`, async () => {
      await assert.rejects(serverWith({ ca: 'ca' }).listen(address), {
        code: 'INVALID_ARGUMENT',
        message: /Set clientAuth: 'require' .* or 'request'/,
      });
    });

  for (const address of ['127.0.0.1:1', '127.3.2.1:1', '[::1]:1', '[::ffff:127.0.0.1]:1', 'localhost:1'])
    it(`listens on ${address}`, async () => {
      assert.equal(await serverWith({ ca: 'ca' }).listen(address), address);
    });

  it('listens on any address of the test network', async () => {
    const network = new TestNetwork();
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('api') });
    assert.equal(await network.run(server.listen('api:1')), 'api:1');
  });
});

describe('a server that is to listen on every address', () => {
  for (const clientAuth of ['require', 'request', 'none'] as const)
    it(`does so with a ca and clientAuth '${clientAuth}'`, async () => {
      assert.equal(await serverWith({ ca: 'ca', clientAuth }).listen('0.0.0.0:1'), '0.0.0.0:1');
    });

  it('does so without a ca', async () => {
    assert.equal(await serverWith({}).listen('0.0.0.0:1'), '0.0.0.0:1');
  });
});
