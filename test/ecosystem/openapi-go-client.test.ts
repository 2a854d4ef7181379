import assert from 'node:assert/strict';
import { cpSync, mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { generatorProject, rpcnetGen } from '../support/generator-project.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { needs, shell } from './shell.ts';

/** For each kind of type in docs/reference/types.md: a field's name, its type, and a value as code. */
const FIELDS: Readonly<Record<string, readonly [type: string, value: string]>> = {
  text: ['string', `'Größe 😀 <&>'`],
  numbers: ['number[]', '[20000001, 1234567.89, 1798761600123, 1e300, 5e-324, 0]'],
  flag: ['boolean', 'false'],
  bigint: ['bigint', '2n ** 100n'],
  nothing: ['null', 'null'],
  date: ['Date', `new Date('2026-12-17T15:00:00.123Z')`],
  color: ['Color', `'red'`],
  level: ['Level', '20000001'],
  units: [`('m' | 'M' | '<' | '')[]`, `['m', 'M', '<', '']`],
  ratio: ['0.5 | 1234567.89', '1234567.89'],
  yes: ['true', 'true'],
  bigLiteral: ['1n | 9007199254740993n', '9007199254740993n'],
  mixed: [`('auto' | 20000001 | false)[]`, `['auto', 20000001, false]`],
  status: [`'new' | 'old'`, `'old'`],
  clashing: ['ValuesStatus', `'open'`],
  template: [`\`id-\${number}\``, `'id-5'`],
  brand: [`string & { readonly __brand: 'Id' }`, `'a'`],
  int8: ['int8', '-128'],
  int32: ['int32', '-(2 ** 31)'],
  uint16: ['uint16', '65535'],
  uint32: ['uint32', '2 ** 32 - 1'],
  float32: ['float32', 'Math.fround(0.1)'],
  int64: ['int64', '-(2n ** 63n)'],
  uint64: ['uint64', '2n ** 64n - 1n'],
  bytes: ['Uint8Array', 'Uint8Array.of(0, 255, 254, 62)'],
  floats: ['Float32Array', 'Float32Array.of(0.1)'],
  doubles: ['Float64Array', 'Float64Array.of(1234567.89)'],
  counters: ['Uint32Array', 'Uint32Array.of(2 ** 32 - 1)'],
  longs: ['BigInt64Array', 'BigInt64Array.of(2n ** 53n + 1n)'],
  tuple: ['[string, number, Point?]', `['a', 20000001]`],
  rest: ['[string, ...number[]]', `['a', 1234567.89]`],
  emptyTuple: ['[]', '[]'],
  set: ['Set<string>', `new Set(['b', 'a'])`],
  map: ['Map<string, number>', `new Map([['a', 1234567.89]])`],
  pairs: ['Map<number, Point>', 'new Map([[20000001, { x: 1.5 }]])'],
  record: ['Record<string, number | null>', '{ a: 20000001, b: null }'],
  open: ['{ name: string; [key: string]: string }', `{ name: 'a', more: 'b' }`],
  generic: ['Page<Partial<Point>>', '{ items: [{}, { x: 0 }] }'],
  intersection: ['Point & { z: number }', '{ x: 1, z: 20000001 }'],
  recursive: ['Tree', '{ children: [{ children: [] }] }'],
  recursiveAlias: ['Nested', `['a', ['b']]`],
  nullable: ['(Point | null)[]', '[{ x: 20000001 }, null]'],
  undefinable: ['(number | undefined)[]', '[1234567.89, undefined]'],
  optional: ['{ note?: string | null; tags?: string[] }[]', `[{}, { note: null }, { note: '', tags: [] }]`],
  choice: ['(string | number | Point)[]', `['5', 20000001, { x: 1 }]`],
  payments: ['Payment[]', `[{ kind: 'card', amount: 1234567.89 }, { kind: 'voucher' }, { kind: 'gift.card' }]`],
  results: ['({ ok: true } | { ok: false; error: string })[]', `[{ ok: true }, { ok: false, error: 'a' }]`],
  untagged: ['({ id: string } | { id: string; note: string })[]', `[{ id: 'a' }, { id: 'a', note: 'b' }]`],
  json: ['Json', `{ a: [20000001, 1234567.89, null, 'b'] }`],
  limited: ['Price', '1234567.89'],
};

const DEFINITION = `
  import type { float32, int8, int32, int64, Json, Service, uint16, uint32, uint64 } from 'rpcnet';
  export type Color = 'red' | 'green';
  export enum Level { Low, High = 20000001 }
  export type ValuesStatus = 'open' | 'paid';
  /** @min 0 */
  export type Price = number;
  export interface Point { x: number }
  export interface Page<T> { items: T[] }
  export interface Tree { children: Tree[] }
  export type Nested = string | Nested[];
  export type Payment = { kind: 'card'; amount: number } | { kind: 'voucher' } | { kind: 'gift.card' };
  export interface Values { ${Object.entries(FIELDS)
    .map(([name, [type]]) => `${name}: ${type}`)
    .join('; ')} }
  export interface TooExpensive { limit: number }
  export interface StoreService extends Service<TooExpensive> {
    read(): Promise<Values>;
    save(values: Values): Promise<void>;
    /** @safe */
    find(price: number, since: Date, id: int64): Promise<string>;
  }`;

const GATEWAY = `
  import assert from 'node:assert/strict';
  import { execFile } from 'node:child_process';
  import { promisify } from 'node:util';
  import { HttpGateway } from 'rpcnet/http';
  import { storeError, storeMethods, storeService } from './generated/store/index.js';

  const values = { ${Object.entries(FIELDS)
    .map(([name, [, value]]) => `${name}: ${value}`)
    .join(', ')} };
  let saved, query;
  const gateway = new HttpGateway(
    storeService({
      read: () => values,
      save: (received) => void (saved = { ...received, bytes: new Uint8Array(received.bytes) }),
      find(price, since, id) {
        query = [price, since, id];
        throw storeError({ limit: price });
      },
    }),
  );
  for (const name of ['read', 'save', 'find']) gateway.route('/store/' + name, storeMethods[name]);
  const { stdout } = await promisify(execFile)('./client', ['http://' + (await gateway.listen('127.0.0.1:0'))]);
  await gateway.close();
  assert.deepEqual(saved, values);
  assert.deepEqual(query, [1234567.89, values.date, values.int64]);
  console.log(stdout);`;

describe('a Go client that oapi-codegen has made from the document of rpcnet-gen', () => {
  it('reads and saves a value of each kind unchanged', needs('go'), async () => {
    const cwd = generatorProject({
      'package.json': '{ "type": "module" }',
      'store.rpc.ts': DEFINITION,
      'gateway.ts': GATEWAY,
    });
    // The folder's go.mod and go.sum pin the versions of oapi-codegen and its runtime.
    cpSync(join(REPOSITORY, 'test/ecosystem/go-client'), cwd, { recursive: true });
    mkdirSync(join(cwd, 'node_modules'));
    symlinkSync(REPOSITORY, join(cwd, 'node_modules/rpcnet'));
    const { status, stderr } = await rpcnetGen(
      cwd,
      '--input',
      'store.rpc.ts',
      '--output',
      'generated',
      '--openapi',
      'openapi.json',
    );
    assert.equal(status, 0, stderr);
    shell('CGO_ENABLED=0 go tool oapi-codegen -config oapi-codegen.yaml openapi.json', cwd);
    shell('CGO_ENABLED=0 go build -buildvcs=false -o client .', cwd);
    const output = shell(`${REPOSITORY}/node_modules/.bin/tsx gateway.ts`, cwd);
    assert.match(output, /^red card 1234567\.89\nABORTED 1234567\.89$/mu);
  });
});
