import assert from 'node:assert/strict';
import { describe, it, mock } from 'node:test';
import { scope, type } from 'arktype';
import * as v from 'valibot';
import { z } from 'zod';
import * as mini from 'zod/mini';
import { ByteReader } from '../../../src/util/byte-reader.ts';
import { requestCodec } from '../../../src/wire/standard-schema.ts';
import { type StandardSchema, Validator } from '../../../src/wire/validator.ts';
import { encode } from '../../support/codec-checks.ts';
import { garbageCollector } from '../../support/collect-garbage.ts';

/** Time passes only in the checks of these schemas. */
let now = 0;
function work(ms: number): true {
  now += ms;
  return true;
}

function receive(schema: StandardSchema, value: unknown, maxMessageBytes?: number): unknown {
  const codec = requestCodec('T.f', new Validator(schema, { now: () => now }));
  const reader = new ByteReader(encode(codec, value));
  return codec.decode(maxMessageBytes === undefined ? reader : reader.restrict(maxMessageBytes));
}

const USUAL = 4_194_304;
const texts = (count: number): string[] => new Array(count).fill('a');

describe("the memory of a stranger's request", () => {
  const memoryOf = (schema: StandardSchema, value: unknown): number => {
    const codec = requestCodec('T.f', new Validator(schema, { now: () => now }));
    const reader = new ByteReader(encode(codec, value)).restrict(USUAL);
    codec.decode(reader);
    return reader.memoryTaken;
  };
  const empties = new Array(200).fill({});

  it('includes the defaults of its schema', () => {
    const list = z.array(z.string()).default([]);
    assert.ok(memoryOf(z.array(z.object({ a: list, b: list, c: list })), empties) > 3 * memoryOf(z.array(z.object({})), empties));
  });

  it('includes the JSON that its schema parses', () => {
    assert.ok(memoryOf(v.pipe(v.string(), v.parseJson()), JSON.stringify(empties)) > 64 * empties.length);
  });

  it('is counted without listing a large object of the application each time', () => {
    const ownKeys = mock.fn(Reflect.ownKeys);
    const catalog = new Proxy(Object.fromEntries(texts(1_000).entries()), { ownKeys });
    const schema = v.pipe(
      v.string(),
      v.transform(() => catalog),
    );
    for (let request = 0; request < 3; request++) memoryOf(schema, 'id');
    assert.equal(ownKeys.mock.callCount(), 1);
  });

  it('includes a large graph of the application only once', () => {
    const teams = Array.from({ length: 100 }, () => Array.from({ length: 100 }, () => ({})));
    const schema = v.pipe(
      v.string(),
      v.transform(() => ({ teams })),
    );
    memoryOf(schema, 'x'.repeat(100_000));
    assert.ok(memoryOf(schema, 'x'.repeat(100_000)) < 4_096);
  });

  it('is counted without running getters', () => {
    const lazy = Object.defineProperty({}, 'url', { enumerable: true, get: () => assert.fail('it ran') });
    assert.ok(
      memoryOf(
        v.pipe(
          v.string(),
          v.transform(() => lazy),
        ),
        'id',
      ) > 0,
    );
  });

  it('includes little of a large object that the application had before', () => {
    const catalog: { self?: object; items: object[] } = { items: Array.from({ length: 10_000 }, () => ({})) };
    catalog.self = catalog;
    assert.ok(
      memoryOf(
        v.pipe(
          v.string(),
          v.transform(() => catalog),
        ),
        'id',
      ) < 4_096,
    );
  });
});

