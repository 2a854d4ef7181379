import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  compareLayouts,
  LAYOUT_CHANGES,
  type LayoutDifference,
} from '../../../../src/codecs/layout/compare-layouts.ts';
import { type MethodSchema, readLayoutType } from '../../../../src/codecs/layout/layout.ts';
import { compareDescribed } from '../../../../src/codegen/evolution/subtypes.ts';

function schema(request: string, types: Readonly<Record<string, string>> = {}): MethodSchema {
  const read = Object.entries(types).map(([name, text]) => [name, readLayoutType(text)] as const);
  return {
    kind: 'unary',
    request: readLayoutType(request),
    response: undefined,
    error: undefined,
    types: new Map(read),
  };
}

function changes(first: string, second: string): string[] {
  return compareLayouts(schema(first), schema(second), { compareDescribed }).map(
    ({ change, path }: LayoutDifference) => `${change} ${path}`,
  );
}

const PAIRS: readonly (readonly [first: string, second: string, ...expected: string[]])[] = [
  ['{a:string}', '{a:string}'],
  ['{a:string,b?:number}', '{a:string}', 'optionalRemoved request.b'],
  ['{a?:string,b?:number}', '{-a?:string,b?:number}', 'optionalRemoved request.a'],
  ['{-a?:string,b?:number}', '{a?:string,b?:number}', 'optionalRestored request.a'],
  ['{-a?:list(object)}', '{a?:list({x:number})}', 'optionalRestored request.a'],
  ['{-a?:string}', '{a?:number}', 'optionalRestored request.a', 'typeChanged request.a'],
  ['{-a?:string}', '{}', 'optionalRemoved request.a'],
  ['{a?:string,b?:number}', '{b?:number}', 'optionalMoved request.a'],
  ['{a?:string}', '{b?:string}', 'optionalMoved request.a'],
  ['{a:string,b:number}', '{b:number,a:string}', 'requiredMoved request.a'],
  ['{a:string,b:number}', '{a:string,c:number}', 'renamed request.b'],
  [
    '{a:string,b:number}',
    '{c:number}',
    'requiredRemoved request.a',
    'requiredRemoved request.b',
    'requiredAdded request.c',
  ],
  ['{a?:string,b?:string}', '{a:string,b?:string}', 'becameRequired request.a'],
  ['{a:string,-a?:string,b?:string}', '{a:string,b?:string}', 'optionalMoved request.a'],
  ['{a:string,b?:string}', '{a:string,-a?:string,b?:string}', 'optionalMoved request.b'],
  ['"a"|"b"', '"a"|"b"|"c"', 'literalAdded request'],
  ['1|2', '2|1', 'literalMoved request'],
  ['list(int8)', 'list(int16)', 'widened request[]'],
  ['map(string,uint32)', 'map(string,uint16)', 'narrowed request[]'],
  ['int8', 'uint16', 'typeChanged request'],
  ['int32', 'number', 'typeChanged request'],
  ['tuple(string,number)', 'tuple(string,number,optional(string))', 'typeChanged request'],
  ['choice(string,number)', 'choice(string,number,boolean)', 'variantAdded request'],
  ['choice(string,number)', 'choice(number,string)', 'typeChanged request[0]', 'typeChanged request[1]'],
  [
    '<k:"a"{x:string}|"b"{}>',
    '<k:"a"{x:string,y?:number}|"b"{}|"c"{}>',
    'variantAdded request',
    'optionalAdded request(a).y',
  ],
  ['anyOf(list(string),list(int8))', 'anyOf(list(number),list(string))', 'valuesAdded request'],
  ['open({a:string},json)', 'open({a:string,b:string},json)', 'valuesRemoved request'],
  ['anyOf({a:1},{a:1,b?:1})', 'anyOf({a:1},{a:1,b?:1,c:1})', 'propertiesLost request'],
  ['#missing', 'string', 'typeChanged request'],
];

for (const [first, second, ...expected] of PAIRS) {
  test(`${first} and ${second} differ in ${expected.length === 0 ? 'nothing' : expected.join(' and ')}`, () => {
    assert.deepEqual(changes(first, second), expected);
  });
}

test('every change but those of answers and errors and of size is in this table', () => {
  const tested = new Set(
    PAIRS.flatMap(([first, second]) =>
      compareLayouts(schema(first), schema(second), { compareDescribed }).map(({ change }) => change),
    ),
  );
  const untested = Object.keys(LAYOUT_CHANGES).filter((change) => !tested.has(change as LayoutDifference['change']));
  assert.deepEqual(untested.sort(), [
    'answerAdded',
    'answerRemoved',
    'becameOptional',
    'discriminantChanged',
    'errorAdded',
    'errorRemoved',
    'kindChanged',
    'literalRemoved',
    'tooLarge',
    'variantMoved',
    'variantRemoved',
  ]);
});

test('types that contain themselves are compared to their end', () => {
  const first = schema('#0', { 0: '{next?:#0,x:number}' });
  const second = schema('#0', { 0: '{next?:#1,x:number}', 1: '{next?:#0,x:string}' });
  assert.deepEqual(
    compareLayouts(first, second).map(({ path }) => path),
    ['request.next.x'],
  );
});

test('references in a circle end the comparison', () => {
  const circle = schema('#a', { a: '#b', b: '#a' });
  assert.deepEqual(
    compareLayouts(circle, schema('string')).map(({ change }) => change),
    ['typeChanged'],
  );
});

test('a description that would take long is told to be too large, once', () => {
  const many = Object.fromEntries(
    Array.from({ length: 300 }, (_, i) => [i, `{${Array.from({ length: 300 }, (_x, j) => `f${j}:#${j}`).join(',')}}`]),
  );
  const differences = compareLayouts(schema('#0', many), schema('#0', many));
  assert.deepEqual(
    differences.map(({ change }) => change),
    ['tooLarge'],
  );
});

test('a type that contains itself, or doubles with each reference, is shown in a few words', () => {
  const itself = schema('#0', { 0: 'list(#0)' });
  const doubling = schema(
    '#0',
    Object.fromEntries(Array.from({ length: 60 }, (_, i) => [i, `tuple(#${i + 1},#${i + 1})`])),
  );
  assert.deepEqual(
    [itself, doubling].map((hostile) => compareLayouts(schema('string'), hostile)[0]?.second),
    ['list(list)', 'tuple(tuple, tuple)'],
  );
});

test('a long type that is referred to many times is not spelled out each time', () => {
  for (const long of [`${'1|'.repeat(500)}1`, 'x'.repeat(1_000), `${'x'.repeat(1_000)}()`]) {
    const [difference] = compareLayouts(schema('string'), schema(`tuple(${'#0,'.repeat(99)}#0)`, { 0: long }));
    assert.ok((difference?.second.length ?? 0) < 5_000);
  }
});

test('a long type under many names is too large to compare', () => {
  const names = Array.from({ length: 400 }, (_, i) => `#${i + 1}`);
  const aliases = Object.fromEntries(names.map((name) => [name.slice(1), '#0']));
  for (const long of [`${'1|'.repeat(500)}1`, 'x'.repeat(10_000)]) {
    const differences = compareLayouts(
      schema(`tuple(${names.map(() => 1)})`),
      schema(`tuple(${names})`, { ...aliases, 0: long }),
    );
    assert.equal(differences.at(-1)?.change, 'tooLarge');
  }
});
