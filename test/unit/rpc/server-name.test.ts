import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../src/base/errors/rpc-error.ts';
import { defaultServerName, dialAsNode } from '../../../src/rpc/client/server-name.ts';

describe('the default server name', () => {
  for (const host of ['127.0.0.1', '127.3.2.1', '::1', '::ffff:127.0.0.1', '0.0.0.0', '::'])
    it(`is localhost for ${host}`, () => assert.equal(defaultServerName(host), 'localhost'));

  for (const host of ['10.0.0.1', 'fd00::1', 'pay.example', '127.0.0.1.example'])
    it(`is the host for ${host}`, () => assert.equal(defaultServerName(host), host));

  it('has no IPv6 zone', () => assert.equal(defaultServerName('fe80::1%2'), 'fe80::1'));
});

describe('the second handshake with a node', () => {
  const refusal = new RpcError('UNAUTHENTICATED', 'another name');
  const outage = new RpcError('UNAVAILABLE', 'no response');

  it('accepts the certificate of a role', async () => {
    const connection = { peer: { certificate: { subjectNames: ['URI:rpcnet:role:worker'] } } };
    assert.equal(await dialAsNode(async () => connection, refusal), connection);
  });

  it('does not happen if the server was unreachable', async () => {
    await assert.rejects(dialAsNode(assert.fail, outage), outage);
  });

  it('reports an outage as such, so that the client tries again', async () => {
    await assert.rejects(
      dialAsNode(() => Promise.reject(outage), refusal),
      outage,
    );
  });
});
