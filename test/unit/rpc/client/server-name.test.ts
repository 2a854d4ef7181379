import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { defaultServerName } from '../../../../src/rpc/client/server-name.ts';

describe('the default server name', () => {
  for (const host of ['127.0.0.1', '127.3.2.1', '::1', '::ffff:127.0.0.1', '0.0.0.0', '::'])
    it(`is localhost for ${host}`, () => assert.equal(defaultServerName(host), 'localhost'));

  for (const host of ['10.0.0.1', 'fd00::1', 'pay.example', '127.0.0.1.example'])
    it(`is the host for ${host}`, () => assert.equal(defaultServerName(host), host));

  it('has no IPv6 zone', () => assert.equal(defaultServerName('fe80::1%2'), 'fe80::1'));
});
