import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { runInNewContext } from 'node:vm';
import { ByteReader } from '../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../src/base/util/byte-writer.ts';
import { readAny, writeAny } from '../../../src/codecs/binary/any.ts';
import { toDynamicMethod } from '../../../src/codecs/json/dynamic-method.ts';
import { readQuery } from '../../../src/codecs/json/read-fields.ts';
import type { AnyMethod, Codec } from '../../../src/codecs/layout/method.ts';
import { compareServices } from '../../../src/codegen/evolution/compare-services.ts';
import { readLock } from '../../../src/codegen/evolution/lock-file.ts';
import { encode } from '../../support/codec-checks.ts';
import { generateFromText } from '../../support/generate-from-text.ts';
import { type Version, versionOf, versionsOf } from '../../support/two-versions.ts';

const returning = (type: string): string =>
  `export type T = ${type};\nexport interface TestService extends Service { m(): Promise<T> }`;
const codecOf = ({ methods }: Version): Codec<unknown> => methods.m?.response as Codec<unknown>;
const send = (from: Codec<unknown>, value: unknown, to = from): unknown =>
  to.decode(new ByteReader(encode(from, value)));

describe('a type without a compact layout', async () => {
  const version = await versionOf(
    returning('{ text: string; note?: string } | { blob: Uint8Array } | { ids: int8[] }[] | boolean[]'),
  );
  const codec = codecOf(version);
  const method = version.methods.m as AnyMethod;
  const fromJson = toDynamicMethod({ method, layout: method.schema }).response;

  it('does not send the properties that it does not have', () => {
    class User {
      text = 'a';
      password = 'secret';
    }
    assert.equal(encode(codec, new User()).includes('secret'), false);
    assert.deepEqual(send(codec, [{ ids: [1], password: 'secret' }]), [{ ids: [1] }]);
  });

  it('keeps the properties of every member that a value matches', () => {
    const value = { text: 'a', blob: Uint8Array.of(1) };
    assert.deepEqual(send(codec, value), value);
  });

  for (const [type, around] of [
    ['X[]', (item: object) => [item]],
    ['{ a: X }', (item: object) => ({ a: item })],
    ['Set<X>', (item: object) => new Set([item])],
    ['Map<string, X>', (item: object) => new Map([['a', item]])],
  ] as const) {
    it(`keeps them inside ${type} too, when another property is left out`, async () => {
      const members = ['{ x: number }', '{ x: number; y: number }'].map((member) => type.replace('X', member));
      const nested = codecOf(await versionOf(returning(members.join(' | '))));
      assert.deepEqual(send(nested, around({ x: 1, y: 2, other: undefined })), around({ x: 1, y: 2 }));
    });
  }

  it('is checked by the receiver too', () => {
    const writer = new ByteWriter(64);
    writeAny(writer, [{ ids: [1, 300] }]);
    assert.throws(() => codec.decode(new ByteReader(writer.view())), {
      message: 'TestService.m: response: [0].ids[1]: expected an integer from -128 to 127, got the number 300',
    });
  });

  it('names all members if a value is like none of them', () => {
    assert.throws(() => encode(codec, 5), {
      message: 'TestService.m: response: expected an object or an array, got the number 5',
    });
  });

  it('takes null in JSON for an optional property, and refuses a misspelled one', () => {
    assert.deepEqual(send(fromJson, { text: 'a', note: null }, codec), { text: 'a' });
    assert.throws(() => encode(fromJson, { text: 'a', nte: 'b' }), /response\.nte: no such field, only text, note/u);
  });

  it('is read from a query or a command line by the types of its properties', async () => {
    const service =
      'export interface TestService extends Service { m(part: { text: string } | { n: number }): Promise<void> }';
    const { schema } = (await versionOf(service)).methods.m as AnyMethod;
    assert.deepEqual(readQuery([['part.text', '1']], schema as never), { part: { text: '1' } });
    assert.deepEqual(readQuery([['part.n', '1']], schema as never), { part: { n: 1 } });
  });

  it('is read from a query as a list of any length if all of its members are lists, as a typed array is', async () => {
    const service =
      'export interface TestService extends Service { m(u: string[] | number[], f: Float32Array): Promise<void> }';
    const { schema } = (await versionOf(service)).methods.m as AnyMethod;
    const read = (query: string): unknown => readQuery(new URLSearchParams(query), schema as never);
    assert.deepEqual(read(''), { u: [], f: [] });
    assert.deepEqual(read('u=a&f=1.5'), { u: ['a'], f: [1.5] });
    assert.deepEqual(read('u=a&u=b&f=1&f=2'), { u: ['a', 'b'], f: [1, 2] });
    assert.deepEqual(read('u=[1]&f=[2]'), { u: [1], f: [2] });
  });

  it('refuses a value that contains itself', async () => {
    const list: unknown[] = [];
    list.push(list);
    const recursive = codecOf(await versionOf(returning('string | T[]')));
    assert.throws(() => encode(recursive, list), /at most 64 levels of nesting/u);
  });

  it('checks each object of nested unions once', async () => {
    const nested = codecOf(await versionOf(returning('{ next?: T; a: string } | { next?: T; b: string }')));
    let value: object = { b: '' };
    for (let i = 0; i < 50; i++) value = { next: value, b: '' };
    assert.deepEqual(send(nested, value), value);
  });

  it('checks each object once in every one of several nested unions below an index signature', async () => {
    const union = 'export type U = { next?: U; z: string } | { next?: U; b: string };';
    const nested = codecOf(await versionOf(union + returning('{ first: U; [name: string]: U }')));
    let chain: object = { b: '' };
    for (let i = 0; i < 50; i++) chain = { next: chain, b: '' };
    const value = { first: chain, second: structuredClone(chain) };
    assert.deepEqual(send(nested, value), value);
  });

  it('charges the decode budget for its keys in every message', () => {
    const bytes = encode(codec, { text: 'a', note: 'b' });
    const chargeOf = (read: (reader: ByteReader) => unknown): number => {
      const reader = new ByteReader(bytes);
      read(reader);
      return reader.memoryTaken;
    };
    for (let i = 0; i < 3; i++)
      assert.equal(
        chargeOf((reader) => codec.decode(reader)),
        chargeOf(readAny),
      );
  });
});

