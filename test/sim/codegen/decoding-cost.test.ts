import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader, MalformedBytesError } from '../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../src/base/util/byte-writer.ts';
import { closeStruct, MORE, openStruct } from '../../../src/codecs/binary/containers.ts';
import type { Codec } from '../../../src/codecs/layout/method.ts';
import type { TypeModel } from '../../../src/codegen/model/model.ts';
import { encode } from '../../support/codec-checks.ts';
import { collidingIntegers, collidingNumbers, collidingWords } from '../../support/colliding-keys.ts';
import { codecsOf, NOWHERE, structModel } from '../../support/emit-model.ts';

const scalar = (
  name: 'bytes' | 'string' | 'number' | 'int32' | 'uint64' | 'bigint' | 'boolean' | 'json',
): TypeModel => ({
  kind: 'scalar',
  scalar: name,
});
const list = (item: TypeModel): TypeModel => ({ kind: 'list', item, readonly: false });
const set = (item: TypeModel): TypeModel => ({ kind: 'set', item });
const map = (key: TypeModel): TypeModel => ({ kind: 'map', key, value: scalar('boolean') });
const empty: TypeModel = {
  kind: 'shape',
  shape: { declaration: undefined, name: 'Empty', at: NOWHERE, body: { kind: 'struct', fields: [] } },
};
const single: TypeModel = { kind: 'tuple', items: [scalar('boolean')], rest: undefined, required: 1 };
const open: TypeModel = { kind: 'tuple', items: [], rest: scalar('boolean'), required: 0 };

const tiny = {
  'byte arrays': scalar('bytes'),
  objects: empty,
  arrays: list(scalar('string')),
  sets: set(scalar('string')),
};
const more = {
  maps: map(scalar('string')),
  records: { kind: 'record', value: scalar('string') },
  tuples: single,
  'open tuples': open,
} as const;
const items: readonly (readonly [string, TypeModel])[] = Object.entries({ ...tiny, ...more });
const codecs = await codecsOf([...items.map(([, item]) => list(item)), scalar('json')]);
const json = codecs.at(-1) as Codec<unknown>;

/** The kind of a list in JSON: see docs/internals/protocol.md. */
const JSON_LIST = 6;
const MIB_4 = 4_194_304;

const roundTrip = (codec: Codec<unknown>, value: unknown): unknown =>
  codec.decode(new ByteReader(encode(codec, value)));
const refusal = (error: unknown): boolean =>
  error instanceof MalformedBytesError && /too much memory or time/u.test(error.message);

describe('a message of 4 MiB', () => {
  items.forEach(([name], index) => {
    const codec = codecs[index] as Codec<unknown>;

    it(`cannot be an array of 2 million empty ${name}`, () => {
      assert.throws(() => codec.decode(new ByteReader(zeros(2_000_000))), refusal);
    });

    it(`can be an array of 100,000 empty ${name}`, () => {
      assert.equal((codec.decode(new ByteReader(zeros(100_000))) as unknown[]).length, 100_000);
    });
  });

  for (const [key, count] of [
    ['a', 500_000],
    ['1', 300_000],
  ] as const) {
    it(`cannot be a record with ${count} keys such as "${key}"`, () => {
      const records = codecs[items.findIndex(([name]) => name === 'records')] as Codec<unknown>;
      const bytes = Buffer.concat([
        Buffer.from([1]),
        zeros(count).subarray(0, -count),
        Buffer.alloc(count * 3, `\x01${key}\0`),
      ]);
      assert.throws(() => records.decode(new ByteReader(bytes)), refusal);
    });
  }

  it('can be a record with 300,000 keys', () => {
    const records = codecs[items.findIndex(([name]) => name === 'records')] as Codec<unknown>;
    const record = Object.fromEntries(Array.from({ length: 300_000 }, (_, i) => [`k${i}`, 'text']));
    const [received] = records.decode(new ByteReader(encode(records, [record]))) as [object];
    assert.equal(Object.keys(received).length, 300_000);
  });

  it('cannot be JSON with millions of empty arrays', () => {
    const count = 2_000_000;
    const bytes = Buffer.concat([
      Buffer.from([JSON_LIST]),
      zeros(count).subarray(0, -count),
      Buffer.alloc(count * 2, Buffer.from([JSON_LIST, 0])),
    ]);
    assert.throws(() => json.decode(new ByteReader(bytes)), refusal);
  });
});

