import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import type { Codec } from '../../../../src/codecs/layout/method.ts';
import { changeText, compareServices } from '../../../../src/codegen/evolution/compare-services.ts';
import { readLock } from '../../../../src/codegen/evolution/lock-file.ts';
import { encode } from '../../../support/codec-checks.ts';
import { generateFromText } from '../../../support/generate-from-text.ts';
import { changesBetween, lockAfter, versionsOf } from '../../../support/two-versions.ts';

const SERVICE = 'export interface TestService extends Service { m(): Promise<R> }\n';
const [A, B] = ["{ kind: 'a'; p: { x?: string; y?: string } }", "{ kind: 'b'; p: { u?: string } }"];
const [OLD, RENAMED] = ['export interface A { x: string; y: string }', 'export interface B { y: string; x: string }'];
const U = 'export interface U { a?: string; b?: string; c?: string }';
const DISCRIMINANTS = [
  "export type R = { kind: 'a'; code: 1; p: { x: string; y: string } } | { kind: 'b'; code: 2 }",
  "export type R = { code: 2; kind: 'b' } | { code: 1; kind: 'a'; p: { y: string; x: string } }",
] as const;

describe('the lock file keeps the places', () => {
  for (const [what, before, after] of [
    [
      'of an alias whose first use is new',
      "export type L = 'a' | 'c'; export interface R { l: L }",
      "export type L = 'a' | 'b' | 'c'; export interface R { min?: L; l: L }",
    ],
    ['of inline objects in members that move', `export type R = ${A} | ${B}`, `export type R = ${B} | ${A}`],
    [
      'of inline objects after a new member',
      `export type R = ${A} | ${B}`,
      `export type R = { kind: 'n'; p: { z?: string } } | ${A} | ${B}`,
    ],
    [
      'of a utility type after a new one',
      `${U} export interface R { u: Pick<U, 'a' | 'b'> }`,
      `${U} export interface R { w?: Pick<U, 'c'>; u: Pick<U, 'a' | 'b'> }`,
    ],
    [
      'of a renamed type in a union that moves',
      `${OLD} export type R = string | A`,
      `${RENAMED} export type R = B | string`,
    ],
    [
      'of a renamed type at the end of a tuple',
      `${OLD} export type R = [string, ...A[]]`,
      `${RENAMED} export type R = [string, ...B[]]`,
    ],
    ['of a union with two fields that could be its discriminant', ...DISCRIMINANTS],
  ] as const) {
    it(what, () => {
      const first = lockOf(before);
      const second = lockOf(after, first);
      const changes = compareServices(readLock(first), [...readLock(second).values()]);
      assert.deepEqual(changes.filter(({ verdict }) => verdict === 'breaking').map(changeText), []);
      assert.doesNotMatch(second, /"-/u);
      assert.equal(lockOf(after, second), second);
    });
  }

  it('of a discriminant in generated code too', async () => {
    const [before, after] = await versionsOf(...DISCRIMINANTS.map((text) => SERVICE + text));
    const value = { kind: 'a', code: 1, p: { x: 'x', y: 'y' } };
    assert.deepEqual(
      before?.methods.m?.response.decode(new ByteReader(encode(after?.methods.m?.response as Codec<unknown>, value))),
      value,
    );
  });
});

describe('what was removed from a definition', () => {
  const WITH_A = 'export interface R { v?: A }';
  const saved = (saves: readonly string[]): string => lockAfter(saves.map((types) => SERVICE + types));

  it('has its places again when it returns', () => {
    const saves = [
      `${OLD} ${WITH_A}`,
      'export interface R {}',
      'export interface R { }',
      `${RENAMED.replace('B', 'A')} ${WITH_A}`,
    ];
    assert.equal(saved(saves), lockOf(`${OLD} ${WITH_A}`));
  });

  it('does not give its places to a type that is renamed to its name', () => {
    const saves = [`${OLD} ${RENAMED} export interface R { v?: B; w?: A }`, `${RENAMED} export interface R { v?: B }`];
    const lock = saved([...saves, `${OLD} ${WITH_A}`]);
    assert.match(lock ?? '', /"y: string",\s+"x: string"/u);
  });

  const past = `${SERVICE}export interface R { b: 'y' | 'x' | 'z'; a: int8 | string; c: { q: 1; p: 2 } }`;
  const deployed = `${SERVICE}export interface R { a: string | int8; b: 'x' | 'y' | 'z'; c: { p: 2; q: 1 } }`;
  for (const [what, from, to] of [
    ['a required field', 'b:', 'renamed:'],
    ['a literal', "'y' | ", ''],
    ['a member', 'string | int8', 'string | boolean'],
    ['the type of a field', "'x' | 'y' | 'z'", 'string'],
    ['an inline type', '{ p: 2; q: 1 }', 'string'],
    ['a compact layout', 'q: 1', 'q: 1; [key: string]: number'],
    ['a method', 'm(): Promise<R>', 'other(): Promise<void>'],
    ['a service', 'TestService', 'OtherService'],
  ])
    it(`has its order again if it is ${what}`, () => {
      const lock = lockAfter([past, deployed]);
      const edited = deployed.replace(from, to);
      assert.doesNotMatch(lock, /history/u);
      assert.deepEqual(readLock(lockAfter([edited, edited, deployed], lock)), readLock(lock));
    });

  it('is the discriminant again', () => {
    const edited = DISCRIMINANTS[1].replace("kind: 'b'", 'kind: string');
    assert.deepEqual(changesBetween(saved(DISCRIMINANTS), saved([...DISCRIMINANTS, edited, DISCRIMINANTS[1]])), []);
  });

  it('moves no present field if a merge has left a history that contradicts the layout', () => {
    const lock = lockAfter([past, deployed]);
    const merged = JSON.stringify({
      ...JSON.parse(lock),
      history: { TestService: { R: { required: ['c', 'gone', 'a'] } } },
    });
    assert.deepEqual(readLock(lockAfter([deployed], merged)), readLock(lock));
  });
});

function lockOf(types: string, lock?: string): string {
  const definition = `import type { Service } from 'rpcnet';\n${SERVICE}${types}`;
  const { locks, diagnostics } = generateFromText({
    'test.rpc.ts': definition,
    ...(lock && { 'test.rpc.lock.json': lock }),
  });
  assert.deepEqual(diagnostics, []);
  return locks[0]?.text ?? '';
}