describe('a union with a member that has fewer properties', async () => {
  const filter = (more: string) =>
    returning(`{ owner: string } | { owner: string; state: 'open' ${more} } | { owner: string; count: int8 } | { owner: string; meta: unknown }
      | { owner: string; /** @maxLength 2 */ ids: number[] } | { /** @maxLength 3 */ owner: string; short: true }
      | { rows: { id: 1 }[] } | { rows: { id: 1; state: 'open' ${more} }[] }
      | { type: 'a'; ${more && 'name?: number'} } | { type: 'b'; name: 'x' }`);
  const [old, next] = (await versionsOf(filter(''), filter("| 'spam'"))).map(codecOf);

  for (const [field, value] of [
    ['ids', { owner: 'a', ids: [1, 2, 3] }],
    ['count', { owner: 'a', count: 300 }],
    ['meta', { owner: 'a', meta: new Date() }],
    ['owner', { owner: 'long', short: true }],
    ['state', { owner: 'a', state: 'spam' }],
    ['rows[0].state', { rows: [{ id: 1, state: 'spam' }] }],
  ])
    it(`fails, and drops no property, if ${field} is wrong`, () => {
      assert.throws(
        () => send(next, value, old),
        ({ message }) => message.includes(`${field}: expected`),
      );
    });

  it('leaves out an optional property that only one version has, also if a larger member has it', async () => {
    const user = (name) => returning(`{ id: string; ${name} } | { id: string; name: string; email: string }`);
    const [before, added, removed] = (await versionsOf(user(''), user('name?: string'), user(''))).map(codecOf);
    for (const receiver of [before, removed])
      assert.deepEqual(send(added, { id: 'a', name: 'Ada' }, receiver), { id: 'a' });
  });

  it('leaves out what no member has, and what a sender has of another type', () => {
    assert.deepEqual(send(next, { owner: 'long', other: 1, ids: null }), { owner: 'long' });
  });

  it('leaves out a new optional property whose name an unrelated member has', () => {
    assert.deepEqual(send(next, { type: 'a', name: 5 }, old), { type: 'a' });
  });

  it('refuses an Omit that cannot leave a property out', () => {
    const definition = `import type { Service } from 'rpcnet';\n${returning("Omit<{ password: string; [key: string]: string }, 'password'>")}`;
    const [{ message, hint }] = generateFromText({ 'test.rpc.ts': definition }).diagnostics;
    assert.match(message, /does not keep 'password' from being sent/u);
    assert.match(hint, /with Pick/u);
  });
});