describe('a schema of zod that a function makes anew for each level', () => {
  /** A path of its own for each number. */
  const path = (number: number, depth = 20): object => (depth === 0 ? {} : { [number & 1 ? 'a' : 'b']: path(number >> 1, depth - 1) });
  const decoderOf = (schema: StandardSchema) => {
    const codec = requestCodec('T.f', new Validator(schema, { now: () => now }));
    return (value: unknown, isStranger = true): unknown => {
      const reader = new ByteReader(encode(codec, value));
      return codec.decode(isStranger ? reader.restrict(USUAL) : reader);
    };
  };
  const byLazy = (): z.ZodType => z.object({ a: z.lazy(byLazy).optional(), b: z.lazy(byLazy).optional() });
  const byGetter = (): z.ZodType =>
    z.object({
      get a() {
        return byGetter().optional();
      },
      get b() {
        return byGetter().optional();
      },
    });

  for (const [how, make] of Object.entries({ lazy: byLazy, getters: byGetter })) {
    it(`stops growing for strangers through ${how}, and still takes what it has parts for`, () => {
      const decode = decoderOf(make());
      assert.throws(() => {
        for (let number = 0; number < 2_000; number++) decode(path(number));
      }, /has grown by over 32000 parts.*define it once/);
      assert.deepEqual(decode(path(1)), path(1));
      assert.deepEqual(decode(path(1_999), false), path(1_999));
      assert.equal(z.config().postProcessor, undefined);
    });
  }

  it('takes requests however many schemas a check has made and not used', () => {
    const unused = z.string().refine(() => Array.from({ length: 5_000 }, () => mini.string()));
    const list = (): z.ZodType => z.object({ text: unused.optional(), next: z.lazy(list).optional() });
    const decode = decoderOf(list());
    for (let round = 0; round < 14; round++) assert.deepEqual(decode({ text: 'a' }), { text: 'a' });
  });

  it('is not what a large finite schema is taken for', () => {
    const fields = () => Object.fromEntries([...'abcdefghijklmnopqrst'].map((key) => [key, z.string().optional()]));
    const names = Array.from({ length: 500 }, (_, index) => `type${index}`);
    const decode = decoderOf(z.object(Object.fromEntries(names.map((name) => [name, z.lazy(() => z.object(fields())).optional()]))));
    for (const name of names) assert.deepEqual(decode({ [name]: {} }), { [name]: {} });
  });

  it('does not count the schemas that a check makes for its own use', () => {
    const text = z.string().refine((value) => z.string().safeParse(value).success);
    const list = (): z.ZodType => z.object({ texts: z.array(text), next: z.lazy(list).optional() });
    const decode = decoderOf(list());
    const nested = (depth: number): object => (depth === 0 ? { texts: texts(4_000) } : { texts: [], next: nested(depth - 1) });
    for (let depth = 0; depth < 10; depth++) assert.deepEqual(decode(nested(depth)), nested(depth));
  });
});

describe("a stranger's long list", () => {
  it('is refused as the length of an object, which zod would print for each limit', () => {
    const numbers = new Array(20_000).fill(0.5);
    assert.throws(() => receive(z.string().min(1).max(100), { length: numbers }, USUAL), /too much memory or time/);
    const value = { width: numbers, length: numbers.slice(0, 100) };
    assert.deepEqual(receive(z.unknown(), value, USUAL), value);
  });
});

describe("the issues of a stranger's large request", () => {
  it('are cut down before zod gets them, because older versions turn them all into text', () => {
    let seen: unknown;
    const error = ({ errors, path }: { readonly errors?: unknown; readonly path?: PropertyKey[] | undefined }): string => {
      seen = [errors, String(path).length];
      return 'no tags';
    };
    const tags = z.record(z.string(), z.union([z.string(), z.array(z.string())], { error }));
    assert.throws(() => receive(tags, { ['k'.repeat(8_000)]: new Array(1_000).fill(0) }, USUAL), /no tags/);
    assert.deepEqual(seen, [[], 256]);
  });
});

