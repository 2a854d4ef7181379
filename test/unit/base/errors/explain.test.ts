import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { explain } from '../../../../src/base/errors/explain.ts';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Client, Server } from '../../../../src/index.ts';
import { TestNetwork } from '../../../../src/testing.ts';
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

  it('has both errors inside a SuppressedError, but not the property error of any other error', () => {
    const suppressing = (error, suppressed) =>
      Object.assign(new Error('hidden'), { name: 'SuppressedError', error, suppressed });
    const text = explain(
      suppressing(new Error('no close'), suppressing(new Error('no rollback'), new Error('disk full'))),
    );
    assert.match(
      text,
      /suppressed: .*suppressed: Error: disk full.*error: Error: no rollback.*error: Error: no close/s,
    );
    assert.doesNotMatch(explain(Object.assign(new Error('401'), { error: 'secret', suppressed: 'secret' })), /secret/);
  });

  it('is logged for each bug that a failing disposal has suppressed', async () => {
    const bugs = [() => new Error('first bug'), () => new Error('second bug')];
    const network = new TestNetwork();
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('server') });
    server.registerRaw('T.fail', () => {
      throw Object.assign(new Error('hidden'), { name: 'SuppressedError', suppressed: bugs.shift()() });
    });
    const address = await network.run(server.listen('server:1'));
    const client = await network.run(Client.connect(address, { ca: 'ca', runtime: network.host('client') }));
    for (let count = 0; count < 2; count++)
      await assert.rejects(network.run(client.callRaw('T.fail', Buffer.alloc(0))));
    assert.match(network.logs.join(), /first bug.*second bug/s);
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
