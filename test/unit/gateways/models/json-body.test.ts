import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { JsonBody } from '../../../../src/gateways/models/dialects/json-body.ts';

const bodyOf = (text: string) => new JsonBody(Buffer.from(text));

describe('a JSON body', () => {
  it('changes and adds members as a parser would, in any layout', () => {
    const objects = fc.dictionary(fc.constantFrom('a', 'model', 'b"', '\\', 'é'), fc.jsonValue({ maxDepth: 3 }), {
      minKeys: 1,
    });
    fc.assert(
      fc.property(objects, fc.constantFrom(0, 2), (value, indent) => {
        const text = JSON.stringify(value, null, indent);
        assert.deepEqual(JSON.parse(String(bodyOf(text).with({ model: '"x"', added: '1' }))), {
          ...JSON.parse(text),
          model: 'x',
          added: 1,
        });
      }),
    );
  });

  it('keeps all other bytes, and knows an escaped name', () => {
    const changed = bodyOf('\uFEFF{ "seed": 9007199254740993, "mod\\u0065l": "a" }').with({ model: '"b"' });
    assert.equal(String(changed), '\uFEFF{ "seed": 9007199254740993, "mod\\u0065l":"b"}');
  });

  it('gives a list an unclosed value that is a prefix of the same list with more items', () => {
    const [first, second] = [[1], [1, 2]].map((messages) =>
      String(bodyOf(JSON.stringify({ messages }, null, 2)).unclosedValue('messages')),
    );
    assert.ok(second?.startsWith(`${first},`), `${first} ${second}`);
  });

  it('leaves long strings of a large body out of the heap, and refuses a rest that does not fit', () => {
    const body = bodyOf(JSON.stringify({ model: 'm', image: '"’\\'.repeat(100_000), n: 2 }));
    assert.deepEqual(body.parseShortened(100), { model: 'm', image: '-', n: 2 });
    assert.throws(() => body.parseShortened(10), { status: 413 });
  });

  it('leaves long lists of token ids out of the heap, and keeps other lists', () => {
    const ids = Array(5_000).fill(1_234);
    const kept = { short: [1, 2], mixed: [...ids, 'a'], messages: [{ role: 'user' }] };
    const body = bodyOf(JSON.stringify({ prompt: ids, input: [ids, ids], ...kept }, null, 1));
    assert.deepEqual(body.parseShortened(1e6), { prompt: [0], input: [[0], [0]], ...kept });
  });

  for (const [text, message] of [
    [`{"a":${'['.repeat(10_000)}${']'.repeat(10_000)}}`, /nested more than 64/],
    [`{"a":"${'x'.repeat(300_000)}`, /not JSON/],
    ['{"a":1,}', /not JSON/],
  ] as const)
    it(`is refused with ${message}`, () =>
      assert.throws(() => bodyOf(text).parseShortened(1e6), { code: 'INVALID_ARGUMENT', message }));
});
