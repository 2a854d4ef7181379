import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { toDynamicMethod } from '../../../../src/codecs/json/dynamic-method.ts';
import type { Codec } from '../../../../src/codecs/layout/method.ts';
import { emitOpenapi } from '../../../../src/codegen/emit/emit-openapi.ts';
import { integerPattern } from '../../../../src/codegen/emit/integer-pattern.ts';
import type { TypeModel } from '../../../../src/codegen/model/model.ts';
import { selectFromDocument } from '../../../../src/gateways/http/openapi.ts';
import { encode } from '../../../support/codec-checks.ts';
import { methodsOf, serviceAnswering } from '../../../support/emit-model.ts';
import { generateFromText } from '../../../support/generate-from-text.ts';
import { type JsonSchema, misfitOf } from '../../../support/json-schema.ts';
import { anyType, SCALARS, scalarModel } from '../../../support/model-types.ts';
import { valuesOf } from '../../../support/model-values.ts';

interface Operation {
  readonly [key: string]: unknown;
  readonly responses: Readonly<
    Record<string, { readonly content: Readonly<Record<string, { readonly schema: JsonSchema }>> }>
  >;
}

interface Document {
  readonly paths: Readonly<Record<string, Readonly<Record<'get' | 'post', Operation>>>>;
  readonly components: { readonly schemas: Readonly<Record<string, JsonSchema>> };
}

describe('a description in an OpenAPI document', () => {
  it('keeps text after an @ that begins no tag', () => {
    const text = 'Mention @ada here, as @scope/chat and `@min` do.';
    const { components } = documentOf(`import type { Service } from 'rpcnet';
      /**
       * ${text} @maxLength 5
       * @example hi
       */
      export type Note = string;
      export interface NoteService extends Service { add(note: Note): Promise<void> }`);
    assert.equal(components.schemas.Note.description, text);
  });
});

describe('the OpenAPI document of a definition', () => {
  const { paths, components } = documentOf(`
    import type { int32, Service, Stream } from 'rpcnet';
    /** Where mail goes. @maxLength 254 @pattern ^[^@]+@[^@]+$ */
    export type Email = string;
    /** A person. */
    export interface Person {
      /** What friends say. @minLength 1 @maxLength 40 */
      name: string;
      /** @maxLength 5 */
      emails: Email[];
      /** @min 0 @max 150 @deprecated */
      age?: int32;
      friends?: Person[];
    }
    export interface PeopleService extends Service {
      /**
       * Finds people by name.
       * @safe
       * @maxLength name 40
       */
      find(name: string, near?: Person): Stream<Person>;
      /** @deprecated */
      add(person: Person): Promise<void>;
      upload(parts: Stream<string>): Promise<void>;
    }`);

  it('has the types with their comments and limits', () => {
    const { RpcError: _, ...schemas } = components.schemas;
    assert.deepEqual(schemas, {
      Email: { type: 'string', description: 'Where mail goes.', maxLength: 254, pattern: '^[^@]+@[^@]+$' },
      Person: {
        type: 'object',
        description: 'A person.',
        properties: {
          name: { type: 'string', description: 'What friends say.', minLength: 1, maxLength: 40 },
          emails: { type: 'array', items: { $ref: '#/components/schemas/Email' }, maxItems: 5 },
          age: { type: 'integer', minimum: 0, maximum: 150, deprecated: true },
          friends: { type: 'array', items: { $ref: '#/components/schemas/Person' } },
        },
        required: ['name', 'emails'],
        additionalProperties: false,
      },
    });
  });

  it('has a path for every method but those that take a stream', () => {
    assert.deepEqual(
      Object.entries(paths).map(([path, item]) => [path, ...Object.keys(item)]),
      [
        ['/people/find', 'get', 'post'],
        ['/people/add', 'post'],
      ],
    );
    const { post, get } = paths['/people/find'] ?? assert.fail();
    assert.deepEqual(
      [post.operationId, post.description, paths['/people/add']?.post.deprecated],
      ['PeopleService.find', 'Finds people by name.', true],
    );
    assert.deepEqual(get.parameters, [
      { name: 'name', in: 'query', required: true, schema: { type: 'string', maxLength: 40 } },
      {
        name: 'near',
        in: 'query',
        required: false,
        content: { 'application/json': { schema: { $ref: '#/components/schemas/Person' } } },
      },
    ]);
  });
});