describe("JSON in a stranger's text", () => {
  const zeros = JSON.stringify(new Array(40_000).fill(0));

  it('stops zod at the first mistake', () => {
    let checks = 0;
    const item = z.custom(() => checks++ < 0);
    const tags = z.preprocess((text) => JSON.parse(String(text)), z.array(item));
    assert.throws(() => receive(tags, zeros, USUAL));
    assert.equal(checks, 1);
  });

  const parsed = type('string.json.parse');
  const tooMany = JSON.stringify(new Array(100_000).fill({}));
  const parse = (text: string): unknown => JSON.parse(text);

  const parsing: Record<string, StandardSchema> = {
    'a transformation of zod': z.string().transform(parse),
    'a check of zod': z.string().superRefine((text) => void parse(text)),
    'a format of zod': z.stringFormat('json', (text) => parse(text) !== undefined),
    'a codec of zod': z.codec(z.string(), z.unknown(), { decode: parse, encode: String }),
    "valibot's parseJson": v.lazy(() => v.pipe(v.string(), v.parseJson())),
    "arktype's string.json": type('string.json'),
    "arktype's string.json.parse": parsed,
  };
  for (const [name, schema] of Object.entries(parsing))
    it(`counts towards the budget with ${name}`, () => {
      assert.throws(() => receive(schema, tooMany, USUAL), /its text is JSON with too many values/);
      receive(schema, zeros, USUAL);
    });

  it('counts in a recursive schema, and in many short texts', () => {
    const { outer } = scope({ outer: { 'inner?': 'inner' }, inner: { 'outer?': 'outer', 'json?': parsed } }).export();
    assert.throws(() => receive(outer, { inner: { json: tooMany } }, USUAL), /too many values/);
    assert.throws(() => receive(parsed.array(), new Array(5_000).fill(JSON.stringify(new Array(30).fill(0))), USUAL), /too many values/);
  });

  it('has its strings charged like any text, however they are escaped', () => {
    const url = `"\\u0068ttp://${'é'.repeat(10_000)}"`;
    for (const text of [url, `{"url":${url}}`, JSON.stringify([`[${url}]`])])
      assert.throws(() => receive(parsed, text, USUAL), /its URLs would take too long/);
    assert.throws(() => receive(parsed, JSON.stringify({ inner: tooMany }), USUAL), /too many values/);
  });

  it('cannot have endless keys or digits, or many international host names', () => {
    assert.throws(() => receive(parsed, `{"${'k'.repeat(16_384)}":0}`, USUAL), /key/);
    assert.throws(() => receive(parsed, `[0.${'1'.repeat(2_000_000)}]`, USUAL), /too many values/);
    assert.throws(() => receive(parsed, JSON.stringify(new Array(1_000).fill(`http://${'é'.repeat(57)}`)), USUAL), /its URLs/);
  });

  it('cannot have long text deep inside lists, which a check of its length would copy at each level', () => {
    const nested = (open: string, close: string): string => `${open.repeat(60)}"${'1'.repeat(1_000_000)}"${close.repeat(60)}`;
    assert.throws(() => receive(parsed, nested('[', ',1]'), USUAL), /too many values/);
    assert.throws(() => receive(parsed, '['.repeat(5_000) + ']'.repeat(5_000), USUAL), /too many values/);
    receive(parsed, nested('{"a":[', ']}'), USUAL);
  });

  it('is looked for without calling a function that makes a default', () => {
    const schema = z.string().default(() => assert.fail('no default is needed'));
    assert.equal(receive(schema, zeros, USUAL), zeros);
  });

  it('does not count where nothing can parse it, nor after the end of its first value', () => {
    for (const schema of [z.string().trim(), v.pipe(v.string(), v.trim()), type('string')]) receive(schema, tooMany, USUAL);
    receive(z.string().refine(Boolean), `[log]\n${'1,2,3\n'.repeat(100_000)}`, USUAL);
  });

  it('stops arktype at the first mistakes', () => {
    let checks = 0;
    const item = type('number').narrow(() => checks++ < 0);
    const { tree } = scope({ tree: { 'trees?': 'tree[]', 'items?': item.array() } }).export();
    assert.throws(() => receive(parsed.pipe(item.array()), zeros, USUAL));
    assert.throws(() => receive(parsed.pipe(tree), `{"trees":[${'{},'.repeat(2_000)}{"items":${zeros}}]}`, USUAL));
    const failing = type('string').pipe((_, traversal) => traversal.error(`check ${checks++}`));
    assert.throws(() => receive(failing.array(), new Array(5_000).fill('a'), USUAL));
    assert.ok(checks < 20, `${checks} checks`);
  });

  it("still gets arktype's transformations, unions and defaults", () => {
    const schema = type({ json: parsed.to('string[] | number[]'), count: 'number = 1' });
    assert.deepEqual(receive(schema, { json: zeros }, USUAL), { json: parse(zeros), count: 1 });
  });

  it('is not quoted in full', () => {
    assert.throws(
      () => receive(v.number(), zeros),
      ({ message }: Error) => message.length < 1_100,
    );
  });
});