describe('a removed optional field', () => {
  for (const around of [
    '{ id: string; X }',
    "{ id: 'a'; X } | { id: 'b' }",
    '{ id: string; X } | { other: 1 }',
    '{ id: string; X } | string',
  ])
    it(`is ignored in JSON and in a query, in ${around}`, async () => {
      const service = (field) =>
        `export interface TestService extends Service { m(p: ${around.replace('X', field)}, ${field}): Promise<void> }`;
      const method = (await versionsOf(service('gone?: { tags: string[] }'), service('')))[1].methods.m;
      const read = (json) => send(toDynamicMethod({ method, layout: method.schema }).request, json, method.request);
      const query = (text) => readQuery(new URLSearchParams(text), method.schema);
      assert.deepEqual(read({ p: { id: 'a', gone: { tags: [] } }, gone: { tags: [] } }), { p: { id: 'a' } });
      assert.deepEqual(read(query('p.id=a&p.gone.tags=1&p.gone.tags=2&gone[tags][]=3')), { p: { id: 'a' } });
      assert.throws(() => read({ p: { id: 'a', gnoe: 1 } }), /no such field/u);
      assert.throws(() => read(query('p.id=a&p.gnoe=1')), /no such field/u);
    });
});

describe('a change of a type without a compact layout', () => {
  for (const [before, after, verdicts] of [
    ['{ a: string } | { b: string; c: 1 }', '{ c: 1; b: string } | { a: string }', []],
    ['{ a: string } | { b: string }', '{ a: string; more?: Date } | { b: string }', []],
    ['string[] | number[]', 'string[] | boolean[] | number[]', ['compatible']],
    ['string[] | boolean[] | number[]', 'string[] | number[]', ['breaking']],
    ['{ a: string } | { a: string; b: 1 } | { c: 1 }', '{ a: string } | { c: 1 }', ['breaking']],
    ['{ a: string } | { a: string; b?: 1 }', '{ a: string } | { a: string; b?: 2 }', ['breaking']],
    ['{ a: 1 } | { a: 1; from: 1; to?: 2 }', '{ a: 1 } | { a: 1; from: 1; to: 2 }', ['breaking']],
    ['{ a: 1 } | { a: 1; from: 1; to: 2 }', '{ a: 1 } | { a: 1; from: 1; to?: 2 }', ['breaking']],
    ['{ a: 1 } | { a: 1; from?: 1 } | null', '{ a: 1 } | { a: 1; from?: 1; to: 2 } | null', ['breaking']],
    ['{ a: 1 }[] | { a: 1; from: 1; to: 2 }[]', '{ a: 1 }[] | { a: 1; from: 1; to?: 2 }[]', ['breaking']],
    [
      '{ b: 1 } | { c: { a: 1 } | { a: 1; from?: 1 } }',
      '{ b: 1 } | { c: { a: 1 } | { a: 1; from?: 1; to: 2 } }',
      ['breaking'],
    ],
    ['{ b: 1 } | { a: 1; from: 1; to: 2 } | null', '{ b: 1 } | { a: 1; from: 1; to?: 2 } | null', ['compatible']],
    [
      '{ a: 2 } | { a: 1; from: 1; to: 2 } | { b: 1 }',
      '{ a: 2 } | { a: 1; from: 1; to?: 2 } | { b: 1 }',
      ['compatible'],
    ],
    ['{ a: 1 } | { a: 1; from: 1 }', '{ a: 1 } | { a: 1; from: 1 } | { a: 1; from: 1; to: 2 }', ['breaking']],
    ['{ a: 1 } | { b: 1 }', '{ a: 1 } | { b: 1 } | { c: 1 }', ['compatible']],
    ["{ a: string } | { a: 'x'; b: 1 }", "{ a: string } | { a: 'x' | 'y'; b: 1 }", ['breaking']],
    ["{ c: string } | { a: 'x'; b: 1 }", "{ c: string } | { a: 'x' | 'y'; b: 1 }", ['compatible']],
    ['{ a: 1 } | { a: 1; from: 1; to: 2 }', '{ a: 1; from?: 1 } | { a: 1; from: 1; to: 2 }', []],
    ['string | T[]', 'string | number | T[]', ['compatible']],
    ['{ id: string; [key: string]: unknown }', '{ id: string; name: string; [key: string]: unknown }', ['breaking']],
    ["{ kind: 'a' } | { kind: 'b' }", "{ kind: 'a' } | { kind: 'b' } | { other: 1 }", ['breaking']],
  ] as const) {
    it(`from ${before} to ${after} is ${verdicts[0] ?? 'no change'}`, async () => {
      const [old, current] = (await versionsOf(returning(before), returning(after))).map(({ lock }) => readLock(lock));
      const changes = compareServices(old as never, [...(current?.values() ?? [])]);
      assert.deepEqual(
        changes.map(({ verdict }) => verdict),
        verdicts,
      );
    });
  }

  it('is skipped in a field that was removed', async () => {
    const versions = await versionsOf(
      returning('{ a?: string[] | number[]; b?: Int16Array; c?: string }'),
      returning('{ c?: string }'),
    );
    const [old, current] = versions.map(codecOf) as [Codec<unknown>, Codec<unknown>];
    assert.deepEqual(send(old, { a: [1], b: Int16Array.of(1), c: 'c' }, current), { c: 'c' });
  });
});

