import assert from 'node:assert/strict';
import { test } from 'node:test';
import { changedError, RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { toPublicError } from '../../../../src/gateways/http/http-error.ts';
import { asTaken } from '../../../../src/rpc/client/outgoing-call.ts';

test('a refusal stays hidden from HTTP clients when an earlier attempt of its call was taken', () => {
  const refusal = new RpcError('UNAUTHENTICATED', 'TLS with 10.0.0.7:1000 failed', { notTaken: true });
  const { status, body } = toPublicError(changedError(asTaken(refusal), { attempts: [] }));
  assert.deepEqual(
    [status, body],
    [503, { code: 'UNAVAILABLE', message: 'The service is not available at the moment' }],
  );
  assert.equal(toPublicError(changedError(new RpcError('UNAUTHENTICATED', 'Log in'), { attempts: [] })).status, 401);
});
