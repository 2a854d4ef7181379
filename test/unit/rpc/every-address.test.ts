import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { Transport } from '../../../src/base/interfaces/transport.ts';
import { Server } from '../../../src/node/server.ts';
import { bindError } from '../../../src/transports/checked-options.ts';

/** A server on a system where every IPv6 address fails with `code`. */
function serverWhere(code: string): Server {
  const transport: Transport = {
    name: 'fake',
    connect: () => Promise.reject(new Error('not used')),
    listen: async ({ address }) => {
      if (address.startsWith('['))
        throw bindError(Object.assign(new Error(code), { code }), { address, protocol: 'TCP' });
      return { address, close: async () => undefined };
    },
  };
  return new Server({ cert: 'cert', key: 'key', transport });
}

describe('a server that is to listen on [::]', () => {
  it('listens on 0.0.0.0 where IPv6 is turned off', async () => {
    assert.equal(await serverWhere('EAFNOSUPPORT').listen('[::]:4001'), '0.0.0.0:4001');
  });

  it('does not do so for another error, or in place of another address', async () => {
    await assert.rejects(serverWhere('EADDRINUSE').listen('[::]:4001'), { code: 'ALREADY_EXISTS' });
    await assert.rejects(serverWhere('EAFNOSUPPORT').listen('[::1]:4001'), { code: 'INVALID_ARGUMENT' });
  });
});