describe("a stranger's long text", () => {
  const url = `http://a/${'a'.repeat(20_000)}`;

  for (const [what, schema] of [
    ['a JWT', z.jwt()],
    ['text with a maximum', z.string().max(100).normalize()],
    ['a URL that may be null', z.url().max(100).nullable()],
  ] as const) {
    it(`is not checked as ${what}`, () => {
      const links = z.object({ links: z.array(schema) });
      assert.throws(() => receive(links, { links: [url] }, USUAL), /request\.links\[0\]: the text has over 8192 characters/);
    });
  }

  it('is held against the schema of additional properties', () => {
    assert.throws(() => receive(z.object({ a: z.number() }).catchall(z.url().max(100)), { url }, USUAL), /request\.url: the text has over/);
  });

  it('is not normalized if it has thousands of combining marks in a row', () => {
    const helper = (text: string): string => text.normalize('NFKC');
    const hindi = 'नमस्ते दुनिया, यह एक परीक्षण है। '.repeat(5_000).normalize();
    const schemas = [
      z.string().normalize(),
      z.string().transform((text) => helper(text)),
      v.pipe(v.string(), v.normalize()),
      v.pipe(
        v.string(),
        v.transform((text) => text.normalize()),
      ),
      type('string.normalize'),
    ];
    for (const marks of ['\u0301\u0316', '\uff9e\u0301', '\u{1d16d}\u{1d165}']) {
      const text = `a${marks.repeat(2_000)}`;
      for (const schema of schemas) assert.throws(() => receive(schema, text, USUAL), /too many combining marks in a row/);
      assert.equal(receive(z.string(), text, USUAL), text);
    }
    for (const schema of schemas) assert.equal(receive(schema, hindi, USUAL), hindi);
  });

  it('is held against the member of a union that its tag names', () => {
    const part = z.discriminatedUnion('kind', [
      z.object({ kind: z.literal('none') }),
      z.object({ kind: z.literal('link'), url: z.url().max(100) }),
    ]);
    assert.throws(() => receive(part, { kind: 'link', url }, USUAL), /request\.url: the text has over/);
    assert.deepEqual(receive(part, { kind: 'none', url }, USUAL), { kind: 'none' });
  });

  it('is searched for in time that does not grow with the width of the schema', () => {
    const wide = type(Object.fromEntries(Array.from({ length: 200 }, (_, at) => [`f${at}?`, 'string']))).array();
    const validator = new Validator(wide, { now: () => now });
    const { items } = validator.inputJson as { items: { properties: object } };
    let reads = 0;
    items.properties = new Proxy(items.properties, { get: () => void reads++ });
    const codec = requestCodec('T.f', validator);
    const request = [...new Array(1_000).fill({}), { f0: url }];
    assert.deepEqual(codec.decode(new ByteReader(encode(codec, request)).restrict(USUAL)), request);
    assert.equal(reads, 1);
  });

  it('pays for each member of a union that is tried in the search', () => {
    const members = Array.from({ length: 200 }, (_, at) => z.object({ kind: z.literal(at), url: z.string().optional() }));
    const list = z.array(z.union(members)).max(10);
    const request = (count: number): unknown[] => [...new Array(count).fill({ kind: 199 }), { kind: 0, url }];
    assert.deepEqual(receive(list, request(9), USUAL), request(9));
    assert.throws(() => receive(list, request(2_000), USUAL), /too much memory or time/);
  });

  it('is not split into words or graphemes, unless a maximum comes first', () => {
    const short = v.pipe(v.string(), v.maxLength(2_000));
    for (const check of [v.maxGraphemes<string, 280>(280), v.maxWords<string, 'en', 100>('en', 100)]) {
      const post = (text: v.GenericSchema<string>) => v.object({ caption: v.optional(v.pipe(text, check)), link: v.string() });
      assert.throws(() => receive(post(v.string()), { caption: url, link: '' }, USUAL), /would take too long; .* put maxLength before/);
      assert.deepEqual(receive(post(short), { caption: 'a', link: url }, USUAL), { caption: 'a', link: url });
    }
  });

  it('is checked if the schema allows its length', () => {
    const image = `data:image/png;base64,${'A'.repeat(20_000)}`;
    assert.equal(receive(z.url(), image, USUAL), image);
    for (const schema of [z.string(), z.url(), z.url().max(30_000), z.union([z.string().max(5), z.string()])])
      assert.equal(receive(schema, url, USUAL), url);
  });
});

