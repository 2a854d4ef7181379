import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { readFields, readForm, readQuery } from '../../../../src/codecs/json/read-fields.ts';

describe('a request that is made from fields', () => {
  it('parses its layout once, however many fields there are', () => {
    let reads = 0;
    const layout = {
      shapes: [],
      get request() {
        reads++;
        return 'any';
      },
    };
    const fields = { a: 'one', b: 'two', c: 'three' };
    assert.deepEqual(readFields(Object.entries(fields), layout), fields);
    assert.equal(reads, 1);
  });

  for (const [type, text, value] of [
    ['any', '1234567890123456789', '1234567890123456789'],
    ['any', '-9007199254740991', -9_007_199_254_740_991],
    ['any', '12e999', '12e999'],
    ['json', '-1234567890123456789', '-1234567890123456789'],
    ['choice(string,number)', '1234567890123456789', '1234567890123456789'],
    ['choice(string,number)', '1.5', 1.5],
    ['number', '1e300', 1e300],
    ['undefinable(string)', 'null', 'null'],
    ['undefinable(nullable(string))', 'null', null],
  ] as const) {
    it(`reads ${text} for ${type} as ${JSON.stringify(value)}`, () => {
      assert.deepEqual(readFields([['a', text]], { request: `{a:${type}}`, shapes: [] }), { a: value });
    });
  }

  it('reads a field of a union by the variant that is named, also after it', () => {
    const layout = { request: '{by:<kind:"id"{value:number}|"name"{value:string}>}', shapes: [] };
    const read = (query: string): unknown => readFields(new URLSearchParams(query), layout);
    assert.deepEqual(read('by.value=7&by.kind=name'), { by: { kind: 'name', value: '7' } });
    assert.deepEqual(read('by.kind=id&by.value=7'), { by: { kind: 'id', value: 7 } });
  });

  it('refuses names with thousands of parts, also when they are spread over fields', () => {
    const fields = Array.from({ length: 50 }, (_, index) => [`a${index}${'.1'.repeat(50)}`, '1'] as const);
    assert.throws(() => readFields(fields, { request: 'any', shapes: [] }), /more than 2048 parts/);
  });

  it('refuses a name that is too deep to be sent, before it follows it', () => {
    assert.throws(
      () => readFields([[`a${'.a'.repeat(2_000)}`, '1']], { request: 'any', shapes: [] }),
      /nested that deep/,
    );
  });

  it('adds fields to the objects of other fields, but not to a value that was given as JSON', () => {
    const read = (query: string): unknown => readFields(new URLSearchParams(query), { request: 'any', shapes: [] });
    assert.deepEqual(read('a.b.c=1&a.b.d=2'), { a: { b: { c: 1, d: 2 } } });
    for (const query of ['a=[]&a.4294967294=x', 'a={"b":[]}&a.b.4294967294=x', 'a=[]&a.length=4294967295'])
      assert.throws(() => read(query), { code: 'INVALID_ARGUMENT', message: /is given twice/ });
  });
});

describe('a query', () => {
  const request =
    '{tags:list(string),ids?:set(int32),rows?:list(list(int32)),one?:choice(string,list(string)),at?:{city:string},note?:nullable(string),day?:nullable(date),maybe?:nullable(list(bytes)),other?:any}';
  const read = (query: string): unknown => readQuery(new URLSearchParams(query), { request, shapes: [] });

  for (const [query, fields] of [
    ['', {}],
    ['tags=a', { tags: ['a'] }],
    ['tags=a,b', { tags: ['a,b'] }],
    ['tags=1&ids=1&tags=null&ids=2', { tags: ['1', 'null'], ids: [1, 2] }],
    ['tags=["a","b"]', { tags: ['a', 'b'] }],
    ['tags=[a,b]', { tags: '[a,b]' }],
    ['tags[]=a&tags[]=b', { tags: ['a', 'b'] }],
    ['rows=[1]&rows=[2,3]', { rows: [[1], [2, 3]] }],
    ['one=a', { one: 'a' }],
    ['one=a&one=b', { one: ['a', 'b'] }],
    ['at[city]=Rome', { at: { city: 'Rome' } }],
    ['note=Ada&day=2026-12-17', { note: 'Ada', day: '2026-12-17' }],
    ['note=null&day=null&maybe=null', { note: null, day: null, maybe: null }],
    ['maybe=AQID', { maybe: ['AQID'] }],
    ['other=1&other=a', { other: [1, 'a'] }],
  ] as const) {
    it(`"${query}" is ${JSON.stringify(fields)}`, () => assert.deepEqual(read(query), { tags: [], ...fields }));
  }

  it('may repeat only the name of a list', () => assert.throws(() => read('note=a&note=b'), /note is given twice/));
});

describe('what a client leaves out', () => {
  const layoutOf = (request: string) => ({ request, shapes: [] });
  for (const [type, form, expected] of [
    ['{a:boolean,b:nullable(boolean),c?:boolean}', '', { a: false, b: false }],
    ['{a:{b:{hd:boolean,tags:list(string)}},c?:{hd:boolean}}', '', { a: { b: { hd: false, tags: [] } } }],
    ['{a?:{hd:boolean,tags:list(string)}}', 'a.tags[]=x', { a: { hd: false, tags: ['x'] } }],
    ['{a:{width?:number}}', 'a[width]=', { a: {} }],
    ['{a:record({hd:boolean,loud:boolean})}', 'a.x.hd=on', { a: { x: { hd: true, loud: false } } }],
    ['{a:{hd:boolean}}', 'a={}', { a: {} }],
  ] as const)
    it(`of the form "${form}" for ${type} is filled in, if it is required`, () => {
      assert.deepEqual(readForm([], new URLSearchParams(form), layoutOf(type)), expected);
    });

  it('of a query is an empty list at every depth, but never false', () => {
    assert.deepEqual(readQuery([], layoutOf('{a:{hd:boolean,tags:list(string)}}')), { a: { tags: [] } });
  });
});
