import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { serverSecret } from '../../../../src/transports/quic/quic-transport.ts';

describe('the secret of a QUIC server', () => {
  it('is the same only with the same key on the same host', () => {
    assert.deepEqual(serverSecret('key', 'a'), serverSecret('key', 'a'));
    assert.notDeepEqual(serverSecret('key', 'a'), serverSecret('key', 'b'));
    assert.notDeepEqual(serverSecret('key', 'a'), serverSecret('other', 'a'));
  });
});