describe("a stranger's URL", () => {
  const label = (length: number): string => String.fromCharCode(...Array.from({ length }, (_, at) => 0x4e00 + at));
  const anyUrl = v.pipe(v.string(), v.url());

  for (const [what, schema, value] of [
    ['one long host name', anyUrl, `http://${label(5_000)}`],
    ['many host names', z.array(z.url()), new Array(100).fill(`https://${label(500)}/`)],
    ['a host name in a key', z.record(z.url(), z.null()), { [`wss://${label(5_000)}`]: null }],
    ['an escaped host name', anyUrl, `http://${encodeURIComponent(label(5_000))}`],
    ['a scheme in disguise', anyUrl, `\u0001 H\tTtp\n:\\\r/${label(5_000)}`],
    ['a million at signs', anyUrl, `http://${'@'.repeat(1_000_000)}a`],
    ['Punycode', anyUrl, `http://xn-\t-${'a'.repeat(5_000)}`],
  ] as const) {
    it(`is not parsed with ${what}`, () => {
      assert.throws(() => receive(schema, value, USUAL), /its URLs would take too long to parse: one has a host name of \d+ characters/);
    });
  }

  for (const [what, schema, value] of [
    ['many double dots', z.httpUrl(), `https://a.com/%20${'a'.repeat(200_000)}${'//..'.repeat(50_000)}`],
    ['double dots in disguise', anyUrl, `file://h/${'a'.repeat(200_000)}${'\\\\\t%\n2E\r.'.repeat(20_000)}`],
    ['double dots and any scheme', anyUrl, `x\t-y:\n/${'é'.repeat(200_000)}${'//..'.repeat(50_000)}`],
    ['a scheme that is one in lower case', anyUrl, `\u212a:/%20${'a'.repeat(200_000)}${'//..'.repeat(50_000)}`],
    ['many tabs', z.url(), `note:${'a\t'.repeat(200_000)}`],
    ['many dashes, as base64url', z.string().trim().base64url(), ` ${'-_'.repeat(100_000)}`],
  ] as const) {
    it(`is not checked with ${what}`, () => {
      assert.throws(() => receive(schema, value, USUAL), /checking its text would take too long: it has \d+ characters/);
    });
  }

  it('is not what a long document is taken for', () => {
    for (const text of ['name: ../../a\n'.repeat(200_000), 'https://a.com/%C3%A9/.a\n'.repeat(50_000), '_'.repeat(200_000)])
      assert.ok(receive(z.string(), text, USUAL) === text);
  });

  it('counts for each object that has it as a key', () => {
    const records = new Array(100).fill({ [`http://${label(700)}`]: null });
    assert.throws(() => receive(v.array(v.record(anyUrl, v.null())), records, USUAL), /too much memory or time/);
  });

  it('may have a long path, or be the start of a long text', () => {
    for (const text of [`http://例え.jp/${label(5_000)}`, `https://example.com ${`${label(60)}。`.repeat(100)}`])
      assert.equal(receive(z.string(), text, USUAL), text);
  });
});

