import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { explain } from '../../../../src/base/errors/explain.ts';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/rpc/wire/method.ts';
import { startPair } from '../../../support/test-pair.ts';

describe('an error in a log', () => {
  it('has its causes, their codes and the errors that they gather, but no other properties', () => {
    const refused = Object.assign(new Error('no route'), { code: 'ECONNREFUSED', config: { authorization: 'secret' } });
    const text = explain(new TypeError('fetch failed', { cause: new AggregateError([refused, 'second']) }));
    assert.match(
      text,
      /^TypeError: fetch failed\n.*cause: AggregateError.*errors\[0\]: Error: no route.*code: ECONNREFUSED.*errors\[1\]: second$/s,
    );
    assert.doesNotMatch(text, /secret/);
  });

  it('has the fields of a plain object', () => {
    assert.equal(
      explain({ status: 402, error: { message: 'no quota' } }),
      '{ status: 402, error: { message: no quota } }',
    );
  });

  it('ends at a cycle, and at a getter that throws', () => {
    const error = new Error('loop');
    error.cause = error;
    assert.match(explain(error), /cause: …$/);
    assert.match(
      explain(Object.defineProperty(new Error('odd'), 'cause', { get: () => assert.fail() })),
      /^Error: odd/,
    );
  });
});

describe('the error that a server sends', () => {
  it('names its method at the client', async () => {
    const handle = () => Promise.reject(new RpcError('NOT_FOUND', 'Not found'));
    const { network, client } = await startPair([{ kind: 'unary', method: rawMethod('Orders.load'), handle }]);
    await assert.rejects(network.run(client.callRaw('Orders.load', new Uint8Array())), {
      message: 'Not found',
      method: 'Orders.load',
    });
  });
});
