import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import * as v from 'valibot';
import { z as z4 } from 'zod';
import { z } from 'zod/v3';
import type { StandardSchema } from '../../../../src/codecs/schemas/standard-schema.ts';
import { HttpGateway } from '../../../../src/http.ts';
import { defineService, stream } from '../../../../src/index.ts';

const version = z.coerce.string();
const price = z4.number().transform(String);
const listOf = (item: z.ZodTypeAny) => z.preprocess((items) => [items ?? []].flat(), z.array(item));

describe('a query whose number a schema would turn into another text', () => {
  it('gets 400 with the advice to write quotes', async () => {
    assert.equal(
      await query(z.object({ version }), 'version=1.10'),
      '400 version=1.10 would arrive as "1.1", because it is parsed as a number: to send the text, write version="1.10"',
    );
  });

  for (const [what, input, fields] of [
    ['with valibot', v.object({ version: v.pipe(v.unknown(), v.transform(String)) }), 'version=1.10'],
    ['with an asynchronous schema', z.object({ version }).refine(async () => true), 'version=1.10'],
    ['for an exponent', z.object({ version }), 'version=12e3'],
    ['for too many digits', z.object({ version }), 'version=0.12345678901234567890'],
    ['in a nested object', z.object({ app: z.object({ version }) }), 'app.version=1.10'],
    ['in a list', z.object({ tags: listOf(version) }), 'tags=a&tags=1.10'],
    ['in a list of one item', z.object({ tags: listOf(version) }), 'tags=1.10'],
    ['under a key with brackets', z.record(version), 'a[b]=1.10'],
    ['under a name with brackets', z4.object({ a: z4.object({ b: z4.unknown().transform(String) }) }), 'a[b]=1.10'],
  ] as const)
    it(`gets 400 ${what}`, async () => assert.match(String(await query(input, fields)), /^400 .* would arrive as/));

  it("gets 400 as the query of an upload, and so does a form's field", async () => {
    const input = [z.object({ version }), stream(z4.instanceof(Uint8Array))] as const;
    const shop = defineService('Shop', { add: { input } });
    const gateway = new HttpGateway(shop.implement({ add: () => undefined })).route('/add', shop.methods.add);
    const form = new FormData();
    form.set('version', '1.10');
    form.set('file', new Blob(['a']));
    for (const [path, body] of [
      ['/add?version=1.10', Uint8Array.of(1)],
      ['/add', form],
    ] as const) {
      const response = await gateway.fetch(new Request(`http://gateway${path}`, { method: 'POST', body }));
      assert.match(`${response.status} ${await response.text()}`, /^400 .*version=1\.10 would arrive as/);
    }
    await gateway.close();
  });
});

describe('a query that loses no digits', () => {
  for (const [fact, input, fields, expected] of [
    ['keeps a quoted text', z.object({ version }), 'version="1.10"', { version: '1.10' }],
    ['keeps a text that is no JSON number', z.object({ a: listOf(version) }), 'a=007&a=7', { a: ['007', '7'] }],
    ['keeps a described string', z4.object({ a: z4.array(z4.string()) }), 'a=1.10&a=1.1', { a: ['1.10', '1.1'] }],
    ['keeps a number', z.object({ lat: z.number(), version }), 'lat=1.10&version=1.1', { lat: 1.1, version: '1.1' }],
    ['keeps a list of numbers', z.object({ prices: listOf(z.number()) }), 'prices=9.90', { prices: [9.9] }],
    ['keeps a number beside its text', z.object({ a: z.array(z.unknown()) }), 'a=1.10&a="1.1"', { a: [1.1, '1.1'] }],
    ['lets a described number become a text', z4.object({ price }), 'price=1.50', { price: '1.5' }],
    ['lets described numbers become texts', z4.object({ a: z4.array(price).nullable() }), 'a=1.50', { a: ['1.5'] }],
    ['keeps a number for an asynchronous schema', v.objectAsync({ lat: v.number() }), 'lat=48.10', { lat: 48.1 }],
  ] as const)
    it(fact, async () => assert.deepEqual(await query(input, fields), expected));
});

/** Returns what the handler gets for a query, or else the status and the message of the error. */
async function query(input: StandardSchema, fields: string): Promise<unknown> {
  const shop = defineService('Shop', { find: { input, output: z4.unknown(), safe: true } });
  const gateway = new HttpGateway(shop.implement({ find: (request) => request })).route('/find', shop.methods.find);
  const response = await gateway.fetch(new Request(`http://gateway/find?${fields}`));
  const json = await response.json();
  await gateway.close();
  return response.ok ? json : `${response.status} ${json.message}`;
}