describe('a schema that takes long', () => {
  const slowText = z.string().refine(() => work(0.1));
  const slowObject = z.object({ name: z.custom<string>(() => work(0.1)) });

  for (const [what, schema, value] of [
    ['checks of zod', z.array(slowText), texts(10_000)],
    ['checks of zod/mini', mini.array(mini.string().check(mini.refine(() => work(0.1)))), texts(10_000)],
    ['a record of zod', z.record(z.string(), slowObject), Object.fromEntries(texts(2_000).map((_, at) => [`k${at}`, { name: 'a' }]))],
    ['a union of valibot', v.array(v.union([v.number(), v.custom(() => work(0.1))])), texts(10_000)],
  ] as const) {
    it(`is stopped after 15 ms in ${what}`, () => {
      const before = now;
      assert.throws(() => receive(schema, value, USUAL), /its schema took more than 15 ms to check it; .* use a client certificate/);
      assert.ok(now - before < 22, `${now - before} ms`);
    });
  }

  it('is stopped in a recursive union, where 300 bytes take a billion steps, also with a certificate', () => {
    const kindOf = (kind: string) => v.custom((value) => work(0.1) && value === kind);
    const filter: v.GenericSchema = v.lazy(() =>
      v.union([v.string(), ...['and', 'or'].map((kind) => v.object({ of: v.array(filter), kind: kindOf(kind) }))]),
    );
    const nested = (depth: number): unknown => (depth === 0 ? 'a' : { of: [nested(depth - 1)], kind: 'or' });
    assert.deepEqual(receive(filter, nested(3), USUAL), nested(3));
    assert.throws(() => receive(filter, nested(30), USUAL), /more than 15 ms/);
    assert.throws(() => receive(filter, nested(30)), /more than 2000 ms to check it; send it in several messages$/);
  });

  const kinds = ['and', 'or'];
  // As in a process without the full zod, whose memo also serves zod/mini.
  const { memoizer } = mini.config();
  mini.config({ memoizer: undefined });
  const miniLazy: mini.ZodMiniType = mini.union([
    mini.string(),
    ...kinds.map((kind) => mini.object({ of: mini.lazy(() => miniLazy), kind: mini.literal(kind) })),
  ]);
  const miniGetter: mini.ZodMiniType = mini.union([
    mini.string(),
    ...kinds.map((kind) =>
      mini.object({
        get of() {
          return miniGetter;
        },
        kind: mini.literal(kind),
      }),
    ),
  ]);
  const miniAnew = (): mini.ZodMiniType =>
    mini.union([mini.string(), ...kinds.map((kind) => mini.object({ of: mini.lazy(miniAnew), kind: mini.literal(kind) }))]);
  mini.config({ memoizer });
  const operands = (of: v.GenericSchema): v.GenericSchema =>
    v.union([v.string(), ...kinds.map((kind) => v.object({ of, kind: v.literal(kind) }))]);
  const valibotCopied: v.GenericSchema = v.lazy(() => operands(v.message(valibotCopied, 'no operand')));
  const valibotAnew = (): v.GenericSchema => v.message(operands(v.lazy(valibotAnew)), 'no operand');
  const valibotPicked: v.GenericSchema = v.lazy((input) => (input ? v.message(operands(valibotPicked), 'no operand') : v.null()));
  const valibotLazy: v.GenericSchema = v.lazy(() =>
    v.union([v.string(), ...kinds.map((kind) => v.object({ of: valibotLazy, kind: v.literal(kind) }))]),
  );
  const valibotGetter: v.GenericSchema = v.object({
    get of() {
      return v.union([v.string(), v.intersect([valibotGetter, valibotGetter])]);
    },
    kind: v.literal('or'),
  });
  const valibotTwice: v.GenericSchema = v.lazy((input) =>
    typeof input === 'object' ? v.pipe(v.looseObject({ of: valibotTwice }), v.looseObject({ of: valibotTwice })) : v.string(),
  );

  for (const [what, schema] of Object.entries({
    'a pipe of valibot that depends on the value': valibotTwice,
    "zod/mini's lazy": miniLazy,
    'a getter of zod/mini': miniGetter,
    "lazy inside valibot's message": v.message(valibotLazy, 'no filter'),
    "a getter inside valibot's config": v.config(valibotGetter, { lang: 'en' }),
    "copies that valibot's message makes": v.message(valibotCopied, 'no filter'),
    'parts of valibot that are made anew': valibotAnew(),
    'parts of zod/mini that are made anew': miniAnew(),
    'parts of valibot that the value picks': v.lazy((input) => (input ? valibotPicked : v.null())),
  }))
    it(`is stopped where it reads no option: in recursion through ${what}`, () => {
      const nested = (depth: number): unknown => (depth === 0 ? 'a' : { of: nested(depth - 1), kind: 'or' });
      // Each look at this clock takes a millisecond.
      const codec = requestCodec('T.f', new Validator(schema, { now: () => now++ }));
      const decode = (depth: number): unknown => codec.decode(new ByteReader(encode(codec, nested(depth))).restrict(USUAL));
      assert.deepEqual(decode(3), nested(3));
      assert.throws(() => decode(16), /more than 15 ms/);
      assert.deepEqual((schema['~standard'].validate(nested(10)) as { value: unknown }).value, nested(10));
    });

  it('is stopped in recursion through sets, in parts that are made anew', () => {
    const anew = (): v.GenericSchema => v.message(v.union([v.set(v.lazy(anew)), v.set(v.lazy(anew))]), 'no set');
    const nested = (depth: number): unknown => (depth === 0 ? 'a' : new Set([nested(depth - 1)]));
    const codec = requestCodec('T.f', new Validator(anew(), { now: () => now++ }));
    assert.throws(() => codec.decode(new ByteReader(encode(codec, nested(16))).restrict(USUAL)), /more than 15 ms/);
  });

  it('leaves no trace in a value whose reads were timed, and keeps what the schema has changed', () => {
    const value = () => ({ list: [[[1]]], map: new Map([['a', [[1]]]]), changed: [[1]], frozen: { list: [[1]] } });
    const change = v.transform((input: ReturnType<typeof value>) => {
      Object.freeze(input.frozen);
      return Object.assign(input, { changed: [[2]] });
    });
    const schema = v.lazy((_input) => v.pipe(v.any(), change));
    const received = receive(schema, value(), USUAL) as ReturnType<typeof value>;
    work(10_000);
    assert.deepEqual(received, { ...value(), changed: [[2]] });
    assert.deepEqual(Object.getOwnPropertyDescriptors(received.list), Object.getOwnPropertyDescriptors(value().list));
    assert.deepEqual(Reflect.ownKeys(received.map), []);
  });

  it('ends by itself when it is stopped, because zod keeps the partial results of a recursive schema that throws', async () => {
    let result: WeakRef<object> | undefined;
    const mark = z.unknown().transform((value) => {
      result ??= new WeakRef(value as object);
      return value;
    });
    const comment: z.ZodType = z.object({
      mark,
      text: slowText,
      get replies() {
        return z.array(comment);
      },
    });
    const reply = (replies: unknown[]) => ({ mark: {}, text: 'a', replies });
    assert.throws(() => receive(comment, reply(texts(1_000).map(() => reply([]))), USUAL), /more than 15 ms/);
    // zod remembers the latest value.
    receive(comment, reply([]), USUAL);
    await new Promise(setImmediate);
    garbageCollector()();
    assert.equal(result?.deref(), undefined);
  });

  it('leaves zod nothing to keep when a recursive schema throws, also if a check catches that', async () => {
    let result: WeakRef<object> | undefined;
    const mark = z.string().transform(() => {
      const made = {};
      result = new WeakRef(made);
      return made;
    });
    const link: z.ZodType = z.lazy(() => z.object({ mark, url: z.string().transform((text) => new URL(text)), next: link.optional() }));
    const value = { mark: '', url: 'no URL' };
    assert.throws(() => receive(link, value));
    receive(
      z.unknown().superRefine((inner) => assert.throws(() => link.parse(inner))),
      value,
    );
    await new Promise(setImmediate);
    garbageCollector()();
    assert.equal(result?.deref(), undefined);
  });

  it('leaves zod nothing of a valid message', async () => {
    const schema = z.object({ meta: z.json() });
    const codec = requestCodec('T.f', new Validator(schema, { now: () => now }));
    const decode = (): WeakRef<object> => {
      const reader = new ByteReader(encode(codec, { meta: { list: [1] } }));
      codec.decode(reader);
      return new WeakRef(reader);
    };
    const readers = [decode(), decode(), decode()];
    await new Promise(setImmediate);
    garbageCollector()();
    assert.ok(readers.every((reader) => reader.deref() === undefined));
  });

  it('empties nothing that the application has added to the value', () => {
    const defaults = { retries: 3 };
    const schema = z.preprocess((value) => Object.assign(value as object, { defaults }), z.object({ texts: z.array(slowText) }));
    assert.throws(() => receive(schema, { texts: texts(1_000) }, USUAL), /more than 15 ms/);
    assert.deepEqual(defaults, { retries: 3 });
  });

  it('is stopped later if it works on a copy of the value', () => {
    const copied = z.preprocess((value) => structuredClone(value), z.array(slowText));
    const before = now;
    assert.throws(() => receive(copied, texts(10_000), USUAL), /more than 15 ms/);
    assert.ok(now - before < 150, `${now - before} ms`);
  });

  it('stops valibot at the first mistake also where it copies its options', () => {
    const schema = v.message(v.array(v.number()), 'Not numbers');
    assert.throws(() => receive(schema, texts(1_000), USUAL), { message: 'request[0]: Not numbers' });
  });

  it('gets no long bigint from a stranger, which valibot would turn into text for each issue', () => {
    assert.equal(receive(v.bigint(), 2n ** 4_096n, USUAL), 2n ** 4_096n);
    assert.throws(() => receive(v.bigint(), 2n ** 100_000n, USUAL), /too much memory or time/);
    assert.equal(receive(v.bigint(), 2n ** 100_000n), 2n ** 100_000n);
  });

  it('has more time with a certificate, or at a server that takes larger messages', () => {
    assert.deepEqual(receive(z.array(slowText), texts(900)), texts(900));
    assert.deepEqual(receive(z.array(slowText), texts(500), USUAL * 4), texts(500));
  });

  it('gets no more objects from a stranger than it can check in time', () => {
    const schema = z.array(z.object({ a: z.string(), b: z.string(), c: z.string() }));
    const objects = (count: number): object[] => new Array(count).fill({ a: 'a', b: 'b', c: 'c' });
    assert.deepEqual(receive(schema, objects(2_800), USUAL), objects(2_800));
    assert.throws(() => receive(schema, objects(3_500), USUAL), /too much memory or time/);
    assert.deepEqual(receive(schema, objects(5_000)), objects(5_000));
  });

  it('is not blamed for a pause of the process', () => {
    const paused = z.array(z.string().refine((text) => work(text === 'pause' ? 500 : 0)));
    const value = [...texts(100), 'pause', ...texts(100)];
    assert.deepEqual(receive(paused, value, USUAL), value);
  });
});

describe('a check that throws', () => {
  const fail = (): never => assert.fail('the password is swordfish');
  for (const [library, schema] of [
    ['zod', z.string().refine(fail)],
    ['valibot', v.pipe(v.string(), v.check(fail))],
  ] as const) {
    it(`in ${library} does not show its text to the peer`, () => {
      assert.throws(() => receive(schema, 'a', USUAL), { message: /^request: does not match its schema; validate it at the caller/ });
    });
  }
});

describe("valibot's lazyAsync", () => {
  it('is called only with the value', () => {
    const seen: unknown[] = [];
    const schema = v.lazyAsync(async (input) => {
      seen.push(input);
      return v.string();
    });
    assert.throws(() => receive(schema, 'a', USUAL), /its schema is asynchronous/);
    assert.deepEqual(seen, ['a']);
  });
});

describe('an asynchronous check of zod', () => {
  it('is not called, because zod would drop its promise', () => {
    let calls = 0;
    const check = async (): Promise<number> => calls++;
    for (const name of [z.string().refine(check), z.string().transform(check), z.lazy(() => z.string().refine(check))])
      assert.throws(() => receive(z.object({ name }), { name: 'a' }, USUAL), /its schema is asynchronous/);
    assert.equal(calls, 0);
  });
});
