import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { type RequestSources, readRequest } from '../../../../src/cli/calls/read-request.ts';
import type { MethodLayout } from '../../../../src/codecs/layout/method.ts';

const layout: MethodLayout = {
  request:
    '{name:string,age?:nullable(uint8),id:uint64,photo:bytes,level:"low"|"high"|3,isNew:boolean,at:#0,labels:record(string),lines:list(int32)}',
  shapes: ['{city:string,next?:#0}'],
};
const sources: RequestSources = {
  files: [],
  readFile: (path) => Buffer.from(`content of ${path}`),
  isFile: (path) => path.startsWith('a.'),
  warn: assert.fail,
};
const read = (...args: readonly string[]): unknown => readRequest(args, layout, sources);

describe('the arguments of rpcnet call', () => {
  for (const [args, request] of [
    [[], {}],
    [['name=1', 'age=1'], { name: '1', age: 1 }],
    [['name=a=b c'], { name: 'a=b c' }],
    [['name=null', 'age=null'], { name: 'null', age: null }],
    [['id=18446744073709551615'], { id: '18446744073709551615' }],
    [['photo=hi'], { photo: 'aGk=' }],
    [['photo=@a.png'], { photo: Buffer.from('content of a.png').toString('base64') }],
    [['level=low'], { level: 'low' }],
    [['level=3', 'isNew=true'], { level: 3, isNew: true }],
    [['at.city=Rome', 'at.next.city=Oslo'], { at: { city: 'Rome', next: { city: 'Oslo' } } }],
    [['labels.__proto__=x'], { labels: Object.fromEntries([['__proto__', 'x']]) }],
    [['lines=[1,2]'], { lines: [1, 2] }],
    [['lines=1', 'lines=2'], { lines: [1, 2] }],
    [['name=@ada'], { name: '@ada' }],
    [['{"name":"@a.txt"}'], { name: '@a.txt' }],
    [['{"name":"Ada"}'], { name: 'Ada' }],
  ] as const) {
    it(`${JSON.stringify(args)} is ${JSON.stringify(request)}`, () => assert.deepEqual(read(...args), request));
  }

  for (const [arg, message] of [
    ['nam=Ada', 'no such field: nam; expected name, age, id, photo, level, isNew, at, labels, lines'],
    ['at.town=Rome', 'no such field: at.town; expected city, next'],
    ['name.first=Ada', 'no such field: name.first; there are none'],
    [
      'name=@a.txt',
      '@a.txt could be a text or a file: for the content of the file, write --file name=a.txt; for the text itself, give the request as JSON',
    ],
    ['@a.json', 'expected name=value or one JSON object (for a file of JSON: - < a.json), got @a.json'],
    ['', 'expected name=value or one JSON object, got nothing'],
    ['Ada', 'expected name=value or one JSON object, got Ada'],
  ] as const) {
    it(`${arg} is refused with what was expected`, () =>
      assert.throws(
        () => read(arg),
        (error) => error instanceof RpcError && error.code === 'INVALID_ARGUMENT' && error.message === message,
      ));
  }
});

describe('a file for a field of rpcnet call', () => {
  it('is text or bytes, as the field is', () => {
    const request = readRequest(['age=1'], layout, { ...sources, files: ['name=a=b.txt', 'photo=a.png'] });
    assert.deepEqual(request, {
      age: 1,
      name: 'content of a=b.txt',
      photo: Buffer.from('content of a.png').toString('base64'),
    });
  });

  it('is one item of a list, unless it has JSON', () => {
    const lists = { request: '{texts:list(string),photos:list(bytes),ids:list(int32)}', shapes: [] };
    const request = readRequest(['photos=@[a'], lists, {
      ...sources,
      files: ['texts=a', 'ids=[1,2]'],
      readFile: (path) => Buffer.from(path),
    });
    assert.deepEqual(request, { photos: ['W2E='], texts: ['a'], ids: [1, 2] });
  });

  it('is pointed out when a text looks like the name of one', () => {
    const warnings: string[] = [];
    assert.deepEqual(readRequest(['name=@b.txt'], layout, { ...sources, warn: (text) => warnings.push(text) }), {
      name: '@b.txt',
    });
    assert.deepEqual(warnings, ['@b.txt is sent as that text; for the content of the file, write --file name=b.txt']);
  });

  it('cannot be added to JSON', () => {
    assert.throws(
      () => readRequest(['{}'], layout, { ...sources, files: ['name=a.txt'] }),
      /--file cannot add to JSON/,
    );
  });
});

describe('the arguments of rpcnet call for a service without generated code', () => {
  for (const [request, args, value] of [
    ['any(any)', [], undefined],
    ['any(any)', ['Ada'], 'Ada'],
    ['any(any)', ['7'], 7],
    ['any(any)', ['name=Ada', 'age=36', 'home.city=London'], { name: 'Ada', age: 36, home: { city: 'London' } }],
    ['any(string)', ['7'], '7'],
    ['any(string)', ['a=b'], 'a=b'],
    ['any(string)', [], undefined],
    ['any(list(number))', ['[1,2]'], [1, 2]],
    ['any({name:string,home?:any})', ['name=7', 'home.id=7'], { name: '7', home: { id: 7 } }],
    ['any({name:string})', [], {}],
  ] as const) {
    it(`${JSON.stringify(args)} is ${JSON.stringify(value)} for ${request}`, () =>
      assert.deepEqual(readRequest(args, { request, shapes: [] }, sources), value));
  }
});
