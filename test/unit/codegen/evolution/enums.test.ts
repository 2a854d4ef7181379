import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { changeText } from '../../../../src/codegen/evolution/compare-services.ts';
import { generateFromText } from '../../../support/generate-from-text.ts';
import { changesBetween } from '../../../support/two-versions.ts';

const OLD = 'export enum Status { Open, Paid }';
const NEW = 'export enum Status { Open, Void, Paid }';
const RENUMBERED = 'breaking: TestService: Status.Paid changed from 1 to 2';

describe('a name whose number changes', () => {
  for (const use of [
    'Status',
    '{ all?: (Status | null)[] }',
    'Status.Open | Status.Paid',
    "Status | 'none'",
    'Status | number',
    'Exclude<Status, Status.Open>',
    'Partial<Record<Status, string>>',
    '{ kind: Status.Open } | { kind: Status.Paid }',
    '{ a: Status } | { b: string }',
  ])
    it(`is breaking, and gets a warning, in ${use}`, () => {
      const { changes, warnings } = compare([OLD, NEW].map((types) => `${types} export type T = ${use};`));
      assert.ok(changes.includes(RENUMBERED), changes.join('\n'));
      assert.match(warnings.join(), /^Status\.Paid changed from 1 to 2: /u);
      assert.doesNotMatch(changes.join(), /OtherService/u);
    });

  it('is breaking in a constant object', () => {
    const types = (members) =>
      `export const Status = { ${members} } as const; export type T = (typeof Status)[keyof typeof Status];`;
    assert.ok(compare([types('Paid: 1, Void: 2'), types('Paid: 2, Void: 1')]).changes.includes(RENUMBERED));
  });

  it('is breaking if another member has taken its place, or if the enum and its user are renamed', () => {
    assert.ok(
      compare([`${OLD} export type T = Status.Paid;`, `${NEW} export type T = Status.Void;`]).changes.includes(
        RENUMBERED,
      ),
    );
    const before = 'export enum Former { Pending, Paid } export interface U { a: Former } export type T = U[];';
    assert.ok(
      compare([before, `${NEW} export interface V { a: Status } export type T = V[];`]).changes.includes(RENUMBERED),
    );
  });

  it('is breaking if the enum is renamed too, or another one takes its place', () => {
    const former = OLD.replace('Status', 'Former');
    const before = `${former} export interface T { a: Former; b: Former }`;
    for (const b of ['Status', 'Former'])
      assert.ok(
        compare([before, `${former} ${NEW} export interface T { a: Status; b: ${b} }`]).changes.includes(RENUMBERED),
      );
  });
});

describe('a change of an enum', () => {
  for (const [what, after, expected] of [
    ['moves members with their numbers', 'export enum Status { Paid = 1, Open = 0 }', /^$/u],
    ['renames it', 'export enum State { Open, Paid } export type Status = State;', /^$/u],
    [
      'appends a member',
      'export enum Status { Open, Paid, Void }',
      /^compatible: .* new literal 2, which old programs reject$/u,
    ],
    ['gives a number a second name', 'export enum Status { Open, Paid, Settled = 1 }', /^$/u],
  ])
    it(`is not breaking if it ${what}`, () => {
      const { changes, warnings } = compare([OLD, after].map((types) => `${types} export type T = Status;`));
      assert.match(changes.join('\n'), expected);
      assert.deepEqual(warnings, []);
    });

  it('is breaking, and gets a warning, if it gives a number to another name', () => {
    const { changes, warnings } = compare(
      [OLD, OLD.replace('Paid', 'Void')].map((types) => `${types} export type T = Status;`),
    );
    assert.deepEqual(changes, ['breaking: TestService: Status.Paid has lost its number 1 to Void']);
    assert.match(warnings.join(), /^Status\.Paid has lost its number 1 to Void: /u);
  });

  it('is not recorded if only text travels', () => {
    assert.doesNotMatch(
      run(`${OLD} export enum Text { A = 'a' } export type T = [keyof typeof Status, Text];`).locks[0].text,
      /enums/u,
    );
  });
});

function compare([before, after]) {
  const lock = run(before).locks[0].text;
  const { locks, warnings } = run(after, lock);
  return {
    changes: changesBetween(lock, locks[0].text).map(changeText),
    warnings: warnings.map(({ message }) => message),
  };
}

function run(types, lock) {
  const definition = `import type { Service } from 'rpcnet'; import type { T } from './types.ts';
    export interface OtherService extends Service { m(): Promise<void> }
    export interface TestService extends Service { m(p: T): Promise<void> }`;
  const result = generateFromText({ 'test.rpc.ts': definition, 'types.ts': types, 'test.rpc.lock.json': lock });
  assert.deepEqual(result.diagnostics, []);
  return result;
}
