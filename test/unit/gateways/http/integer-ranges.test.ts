import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteWriter } from '../../../../src/base/util/byte-writer.ts';
import { JsonMethod } from '../../../../src/gateways/http/json-method.ts';
import { valueStoreMethods } from '../../../golden/codegen/generated/value-store/codec.ts';

const { limited } = valueStoreMethods;
const LIMITED = { name: 'a', email: 'a@b.c', balance: 0, visits: null, emails: [], data: 'text' };

describe('the error for a value that does not fit an integer type with limits', () => {
  const method = new JsonMethod(limited);

  for (const [progress, got] of [
    [-(2 ** 40), `the number ${-(2 ** 40)}`],
    [1.5, 'the number 1.5'],
    ['7', 'a string'],
  ]) {
    const request = { name: 'a', count: 1, limited: { ...LIMITED, progress } };
    const problem = `limited.progress: expected an integer from 0 to 100, got ${got}`;

    it(`names the range of the limits to a generated client, for ${got}`, () => {
      assert.throws(() => limited.request.encode(request, new ByteWriter()), { message: new RegExp(`${problem}$`) });
    });

    it(`names the range of the limits to a client of the gateway, for ${got}`, () => {
      assert.throws(() => method.toRequest(request), {
        code: 'INVALID_ARGUMENT',
        message: `${limited.name}: request.${problem}`,
      });
    });
  }

  it("names the type's own bound where there is no limit", () => {
    assert.throws(
      () => method.toRequest({ name: 'a', count: 1.5 }),
      /count: expected an integer from 1 to 2147483647,/,
    );
  });

  it('is still about the integer if an earlier field violates a limit', () => {
    assert.throws(() => method.toRequest({ name: 'a'.repeat(21), count: 1.5 }), /request\.count: expected an integer/);
  });
});