describe('the OpenAPI document, by the specification', () => {
  const { paths, components } = documentOf(`
    import type { int64, Service, Stream, uint8 } from 'rpcnet';
    export interface Größe$ { cm: uint8 }
    /** @pattern ^a */
    export type Word = string;
    export interface Limited {
      /** @min 1 */ id?: bigint;
      long?: int64;
      any?: number;
      /** @min 0 */ positive?: number;
      /** @min 0 @max 1 */ share?: number;
      word?: Word;
      /** @maxLength 2000 @pattern z$ */ text?: Word;
    }
    export interface SoldOut { left: uint8 }
    export interface ShopService extends Service<SoldOut> {
      /** @safe */
      find(note: string | null, day: Date | null, tags: string[], rows: string[][], either: string | boolean): Stream<Größe$>;
      put(limited: Limited): Promise<void>;
    }`);
  const { get } = paths['/shop/find'] ?? assert.fail();

  it('names components with the characters that are allowed', () => {
    assert.deepEqual(Object.keys(components.schemas).sort(), [
      'Gro_e_',
      'Limited',
      'RpcError',
      'SoldOut',
      'Word',
      'rpcnet.int64',
    ]);
  });

  it('has scalars and lists of them in a query as they are, also with null', () => {
    const plain = (get.parameters as readonly JsonSchema[]).filter((one) => 'schema' in one).map(({ name }) => name);
    assert.deepEqual(plain, ['note', 'day', 'tags']);
  });

  it('adds typed errors with allOf', () => {
    const { schema } = get.responses.default?.content['application/json'] ?? assert.fail();
    assert.deepEqual(Object.keys(schema), ['allOf']);
    const misfit = (left: unknown): unknown =>
      misfitOf({ code: 'ABORTED', message: '', details: { left } }, schema, components.schemas);
    assert.deepEqual([misfit(1), misfit('1')], [undefined, 'type "integer": "1"']);
  });

  it('describes a stream as text, and its items as the data of events', () => {
    const { schema, ...others } = get.responses[200]?.content['text/event-stream'] ?? assert.fail();
    assert.deepEqual(schema, { type: 'string' });
    assert.match(
      JSON.stringify(others),
      /^\{"x-itemSchema":.*"contentSchema":\{"\$ref":"#\/components\/schemas\/Gro_e_"/u,
    );
  });

  const values: Readonly<Record<string, readonly [allowed: readonly unknown[], refused: readonly unknown[]]>> = {
    id: [
      ['1', 1, '9'.repeat(30)],
      ['0', 0, '-1', 2 ** 53],
    ],
    long: [
      ['9223372036854775807', '-9223372036854775808'],
      ['9223372036854775808', '-9223372036854775809'],
    ],
    any: [[1.5], ['1', 'NaN']],
    positive: [
      [0, 1.5],
      [-1, 'NaN', '-Infinity'],
    ],
    share: [[1], [2, 'Infinity']],
    word: [['a'.repeat(1_000)], ['a'.repeat(1_001)]],
    text: [[`${'a'.repeat(1_999)}z`], ['a', 'z']],
    other: [[], [1]],
  };
  for (const [name, [allowed, refused]] of Object.entries(values)) {
    it(`allows what the gateway takes for the field ${name}`, () => {
      const fits = (value: unknown): boolean =>
        !misfitOf({ [name]: value }, components.schemas.Limited ?? {}, components.schemas);
      assert.deepEqual([...allowed, ...refused].filter(fits), allowed);
    });
  }

  it('has a pattern that matches exactly the integers of a range', () => {
    const integer = fc.oneof(fc.bigInt(-1_200n, 1_200n), fc.bigInt());
    const end = fc.option(integer, { nil: undefined });
    fc.assert(
      fc.property(end, end, integer, (min, max, other) => {
        const pattern = new RegExp(integerPattern(min, max), 'u');
        for (const value of [min ?? 0n, max ?? 0n, 0n, other].flatMap((one) => [
          one - 1n,
          one,
          one + 1n,
          one * 10n,
          one / 10n,
        ]))
          assert.equal(
            pattern.test(String(value)),
            value >= (min ?? value) && value <= (max ?? value),
            `${value} and ${pattern}`,
          );
      }),
    );
  });
});

describe('the OpenAPI document of a method with files', () => {
  const document = documentOf(`
    import type { Service, Stream } from 'rpcnet';
    export interface MediaService extends Service {
      convert(width: number, video: Stream<Uint8Array>): Stream<Uint8Array>;
      store(file: Stream<Uint8Array>): Promise<void>;
    }`);
  const file = { type: 'string', format: 'binary' };

  it('has the file as the body, or last in a form', () => {
    const { parameters, requestBody } = document.paths['/media/convert']?.post ?? assert.fail();
    const width = { type: 'number', format: 'double' };
    const properties = { width, video: file };
    assert.deepEqual(parameters, [{ name: 'width', in: 'query', required: false, schema: width }]);
    assert.deepEqual((requestBody as JsonSchema).content, {
      'application/octet-stream': { schema: file },
      'multipart/form-data': {
        schema: { type: 'object', properties, required: ['width', 'video'], additionalProperties: false },
      },
    });
    assert.ok('/media/store' in document.paths);
  });

  it('gets the download and the limit of a route from the gateway', () => {
    const route = { method: 'MediaService.convert', maxFileBytes: 9, downloadType: 'video/mp4' };
    const { responses } =
      (selectFromDocument(document, [['/a', route]]) as Document).paths['/a']?.post ?? assert.fail();
    assert.deepEqual(responses[200]?.content, { 'video/mp4': { schema: file } });
    assert.match(JSON.stringify(responses[413]), /more than 9 bytes/);
  });
});

// Other types: SEED=5 node scripts/run-tests.mjs unit -- openapi
const types: readonly TypeModel[] = [...SCALARS.map(scalarModel), ...fc.sample(anyType(), { numRuns: 40 })];
const methods = await methodsOf(types);

describe('the JSON schema of a type', () => {
  const { paths, components } = JSON.parse(emitOpenapi([serviceAnswering(withOwnPositions(types))])) as Document;
  types.forEach((type, index) => {
    const method = methods[index] as (typeof methods)[number];
    const { schema } = paths[`/model/m${index}`]?.post.responses[200]?.content['application/json'] ?? assert.fail();
    it(`fits its values: type ${index}, ${method.schema?.response?.slice(0, 100)}`, () => {
      const { response } = toDynamicMethod({ method, layout: method.schema });
      fc.assert(
        fc.property(valuesOf(type), (value) => {
          const json = JSON.stringify(
            response.decode(new ByteReader(encode(method.response as Codec<unknown>, value))),
          );
          // The document has these in prose.
          const finite = JSON.parse(json, (_, value) => (['NaN', 'Infinity', '-Infinity'].includes(value) ? 0 : value));
          assert.equal(misfitOf(finite, schema, components.schemas), undefined);
        }),
        { numRuns: 15 },
      );
    });
  });

  it('does not fit other values', () => {
    const schema = {
      type: 'object',
      properties: { a: { type: 'array', items: { type: 'integer', minimum: 1 } } },
      required: ['a'],
    };
    assert.equal(misfitOf({ a: [1, 0] }, schema, {}), 'minimum 1: 0');
    assert.equal(misfitOf({}, schema, {}), 'required ["a"]: {}');
  });
});

/** Gives each generated type its own position, as in a real file. The document tells types of the same name apart by their positions. */
function withOwnPositions(types: readonly TypeModel[]): TypeModel[] {
  let start = 0;
  const copy = (value) => {
    if (Array.isArray(value)) return value.map(copy);
    if (typeof value !== 'object' || value === null) return value;
    const entries = Object.entries(value).map(([key, part]) => [
      key,
      key === 'at' ? { ...part, start: start++ } : copy(part),
    ]);
    return Object.fromEntries(entries);
  };
  return copy(types);
}

function documentOf(definition: string): Document {
  const { files, diagnostics } = generateFromText({ 'a.rpc.ts': definition }, { openapi: '/openapi.json' });
  assert.deepEqual(diagnostics, []);
  return JSON.parse(files.find(({ path }) => path === '/openapi.json')?.text ?? '') as Document;
}
