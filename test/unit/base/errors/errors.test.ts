import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { codeFromNumber, ERROR_CODES, type ErrorCode } from '../../../../src/base/errors/codes.ts';
import { expectInteger, expectNames, expectNumber, expectText } from '../../../../src/base/errors/expect.ts';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';

describe('error codes', () => {
  it('are sixteen, each with a number of its own that leads back to it', () => {
    const names = Object.keys(ERROR_CODES) as ErrorCode[];
    assert.equal(names.length, 16);
    assert.deepEqual(
      names.map((name) => codeFromNumber(ERROR_CODES[name])),
      names,
    );
  });

  it('of a later version are UNKNOWN', () => assert.equal(codeFromNumber(99), 'UNKNOWN'));
});

describe('an RpcError', () => {
  it('is retryable by its code unless it says otherwise', () => {
    assert.deepEqual(
      [
        new RpcError('UNAVAILABLE', ''),
        new RpcError('INTERNAL', ''),
        new RpcError('UNAVAILABLE', '', { retryable: false }),
      ].map((error) => error.retryable),
      [true, false, false],
    );
  });

  it('is recognized across two copies of the package', () => {
    const other = Object.create({ [Symbol.for('rpcnet.RpcError')]: true }) as unknown;
    assert.ok(other instanceof RpcError);
    assert.ok(!(new Error('plain') instanceof RpcError));
    class Special extends RpcError {}
    assert.ok(new Special('INTERNAL', '') instanceof RpcError);
    assert.ok(!(new RpcError('INTERNAL', '') instanceof Special));
  });
});

describe('anything thrown', () => {
  it('becomes an RpcError by one rule', () => {
    const error = new RpcError('NOT_FOUND', 'x');
    assert.equal(RpcError.from(error), error);
    assert.equal(RpcError.from(new DOMException('gone', 'AbortError')).code, 'CANCELLED');
    assert.equal(RpcError.from(new DOMException('late', 'TimeoutError')).code, 'DEADLINE_EXCEEDED');
    assert.equal(RpcError.from(new Error('x'), 'UNAVAILABLE').code, 'UNAVAILABLE');
    assert.equal(RpcError.from('text').message, 'text');
  });

  it('becomes one also if it cannot be turned into text', () => {
    for (const thrown of [JSON.parse('{"toString":1}'), Object.create(null)])
      assert.equal(RpcError.from(thrown).cause, thrown);
    assert.equal(RpcError.from(Object.assign(new Error('x'), { name: 'constructor' })).code, 'INTERNAL');
  });
});

describe('a wrong argument', () => {
  it('is named with what was expected and what came', () => {
    assert.throws(() => expectInteger('probeIntervalMs', -5, 1), {
      code: 'INVALID_ARGUMENT',
      message: 'Expected probeIntervalMs to be an integer of at least 1, got -5',
    });
    assert.throws(() => expectNumber('x', Number.NaN, 0), { message: /number of at least 0, got NaN/ });
    assert.throws(() => expectText('name', ''), { message: /got ""/ });
    assert.throws(() => expectText('name', []), { message: /got an array/ });
  });

  it('is named with the options there are when it is a misspelled option', () => {
    assert.throws(() => expectNames('phi', { treshold: 8 }, { threshold: 8, windowSize: 100 }), {
      code: 'INVALID_ARGUMENT',
      message: 'Unknown option `phi.treshold`. Known options: threshold, windowSize',
    });
  });
});
