import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { toDynamicMethod } from '../../../../src/codecs/json/dynamic-method.ts';
import type { Codec, MethodDescriptor, MethodLayout } from '../../../../src/codecs/layout/method.ts';
import type { TypeModel } from '../../../../src/codegen/model/model.ts';
import { decodesOrIsMalformed, encode } from '../../../support/codec-checks.ts';
import { methodsOf } from '../../../support/emit-model.ts';
import { anyType, SCALARS, scalarModel } from '../../../support/model-types.ts';
import { valuesOf } from '../../../support/model-values.ts';

// Other types: SEED=5 node scripts/run-tests.mjs unit -- dynamic-method
const types: readonly TypeModel[] = [...SCALARS.map(scalarModel), ...fc.sample(anyType(), { numRuns: 40 })];
const methods = await methodsOf(types);

describe('a codec that is made from a layout', () => {
  types.forEach((type, index) => {
    const method = methods[index] as (typeof methods)[number];
    const generated = method.response as Codec<unknown>;
    const { response } = toDynamicMethod({ method, layout: method.schema });

    it(`reads and writes through JSON what generated code does: type ${index}, ${method.schema?.response?.slice(0, 100)}`, () => {
      fc.assert(
        fc.property(valuesOf(type), (value) => {
          const bytes = encode(generated, value);
          const json = JSON.stringify(response.decode(new ByteReader(bytes))) as string | undefined;
          const again = encode(response, json === undefined ? undefined : JSON.parse(json));
          const back = generated.decode(new ByteReader(again));
          if (!isAmbiguous(type)) assert.deepEqual(withoutMinusZero(back), withoutMinusZero(value), json);
        }),
        { numRuns: 15 },
      );
    });

    it(`finds any bytes a value or malformed: type ${index}`, () => {
      fc.assert(
        fc.property(fc.uint8Array({ maxLength: 60 }), (junk) => decodesOrIsMalformed(response, junk)),
        { numRuns: 20 },
      );
    });
  });
});

describe('null for an optional field', () => {
  for (const [type, sent] of [
    ['string', {}],
    ['list(string)', {}],
    ['choice(string,number)', {}],
    ['nullable(string)', { a: null }],
    ['undefinable(nullable(string))', { a: null }],
    ['json', { a: null }],
  ] as const) {
    it(`is sent as ${JSON.stringify(sent)} for ${type}`, () => {
      const layout = { request: `{a?:${type}}`, shapes: [] };
      const { request } = toDynamicMethod({ method: { name: 'A.b', kind: 'unary', fingerprint: '' }, layout });
      assert.deepEqual(request.decode(new ByteReader(encode(request, { a: null }))), sent);
    });
  }
});

describe('a request that does not match its layout', () => {
  const layout = { request: '{name:string,-old?:string,kind?:"a"|"b"}', shapes: [] };
  const { request } = toDynamicMethod({ method: { name: 'A.b', kind: 'unary', fingerprint: '' }, layout });
  for (const [value, message] of [
    [{}, 'A.b: request.name: expected a string, got undefined'],
    [{ name: 'x', odl: '' }, 'A.b: request.odl: no such field, only name, kind'],
    [{ name: 'x', kind: 'c' }, "A.b: request.kind: expected one of 'a', 'b', got 'c'"],
    [[], 'A.b: request: expected an object, got an array'],
  ] as const) {
    it(`is refused: ${message}`, () =>
      assert.throws(() => encode(request, value), { code: 'INVALID_ARGUMENT', message }));
  }
});

describe('a value of JSON', () => {
  const codecOf = (request: string): Codec<unknown> =>
    toDynamicMethod({ method: { name: 'A.b', kind: 'unary', fingerprint: '' }, layout: { request, shapes: [] } })
      .request;

  for (const [text, date] of [
    ['2024-02-29', '2024-02-29T00:00:00.000Z'],
    ['2000-02-29T12:00+02:00', '2000-02-29T10:00:00.000Z'],
    ['0001-01-31t04:05:06.123456789-0130', '0001-01-31T05:35:06.123Z'],
    ['-000004-02-29T00:00:00z', '-000004-02-29T00:00:00.000Z'],
  ]) {
    it(`is a date: ${text}`, () =>
      assert.equal(codecOf('date').decode(new ByteReader(encode(codecOf('date'), text))), date));
  }

  const days = ['2026-02-31T00:00:00Z', '2100-02-29', '2026-04-31', '0001-13-01', '-000000-01-01', '+275760-09-14'];
  for (const text of [...days, '0001-02-03 04:05', '2026-06-01T12:00:00', '2026-06-01 (notes)']) {
    it(`is no date: ${text}`, () => assert.throws(() => encode(codecOf('date'), text), /expected a date/));
  }

  it('is base64 only if all of its characters make bytes', () => {
    for (const text of ['', 'AA', 'AA==', 'AAA', 'AAA=', '-_-_']) encode(codecOf('bytes'), text);
    for (const text of ['A', 'AAAAA', '=', 'A==', 'AAAA='])
      assert.throws(() => encode(codecOf('bytes'), text), /expected base64/);
  });

  for (const [type, value, member, firstByte] of [
    ['choice(string,date)', '2026-06-01 (notes)', 'a string', 0],
    ['choice(string,date)', '2026-06-01', 'a string', 0],
    ['choice(date,string)', '2026-06-01T12:00:00.000Z', 'a string', 1],
    ['choice(number,date)', '2026-06-01T12:00:00.000Z', 'a date', 1],
    ['choice(string,number)', 'NaN', 'a string', 0],
    ['choice(string,float32)', 'Infinity', 'a string', 0],
    ['choice(boolean,number)', 'NaN', 'a number', 1],
    ['undefinable(nullable(string))', null, 'null', 1],
    ['undefinable(json)', null, 'null', 1],
    ['undefinable(string)', null, 'undefined', 0],
  ] as const) {
    it(`is ${member} in ${type}: ${value}`, () => assert.equal(encode(codecOf(type), value)[0], firstByte));
  }
});

