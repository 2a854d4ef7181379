import { A, type EvolutionCase, refused, withError, withMethods } from './evolution-case.ts';

/** Changes after which old and new programs refuse each other. */
export const BREAKING_CASES: readonly EvolutionCase[] = [
  {
    row: 'renamed optional field',
    what: 'a renamed optional field',
    check: 'breaking',
    says: /A\.note may be renamed or moved to remark/u,
    before: A('id: string; note?: string'),
    after: A('id: string; remark?: string'),
    oldToNew: [
      {
        request: { p: { id: 'a', note: 'n' } },
        received: { p: { id: 'a' } },
        answer: { id: 'b', remark: 'r' },
        got: { id: 'b' },
      },
    ],
    newToOld: [
      {
        request: { p: { id: 'a', remark: 'r' } },
        received: { p: { id: 'a' } },
        answer: { id: 'b', note: 'n' },
        got: { id: 'b' },
      },
    ],
  },
  breaking('new required field', 'a new required field', {
    before: A('id: string'),
    after: A('id: string; count: number'),
    says: /A\.count is a new required field/u,
    oldToNew: /request\.p\.count is required there and unknown here/u,
    newToOld: /request\.p\.count is required here and unknown there/u,
  }),
  breaking('removed required field', 'a removed required field', {
    before: A('id: string; count: number'),
    after: A('id: string'),
    says: /A\.count was removed, but was required/u,
    oldToNew: /request\.p\.count is required here and unknown there/u,
    newToOld: /request\.p\.count is required there and unknown here/u,
  }),
  breaking('optional field to required', 'an optional field that became required', {
    before: A('id: string; note?: string'),
    after: A('id: string; note: string'),
    says: /A\.note changed from optional to required/u,
    oldToNew: /request\.p\.note is optional here and required there/u,
    newToOld: /request\.p\.note is required here and optional there/u,
  }),
  breaking('required field to optional', 'a required field that became optional', {
    before: A('id: string; note: string'),
    after: A('id: string; note?: string'),
    says: /A\.note changed from required to optional/u,
    oldToNew: /request\.p\.note is required here and optional there/u,
    newToOld: /request\.p\.note is optional here and required there/u,
  }),
  breaking('renamed required field', 'a renamed required field', {
    before: A('id: string'),
    after: A('key: string'),
    says: /A\.id was renamed to key/u,
    oldToNew: /request\.p\.id is named key there/u,
    newToOld: /request\.p\.key is named id there/u,
  }),
  breaking('different type', 'another type', {
    before: A('id: string; list: B[]', 'export interface B { x: number }'),
    after: A('id: string; list: B[]', 'export interface B { x: string }'),
    says: /B\.x changed from number to string/u,
    oldToNew: /request\.p\.list\[\]\.x is number here and string there/u,
    newToOld: /request\.p\.list\[\]\.x is string here and number there/u,
  }),
  breaking('different type', 'a type that null was added to', {
    before: A('id: string'),
    after: A('id: string | null'),
    says: /A\.id changed from string to nullable\(string\)/u,
    oldToNew: /request\.p\.id is string here and nullable\(string\) there/u,
    newToOld: /request\.p\.id is nullable\(string\) here and string there/u,
  }),
  breaking('different type', 'a list that became a set', {
    before: A('ids: string[]'),
    after: A('ids: Set<string>'),
    says: /A\.ids changed from list\(string\) to set\(string\)/u,
    oldToNew: /request\.p\.ids is list\(string\) here and set\(string\) there/u,
    newToOld: /request\.p\.ids is set\(string\) here and list\(string\) there/u,
  }),
  breaking('different type', 'an optional field of another type', {
    before: A('id: string; note?: string'),
    after: A('id: string; note?: number'),
    says: /A\.note changed from string to number/u,
    oldToNew: /request\.p\.note is string here and number there/u,
    newToOld: /request\.p\.note is number here and string there/u,
  }),
  breaking('removed literal', 'a removed literal before others', {
    before: A("level: 'low' | 'high'"),
    after: A("level: 'high'"),
    says: /A\.level has the literal "high" where "low" was/u,
    oldToNew: /request\.p\.level has "low" where it has "high" there/u,
    newToOld: /request\.p\.level has "high" where it has "low" there/u,
  }),
  breaking('removed variant', 'a removed member before others', {
    before: A('event: E', "export type E = { kind: 'made'; id: string } | { kind: 'gone' } | { kind: 'new' };"),
    after: A('event: E', "export type E = { kind: 'gone' } | { kind: 'new' };"),
    says: /E has the member "gone" where "made" was/u,
    oldToNew: /request\.p\.event has "made" where it has "gone" there/u,
    newToOld: /request\.p\.event has "gone" where it has "made" there/u,
  }),
  breaking('renamed discriminant', 'another field that tells the members apart', {
    before: A('event: E', "export type E = { kind: 'made' } | { kind: 'gone' };"),
    after: A('event: E', "export type E = { type: 'made' } | { type: 'gone' };"),
    says: /E changed its discriminant from kind to type/u,
    oldToNew: /request\.p\.event is discriminated by kind here and by type there/u,
    newToOld: /request\.p\.event is discriminated by type here and by kind there/u,
  }),
  breaking('new required parameter', 'a new required parameter', {
    before: withMethods('m(a: string): Promise<string>'),
    after: withMethods('m(a: string, b: string): Promise<string>'),
    says: /request\.b is a new required field/u,
    oldToNew: /request\.b is required there and unknown here/u,
    newToOld: /request\.b is required here and unknown there/u,
  }),
  breaking('changed error type', 'an error type with another field', {
    before: withError('export interface E { reason: string }'),
    after: withError('export interface E { reason: number }'),
    says: /E\.reason changed from string to number/u,
    oldToNew: /error\.reason is string here and number there/u,
    newToOld: /error\.reason is number here and string there/u,
  }),
  {
    row: 'added or removed `Stream`',
    what: 'another call kind',
    check: 'breaking',
    says: /^breaking: TestService\.m .*changed from unary to serverStreaming$/u,
    before: withMethods('m(): Promise<string>'),
    after: withMethods('m(): Stream<string>'),
    oldToNew: [
      {
        fails: { code: 'UNIMPLEMENTED', message: /TestService\.m is serverStreaming .* called as unary/u },
        unseen: true,
      },
    ],
    newToOld: [
      {
        fails: { code: 'UNIMPLEMENTED', message: /TestService\.m is unary .* called as serverStreaming/u },
        unseen: true,
      },
    ],
  },
];

function breaking(
  row: string,
  what: string,
  parts: {
    readonly before: string;
    readonly after: string;
    readonly says: RegExp;
    readonly oldToNew: RegExp;
    readonly newToOld: RegExp;
  },
): EvolutionCase {
  const { oldToNew, newToOld, ...texts } = parts;
  return {
    row,
    what,
    check: 'breaking',
    ...texts,
    oldToNew: refused(named(oldToNew)),
    newToOld: refused(named(newToOld)),
  };
}

/** Every refusal names the method, too. */
function named(message: RegExp): RegExp {
  return new RegExp(`^TestService\\.m has another definition at server:1: .*${message.source}`, 'u');
}