const costly: readonly (readonly [string, TypeModel, unknown, number])[] = [
  ['short strings', scalar('string'), 'ab', 1_300_000],
  ['dates', { kind: 'scalar', scalar: 'date' }, new Date(0), 460_000],
  ['long bigints', scalar('bigint'), 2n ** 70n, 100_000],
];
const costlyCodecs = await codecsOf(costly.map(([, item]) => list(item)));

describe('a message', () => {
  costly.forEach(([name, , item, count], index) => {
    it(`can have ${count} ${name}`, () => {
      assert.equal(
        (roundTrip(costlyCodecs[index] as Codec<unknown>, new Array(count).fill(item)) as unknown[]).length,
        count,
      );
    });
  });

  it('has a larger budget if it is larger than 4 MiB', () => {
    const reader = new ByteReader(Buffer.alloc(2 * MIB_4));
    reader.take(32 * MIB_4);
    assert.throws(() => reader.take(1), refusal);
  });
});

const flags = (count: number, optional: boolean): TypeModel =>
  structModel(
    `Flags${count}`,
    Array.from({ length: count }, (_, i) => ({
      name: `f${i}`,
      type: scalar('boolean'),
      optional,
      allowsUndefined: false,
      at: NOWHERE,
    })),
  );
const optionalCodecs = await codecsOf([list(flags(28, true)), list(flags(56, true))]);

describe('a list of objects with many optional fields', () => {
  /** Has the fields of the bits of a number. */
  const row = (bits: number, first = 0): object =>
    Object.fromEntries(
      Array.from({ length: 28 }, (_, i) => i).flatMap((i) => ((bits >> i) & 1 ? [[`f${first + i}`, true]] : [])),
    );
  const [narrow, wide] = optionalCodecs as [Codec<unknown>, Codec<unknown>];
  const mixed = (index: number): number => Math.imul(index + 1, 0x2545_f491) >>> 4;

  const many = (count: number, words: (index: number) => readonly number[]): ByteReader => {
    const writer = new ByteWriter();
    writer.writeVarint(count);
    for (let i = 0; i < count; i++) {
      const start = openStruct(writer);
      for (const [at, word] of words(i).entries()) writer.writeVarint(at < words(i).length - 1 ? word + MORE : word);
      for (const word of words(i)) for (let rest = word; rest !== 0; rest &= rest - 1) writer.writeUint8(1);
      closeStruct(writer, start);
    }
    return new ByteReader(writer.view());
  };

  it('can have 20,000 combinations of them, but not 100,000', () => {
    assert.equal((narrow.decode(many(20_000, (i) => [mixed(i)])) as unknown[]).length, 20_000);
    assert.throws(() => narrow.decode(many(100_000, (i) => [mixed(i)])), refusal);
  });

  it('cannot make them of a few combinations in each word of presence bits', () => {
    assert.throws(() => wide.decode(many(70_000, (i) => [mixed(i % 256), mixed(i >> 8)])), refusal);
  });

  it('can be long if it has a few combinations', () => {
    const rows = narrow.decode(many(200_000, (i) => [mixed(i % 50)])) as unknown[];
    assert.deepEqual([rows.length, rows.at(-1)], [200_000, row(mixed(49))]);
  });
});

const numbered = (optional: boolean): TypeModel =>
  list(
    structModel(`Numbered${optional}`, [
      { name: '1000', type: scalar('boolean'), optional, allowsUndefined: false, at: NOWHERE },
    ]),
  );
const numberedCodecs = await codecsOf([numbered(true), numbered(false)]);