describe('a typed array', async () => {
  const version = await versionOf(returning('Int16Array | Date | Uint8Array'));
  const codec = codecOf(version);

  it('is sent as its own bytes, little-endian', () => {
    assert.deepEqual([...encode(codec, Int16Array.of(7, 258, -2, 9).subarray(1, 3))], [0, 4, 2, 1, 254, 255]);
  });

  it('is malformed with half an item', () => {
    assert.throws(() => codec.decode(new ByteReader(Buffer.of(0, 3, 1, 2, 3))), /cannot have 3 bytes/u);
  });

  it('may come from another realm, as dates and bytes in a union may', () => {
    const values = runInNewContext('[Int16Array.of(1), new Date(5), Uint8Array.of(2)]') as unknown[];
    assert.deepEqual(
      Array.from(values, (value) => send(codec, value)),
      [Int16Array.of(1), new Date(5), Uint8Array.of(2)],
    );
  });

  it('refuses a number in JSON that it would wrap around', () => {
    const method = version.methods.m as AnyMethod;
    assert.throws(
      () => encode(toDynamicMethod({ method, layout: method.schema }).response, [40_000]),
      /expected Int16Array or/u,
    );
  });

  it('is a value of services without the generator too', () => {
    const writer = new ByteWriter(64);
    writeAny(writer, { vector: Float64Array.of(0.1) });
    assert.deepEqual(readAny(new ByteReader(writer.view())), { vector: Float64Array.of(0.1) });
  });
});
