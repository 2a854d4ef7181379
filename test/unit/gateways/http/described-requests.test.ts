import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type } from 'arktype';
import { z } from 'zod';
import type { StandardSchema } from '../../../../src/codecs/schemas/standard-schema.ts';
import { HttpGateway } from '../../../../src/http.ts';
import { defineService } from '../../../../src/index.ts';

const bytes = z.instanceof(Uint8Array);
const BYTES = Uint8Array.of(1, 2, 3);
const DAY = new Date('2026-12-17');

describe('JSON for a service with schemas', () => {
  for (const [library, input] of Object.entries({
    zod: z.object({
      picture: bytes.refine(({ length }) => length > 0),
      cents: z.int64(),
      day: z.date(),
      note: z.string().optional(),
    }),
    arktype: type({ picture: type.instanceOf(Uint8Array), cents: 'bigint', day: 'Date', 'note?': 'string' }),
  })) {
    it(`has text for bytes, bigints and dates, and null for an optional field: ${library}`, async () => {
      const expected = { picture: BYTES, cents: 1_200n, day: DAY };
      assert.deepEqual(
        await received(input, { picture: 'AQID', cents: '1200', day: '2026-12-17', note: null }),
        expected,
      );
      assert.deepEqual(await received(input, '?picture=AQID&cents=1200&day=2026-12-17'), expected);
    });
  }

  const shapes = z.discriminatedUnion('kind', [
    z.object({ kind: z.literal('text'), data: z.string() }),
    z.object({ kind: z.literal('file'), data: bytes }),
  ]);
  const hex = z.preprocess((text) => new Uint8Array(Buffer.from(text as string, 'hex')), bytes);
  const commas = z.preprocess((text) => (text as string).split(','), z.array(z.string()));
  for (const [fact, schema, json, value] of [
    ['is converted in lists and records', z.record(z.string(), z.array(z.bigint())), { a: ['1', 2] }, { a: [1n, 2n] }],
    [
      'is converted in tuples and beside null',
      z.tuple([z.string(), z.date().nullable()]),
      ['1', '2026-12-17'],
      ['1', DAY],
    ],
    [
      'is converted by the variant of a union',
      z.array(shapes),
      ['text', 'file'].map((kind) => ({ kind, data: 'AQID' })),
      [
        { kind: 'text', data: 'AQID' },
        { kind: 'file', data: BYTES },
      ],
    ],
    ['stays text where a union takes text', z.union([z.bigint(), z.string()]), '1', '1'],
    ['keeps null where that is allowed', z.string().nullish(), null, null],
    ['has the default for null', z.string().default('none'), null, 'none'],
    ['reaches z.preprocess unchanged', hex, '010203', BYTES],
    ['reaches z.coerce unchanged', z.coerce.date(), DAY.getTime(), DAY],
  ] as const) {
    it(fact, async () => assert.deepEqual(await received(z.object({ a: schema }), { a: json }), { a: value }));
  }

  it('has a list for repeated fields of a query, unless z.preprocess reads them', async () => {
    assert.deepEqual(await received(z.object({ a: z.array(z.string()), b: commas }), '?a=1&a=2&b=x,y'), {
      a: ['1', '2'],
      b: ['x', 'y'],
    });
  });

  it('is an empty object without a body', async () => {
    assert.deepEqual(await received(z.object({ a: z.string().optional() }), undefined), {});
    assert.match(String(await received(z.object({ a: z.string() }), undefined)), /^400 .*request\.a: /);
  });

  it('is refused with its path and the form that is expected', async () => {
    const refused = await received(z.object({ days: z.array(z.date()) }), { days: ['17.12.2026'] });
    assert.match(String(refused), /^400 .*request\.days\[0\]: expected a date such as 2026-12-17/);
  });
});

/** What a handler gets for a query or a body, or else the error. */
async function received(input: StandardSchema, request: string | object | undefined): Promise<unknown> {
  const service = defineService('Shop', { put: { input, safe: true } });
  let got: unknown;
  const put = (value: unknown): void => {
    got = value;
  };
  const gateway = new HttpGateway(service.implement({ put })).route('/put', service.methods.put);
  const post = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) };
  const response = await gateway.fetch(
    typeof request === 'string' ? new Request(`http://gateway/put${request}`) : new Request('http://gateway/put', post),
  );
  await gateway.close();
  return response.ok ? got : `${response.status} ${await response.text()}`;
}