describe('a list of objects whose fields have numbers as names', () => {
  it('is charged for them', () => {
    for (const codec of numberedCodecs) {
      assert.deepEqual(roundTrip(codec, [{ 1000: true }]), [{ 1000: true }]);
      assert.throws(() => roundTrip(codec, Array(300_000).fill({ 1000: true })), refusal);
    }
  });
});

const [wideRows] = (await codecsOf([list(flags(130, false))])) as [Codec<unknown>];

describe('a list of objects with 130 required fields', () => {
  it('is charged for each field', () => {
    const reader = new ByteReader(
      Buffer.concat([zeros(1_000).subarray(0, -1_000), Buffer.alloc(1_000 * 132, zeros(130))]),
    );
    assert.equal((wideRows.decode(reader) as unknown[]).length, 1_000);
    assert.ok(reader.memoryTaken >= 1_000 * 130 * 8);
  });
});

const matching = (pattern: string): TypeModel =>
  list({ kind: 'limited', inner: scalar('string'), limits: { pattern } });
const patternCodecs = await codecsOf([matching(String.raw`\S+@\S+`), matching(String.raw`\S+@\S+\.\S+`)]);

describe('texts with a slow pattern', () => {
  it('can be thousands of ordinary addresses', () => {
    const addresses = new Array(20_000).fill('ada.lovelace@example.com');
    for (const codec of patternCodecs) assert.deepEqual(roundTrip(codec, addresses), addresses);
  });
});

const keyCodecs = await codecsOf(
  [scalar('number'), scalar('int32'), scalar('uint64'), scalar('bigint'), scalar('string'), scalar('json')].flatMap(
    (key) => [set(key), map(key)],
  ),
);
const digits = Array.from({ length: 20_000 }, (_, i) => String(i * 65_536 + 7));
const colliding: readonly (readonly [string, readonly unknown[]])[] = [
  ['numbers', collidingNumbers(20_000)],
  ['integers', collidingIntegers(20_000)],
  ['64-bit bigints', collidingWords(20_000)],
  ['bigints', collidingWords(20_000).map((word) => word + (1n << 80n))],
  ['text with digits', digits],
  ['JSON values', collidingNumbers(20_000)],
];

describe('the keys of a message', () => {
  colliding.forEach(([name, keys], index) => {
    const [sets, maps] = keyCodecs.slice(index * 2) as [Codec<unknown>, Codec<unknown>];

    it(`cannot be ${name} that were chosen to collide`, () => {
      // Encoded by hand: a Set of these keys would take seconds to make.
      assert.throws(() => sets.decode(new ByteReader(encodeKeys(sets, keys, 'set'))), refusal);
      assert.throws(() => maps.decode(new ByteReader(encodeKeys(maps, keys, 'map'))), refusal);
    });
  });

  it('can be tens of thousands of ordinary ones', () => {
    const count = 50_000;
    const ordinary = [
      (i: number) => i / 2,
      (i: number) => i * 7 - 1000,
      (i: number) => (1n << 60n) + (BigInt(i) << 22n),
      (i: number) => BigInt(-i),
      (i: number) => String(i),
    ];
    ordinary.forEach((keyOf, index) => {
      const keys = new Set(Array.from({ length: count }, (_, i) => keyOf(i)));
      const codec = keyCodecs[index * 2] as Codec<unknown>;
      assert.equal((codec.decode(new ByteReader(encode(codec, keys))) as Set<unknown>).size, count);
    });
  });
});

/** A count, then that many zero bytes. */
function zeros(count: number): Buffer {
  const writer = new ByteWriter(count + 8);
  writer.writeVarint(count);
  return Buffer.concat([writer.take(), Buffer.alloc(count)]);
}

/** A Set with many keys, or a Map, without making one. */
function encodeKeys(codec: Codec<unknown>, keys: readonly unknown[], kind: 'set' | 'map'): Buffer {
  const parts = keys.map((key) => encode(codec, kind === 'set' ? new Set([key]) : new Map([[key, true]])).subarray(1));
  const writer = new ByteWriter(8);
  writer.writeVarint(keys.length);
  return Buffer.concat([writer.take(), ...parts]);
}
