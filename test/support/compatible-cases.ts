import { RpcError } from '../../src/base/errors/rpc-error.ts';
import { A, EMPTY_REQUEST, type EvolutionCase, refused, withError, withMethods } from './evolution-case.ts';

/** A value of every kind. */
const EVERYTHING = {
  a: 'text',
  b: null,
  c: [1n, -(2n ** 70n)],
  d: new Set(['p', 'q']),
  e: new Map([['k', { x: 1, y: { x: 2 } }]]),
  f: { one: 1, two: -2 },
  g: ['s', 1, true, false],
  h: { x: 3 },
  i: 5,
  j: { x: 4 },
  k: { kind: 'a', b: { x: 5 } },
  l: new Date(0),
  m: new Uint8Array([1, 2, 3]),
  n: [{ x: 6 }, null],
  o: 65_535,
  p: [1, 2],
  q: { any: ['thing', 1, null] },
  r: { z: 'inner', a: 'x' },
};

/** Changes that let old and new programs talk. */
export const COMPATIBLE_CASES: readonly EvolutionCase[] = [
  {
    row: 'new optional field',
    what: 'a new optional field at the end',
    check: 'compatible',
    before: A('id: string'),
    after: A('id: string; note?: string'),
    oldToNew: [{ request: { p: { id: 'a' } }, answer: { id: 'b', note: 'n' }, got: { id: 'b' } }],
    newToOld: [{ request: { p: { id: 'a', note: 'n' } }, received: { p: { id: 'a' } }, answer: { id: 'b' } }],
  },
  {
    row: 'new optional field',
    what: 'a new optional field before others',
    check: 'compatible',
    before: A('id: string; note?: string'),
    after: A('count?: number; id: string; extra?: string; note?: string'),
    oldToNew: [
      {
        request: { p: { id: 'a', note: 'n' } },
        answer: { count: 1, id: 'b', extra: 'x', note: 'm' },
        got: { id: 'b', note: 'm' },
      },
    ],
    newToOld: [
      {
        request: { p: { count: 1, id: 'a', extra: 'x', note: 'n' } },
        received: { p: { id: 'a', note: 'n' } },
        answer: { id: 'b', note: 'm' },
      },
    ],
  },
  {
    row: 'removed optional field',
    what: 'a removed optional field between others',
    check: 'compatible',
    before: A("id: string; one?: string; gone?: B[]; two?: 'x' | 'y'", 'export interface B { text: string }'),
    after: A("id: string; one?: string; two?: 'x' | 'y'"),
    oldToNew: [
      {
        request: { p: { id: 'a', one: '1', gone: [{ text: 't' }, { text: 'u' }], two: 'y' } },
        received: { p: { id: 'a', one: '1', two: 'y' } },
        answer: { id: 'b', two: 'x' },
      },
    ],
    newToOld: [
      {
        request: { p: { id: 'a', one: '1', two: 'y' } },
        answer: { id: 'b', gone: [{ text: 't' }], two: 'x' },
        got: { id: 'b', two: 'x' },
      },
    ],
  },
  {
    row: 'removed optional field',
    what: 'removed optional fields of every kind of type',
    check: 'compatible',
    before: A(
      `a?: string; b?: boolean | null; c?: bigint[]; d?: Set<string>; e?: Map<string, B>; f?: { [key: string]: int8 }; g?: [string, number?, ...boolean[]];
       h?: string | number | B; i?: 'x' | 5 | true; j?: B; k?: U; l?: Date; m?: Uint8Array; n?: (B | null)[]; o?: uint16; p?: [number, number]; q?: unknown;
       r?: A; z: string; last?: string`,
      "export interface B { x: number; y?: B }\nexport type U = { kind: 'a'; b: B } | { kind: 'b' };",
    ),
    after: A('z: string; last?: string'),
    oldToNew: [
      {
        request: { p: { ...EVERYTHING, z: 'z', last: 'l' } },
        received: { p: { z: 'z', last: 'l' } },
        answer: { z: 'y', last: 'm' },
      },
    ],
    newToOld: [
      {
        request: { p: { z: 'z', last: 'l' } },
        answer: { ...EVERYTHING, z: 'y', last: 'm' },
        got: { z: 'y', last: 'm' },
      },
    ],
  },
  {
    row: 'removed optional field',
    what: 'a removed last optional field',
    check: 'compatible',
    before: A('id: string; gone?: string'),
    after: A('id: string'),
    oldToNew: [{ request: { p: { id: 'a', gone: 'g' } }, received: { p: { id: 'a' } }, answer: { id: 'b' } }],
    newToOld: [{ request: { p: { id: 'a' } }, answer: { id: 'b', gone: 'g' }, got: { id: 'b' } }],
  },
  {
    row: 'reordered fields, parameters, literals or variants',
    what: 'fields that moved',
    check: 'none',
    before: A('id: string; count: number; one?: string; two?: boolean'),
    after: A('two?: boolean; count: number; one?: string; id: string'),
    oldToNew: [{ request: { p: { id: 'a', count: 1, two: true } }, answer: { id: 'b', count: 2, one: 'o' } }],
    newToOld: [{ request: { p: { id: 'a', count: 1, two: true } }, answer: { id: 'b', count: 2, one: 'o' } }],
  },
  {
    row: 'renamed type',
    what: 'a renamed type',
    check: 'none',
    before: A('id: string; b: B', 'export interface B { x: number; y: number }'),
    after: A('id: string; b: Point', 'export interface Point { y: number; x: number }'),
    oldToNew: [{ request: { p: { id: 'a', b: { x: 1, y: 2 } } }, answer: { id: 'b', b: { x: 3, y: 4 } } }],
    newToOld: [{ request: { p: { id: 'a', b: { x: 1, y: 2 } } }, answer: { id: 'b', b: { x: 3, y: 4 } } }],
  },
  {
    row: 'new optional field',
    what: 'a new optional field of a type inside itself',
    check: 'compatible',
    before: A('id: string; children: A[]'),
    after: A('id: string; children: A[]; note?: string'),
    oldToNew: [
      {
        request: { p: { id: 'a', children: [{ id: 'b', children: [] }] } },
        answer: { id: 'c', children: [{ id: 'd', children: [], note: 'n' }] },
        got: { id: 'c', children: [{ id: 'd', children: [] }] },
      },
    ],
    newToOld: [
      {
        request: { p: { id: 'a', note: 'n', children: [{ id: 'b', note: 'm', children: [] }] } },
        received: { p: { id: 'a', children: [{ id: 'b', children: [] }] } },
        answer: { id: 'c', children: [] },
      },
    ],
  },
  {
    row: 'new literal',
    what: 'a new literal',
    check: 'compatible',
    before: A("level: 'low' | 'high'"),
    after: A("level: 'low' | 'middle' | 'high'"),
    oldToNew: [
      { request: { p: { level: 'high' } }, answer: { level: 'low' } },
      {
        request: { p: { level: 'low' } },
        answer: { level: 'middle' },
        fails: { code: 'INTERNAL', message: /TestService\.m.*response.*literal/u },
      },
      { request: { p: { level: 'low' } }, answer: { level: 'high' } },
    ],
    newToOld: [
      { request: { p: { level: 'high' } }, answer: { level: 'low' } },
      {
        request: { p: { level: 'middle' } },
        fails: { code: 'INVALID_ARGUMENT', message: /TestService\.m.*literal/u },
        unseen: true,
      },
    ],
  },
  {
    row: 'removed literal',
    what: 'a removed last literal',
    check: 'breaking',
    before: A("level: 'low' | 'high'"),
    after: A("level: 'low'"),
    oldToNew: [
      { request: { p: { level: 'low' } }, answer: { level: 'low' } },
      {
        request: { p: { level: 'high' } },
        fails: { code: 'INVALID_ARGUMENT', message: /TestService\.m.*literal/u },
        unseen: true,
      },
    ],
    newToOld: [{ request: { p: { level: 'low' } }, answer: { level: 'low' } }],
  },
  {
    row: 'new variant',
    what: 'a new variant of a union',
    check: 'compatible',
    before: A('event: E', "export type E = { kind: 'made'; id: string } | { kind: 'gone' };"),
    after: A(
      'event: E',
      "export type E = { kind: 'moved'; to: string } | { kind: 'made'; id: string; note?: string } | { kind: 'gone' };",
    ),
    oldToNew: [
      {
        request: { p: { event: { kind: 'gone' } } },
        answer: { event: { kind: 'made', id: 'a', note: 'n' } },
        got: { event: { kind: 'made', id: 'a' } },
      },
      {
        request: { p: { event: { kind: 'gone' } } },
        answer: { event: { kind: 'moved', to: 'x' } },
        fails: { code: 'INTERNAL', message: /TestService\.m.*variant 2/u },
      },
    ],
    newToOld: [
      { request: { p: { event: { kind: 'made', id: 'a' } } }, answer: { event: { kind: 'gone' } } },
      {
        request: { p: { event: { kind: 'moved', to: 'x' } } },
        fails: { code: 'INVALID_ARGUMENT', message: /TestService\.m.*variant 2/u },
        unseen: true,
      },
    ],
  },
  {
    row: 'new variant',
    what: 'a new member of a union of other types',
    check: 'compatible',
    before: A('value: string | number'),
    after: A('value: boolean | string | number'),
    oldToNew: [{ request: { p: { value: 'x' } }, answer: { value: 5 } }],
    newToOld: [
      { request: { p: { value: 5 } }, answer: { value: 'x' } },
      {
        request: { p: { value: true } },
        fails: { code: 'INVALID_ARGUMENT', message: /TestService\.m/u },
        unseen: true,
      },
    ],
  },
  {
    row: 'widened integer',
    what: 'a widened number',
    check: 'compatible',
    before: A('count: int16'),
    after: A('count: int32'),
    oldToNew: [
      { request: { p: { count: -7 } }, answer: { count: 32_767 } },
      {
        request: { p: { count: 1 } },
        answer: { count: 40_000 },
        fails: { code: 'INTERNAL', message: /TestService\.m/u },
      },
    ],
    newToOld: [
      { request: { p: { count: 300 } }, answer: { count: 5 } },
      {
        request: { p: { count: 40_000 } },
        fails: { code: 'INVALID_ARGUMENT', message: /TestService\.m/u },
        unseen: true,
      },
    ],
  },
  {
    row: 'new optional parameter',
    what: 'a new optional parameter',
    check: 'compatible',
    before: withMethods('m(): Promise<string>'),
    after: withMethods('m(note?: string): Promise<string>'),
    oldToNew: [{ received: {}, answer: 'x' }],
    newToOld: [{ request: { note: 'n' }, received: EMPTY_REQUEST, answer: 'x' }],
  },
  {
    row: 'removed optional parameter',
    what: 'parameters that moved, and one that was removed',
    check: 'compatible',
    before: withMethods('m(a: string, b: number, c?: string, d?: string): Promise<string>'),
    after: withMethods('m(b: number, a: string, d?: string): Promise<string>'),
    oldToNew: [{ request: { a: 'x', b: 1, c: 'y', d: 'z' }, received: { a: 'x', b: 1, d: 'z' }, answer: 'x' }],
    newToOld: [{ request: { a: 'x', b: 1, d: 'z' }, answer: 'x' }],
  },
  {
    row: 'new error type',
    what: 'a service with a new error type',
    check: 'compatible',
    before: withMethods('m(): Promise<string>'),
    after:
      'export interface TestService extends Service<E> { m(): Promise<string> }\nexport interface E { reason: string }',
    oldToNew: [
      { answer: 'x' },
      {
        answer: new RpcError('ABORTED', 'no', { details: { reason: 'r' } }),
        fails: { code: 'ABORTED', message: /no/u },
      },
    ],
    newToOld: [{ answer: 'x' }],
  },
  {
    row: 'removed variant',
    what: 'a removed last member of a union',
    check: 'breaking',
    says: /^breaking: TestService\.m: E no longer has the member "gone"$/u,
    before: A('event: E', "export type E = { kind: 'made'; id: string } | { kind: 'kept' } | { kind: 'gone' };"),
    after: A('event: E', "export type E = { kind: 'made'; id: string } | { kind: 'kept' };"),
    oldToNew: [
      { request: { p: { event: { kind: 'kept' } } }, answer: { event: { kind: 'made', id: 'a' } } },
      {
        request: { p: { event: { kind: 'gone' } } },
        fails: { code: 'INVALID_ARGUMENT', message: /TestService\.m.*variant 2/u },
        unseen: true,
      },
    ],
    newToOld: [{ request: { p: { event: { kind: 'kept' } } }, answer: { event: { kind: 'made', id: 'a' } } }],
  },
  {
    row: 'removed error type',
    what: 'a removed error type',
    check: 'compatible',
    says: /^compatible: TestService\.m: error was removed$/u,
    before: withError('export interface E { reason: string }'),
    after: withMethods('m(): Promise<string>'),
    oldToNew: [{ answer: 'x' }, { answer: new RpcError('ABORTED', 'no'), fails: { code: 'ABORTED', message: /no/u } }],
    newToOld: [{ answer: 'x' }],
  },
  {
    row: 'changed error type',
    what: 'an error type with a new optional field',
    check: 'compatible',
    before: withError('export interface E { reason: string }'),
    after: withError('export interface E { reason: string; hint?: string }'),
    oldToNew: [
      {
        answer: new RpcError('ABORTED', 'no', { details: { reason: 'r', hint: 'h' } }),
        fails: { code: 'ABORTED', message: /no/u, details: { reason: 'r' } },
      },
    ],
    newToOld: [
      {
        answer: new RpcError('ABORTED', 'no', { details: { reason: 'r' } }),
        fails: { code: 'ABORTED', message: /no/u, details: { reason: 'r' } },
      },
    ],
  },
  {
    row: 'new method',
    what: 'a new method',
    check: 'compatible',
    says: /^compatible: TestService\.n is a new method$/u,
    before: withMethods('m(): Promise<string>'),
    after: withMethods('n(): Promise<string>; m(): Promise<string>'),
    oldToNew: [{ answer: 'x' }],
    newToOld: [
      { answer: 'x' },
      { method: 'n', fails: { code: 'UNIMPLEMENTED', message: /TestService\.n/u }, unseen: true },
    ],
  },
  {
    row: 'removed method',
    what: 'a removed method',
    check: 'breaking',
    says: /^breaking: TestService\.n was removed$/u,
    before: withMethods('m(): Promise<string>; n(): Promise<string>'),
    after: withMethods('m(): Promise<string>'),
    oldToNew: [
      { answer: 'x' },
      { method: 'n', fails: { code: 'UNIMPLEMENTED', message: /TestService\.n/u }, unseen: true },
    ],
    newToOld: [{ answer: 'x' }],
  },
  {
    row: 'narrowed integer',
    what: 'a narrowed integer',
    check: 'breaking',
    says: /^breaking: TestService\.m: A\.count changed from uint32 to uint8$/u,
    before: A('count: uint32'),
    after: A('count: uint8'),
    oldToNew: [
      { request: { p: { count: 200 } }, answer: { count: 255 } },
      { request: { p: { count: 300 } }, fails: { code: 'INVALID_ARGUMENT', message: /TestService\.m/u }, unseen: true },
    ],
    newToOld: [{ request: { p: { count: 7 } }, answer: { count: 255 } }],
  },
  {
    row: 'new validation constraint',
    what: 'a new limit of a value',
    check: 'none',
    before: A('count: number'),
    after: A('/** @max 5 */ count: number'),
    oldToNew: [
      { request: { p: { count: 5 } }, answer: { count: 1 } },
      {
        request: { p: { count: 6 } },
        fails: { code: 'INVALID_ARGUMENT', message: /TestService\.m.*count/u },
        unseen: true,
      },
    ],
    newToOld: [{ request: { p: { count: 5 } }, answer: { count: 1 } }],
  },
  {
    row: 'removed validation constraint',
    what: 'a removed limit of a value',
    check: 'none',
    before: A('/** @max 5 */ count: number'),
    after: A('count: number'),
    oldToNew: [{ request: { p: { count: 5 } }, answer: { count: 1 } }],
    newToOld: [
      { request: { p: { count: 5 } }, answer: { count: 1 } },
      {
        request: { p: { count: 6 } },
        fails: { code: 'INVALID_ARGUMENT', message: /TestService\.m.*count/u },
        unseen: true,
      },
    ],
  },
  {
    row: '`void` to a result',
    what: 'an answer where there was none',
    check: 'breaking',
    says: /^breaking: TestService\.m: response changed from void to string$/u,
    before: withMethods('m(): Promise<void>'),
    after: withMethods('m(): Promise<string>'),
    oldToNew: [{ answer: 'x', got: undefined }],
    newToOld: refused(/TestService\.m .*response is string here and missing there/u),
  },
  {
    row: 'a result to `void`',
    what: 'removed response',
    check: 'breaking',
    says: /^breaking: TestService\.m: response changed from string to void$/u,
    before: withMethods('m(): Promise<string>'),
    after: withMethods('m(): Promise<void>'),
    oldToNew: refused(/TestService\.m .*response is string here and missing there/u),
    newToOld: [{ answer: 'x', got: undefined }],
  },
];