describe('JSON from an HTTP client', () => {
  const write = (request: string, value: unknown): Buffer => {
    const served = {
      method: { name: 'A.b', kind: 'unary', fingerprint: '' },
      layout: { request, shapes: [] },
    } as const;
    return encode(toDynamicMethod(served).request, value);
  };
  const names = Array.from({ length: 1_000 }, (_, index) => `f${index}`);

  for (const [what, type, item, count] of [
    ['long bigints', 'bigint', '7'.repeat(10_000), 100],
    ['long bigints in unions', 'choice(boolean,bigint)', '7'.repeat(10_000), 100],
    ['objects that could have many fields', `{${names.map((name) => `${name}?:boolean`)}}`, {}, 2_000],
    ['optional fields', '{a?:boolean,b?:boolean}', { a: true, b: true }, 10_000],
    ['members of unions', 'choice(number,boolean)', true, 30_000],
    ['dates', 'date', '2026-12-17T15:00:00Z', 21_000],
    ['64-bit integers', 'int64', '1', 41_000],
  ] as const) {
    it(`can have many ${what}`, () => {
      assert.doesNotThrow(() => write(`list(${type})`, new Array(count).fill(item)));
    });
  }

  it('is not converted where it is too long for 64 bits', () => {
    assert.throws(() => write('int64', '7'.padStart(100, '0')), /expected an integer/);
  });
});

describe('a layout that a hostile server made', () => {
  const make = (
    layout: Omit<MethodLayout, 'request'> & { readonly request?: string },
  ): MethodDescriptor<unknown, unknown> =>
    toDynamicMethod({ method: { name: 'A.b', kind: 'unary', fingerprint: '' }, layout: { request: '{}', ...layout } });

  it('cannot make short values take long to read, with thousands of parts', () => {
    const names = Array.from({ length: 5_000 }, (_, index) => `f${index}`);
    const count = [0xa0, 0x8d, 0x06];
    for (const [shape, value] of [
      [`{${names.map((name) => `${name}?:json`)}}`, 1],
      [`tuple(${names.map(() => 'optional(json)')})`, 0],
    ] as const) {
      const { response } = make({ response: 'list(#0)', shapes: [shape] });
      const bytes = Buffer.from([
        ...count,
        ...Array.from({ length: 200_000 }, (_, index) => (index % 2 === 0 ? value : 0)),
      ]);
      assert.throws(() => response.decode(new ByteReader(bytes)), /too much memory or time/);
    }
  });

  it('cannot double the attempts to write a value with each of its unions', () => {
    const shapes = Array.from({ length: 40 }, (_, index) => `choice(#${index + 1},#${index + 1})`);
    const { request } = make({ request: '{a:#0}', shapes: [...shapes, 'int8'] });
    assert.throws(() => encode(request, { a: 'x' }), /got a string/);
  });
});

/** Whether JSON cannot tell all values of the type apart: members of a union that look alike, `undefined` and null, NaN within a JSON value. */
function isAmbiguous(type: TypeModel): boolean {
  const text = JSON.stringify(type, (_, value) => (typeof value === 'bigint' ? `${value}n` : value));
  return /"kind":"choice"|undefinable|"json"/u.test(text);
}

function withoutMinusZero(value: unknown): unknown {
  if (typeof value === 'number') return value === 0 ? 0 : value;
  if (Array.isArray(value)) return value.map(withoutMinusZero);
  if (value instanceof Set) return new Set([...value].map(withoutMinusZero));
  if (value instanceof Map)
    return new Map([...value].map(([key, item]) => [withoutMinusZero(key), withoutMinusZero(item)]));
  if (typeof value === 'object' && value !== null && !(value instanceof Uint8Array) && !(value instanceof Date))
    return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, withoutMinusZero(item)]));
  return value;
}
