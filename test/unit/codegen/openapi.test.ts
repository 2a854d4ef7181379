import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { emitOpenapi } from '../../../src/codegen/emit/emit-openapi.ts';
import type { TypeModel } from '../../../src/codegen/model.ts';
import { ByteReader } from '../../../src/util/byte-reader.ts';
import { toDynamicMethod } from '../../../src/wire/dynamic/dynamic-method.ts';
import type { Codec } from '../../../src/wire/method.ts';
import { encode } from '../../support/codec-checks.ts';
import { methodsOf, serviceAnswering } from '../../support/emit-model.ts';
import { generateFromText } from '../../support/generate-from-text.ts';
import { type JsonSchema, misfitOf } from '../../support/json-schema.ts';
import { anyType, SCALARS, scalarModel } from '../../support/model-types.ts';
import { valuesOf } from '../../support/model-values.ts';

interface Operation {
  readonly [key: string]: unknown;
  readonly responses: Readonly<Record<string, { readonly content: Readonly<Record<string, { readonly schema: JsonSchema }>> }>>;
}

interface Document {
  readonly paths: Readonly<Record<string, Readonly<Record<'get' | 'post', Operation>>>>;
  readonly components: { readonly schemas: Readonly<Record<string, JsonSchema>> };
}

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
      { name: 'near', in: 'query', required: false, content: { 'application/json': { schema: { $ref: '#/components/schemas/Person' } } } },
    ]);
  });
});

// Other types: SEED=5 node scripts/run-tests.mjs unit -- openapi
const types: readonly TypeModel[] = [...SCALARS.map(scalarModel), ...fc.sample(anyType(), { numRuns: 40 })];
const methods = await methodsOf(types);

describe('the JSON schema of a type', () => {
  const { paths, components } = JSON.parse(emitOpenapi([serviceAnswering(types)])) as Document;
  types.forEach((type, index) => {
    const method = methods[index] as (typeof methods)[number];
    const { schema } = paths[`/model/m${index}`]?.post.responses[200]?.content['application/json'] ?? assert.fail();
    it(`fits its values: type ${index}, ${method.schema?.response?.slice(0, 100)}`, () => {
      const { response } = toDynamicMethod({ method, layout: method.schema });
      fc.assert(
        fc.property(valuesOf(type), (value) => {
          const json = JSON.stringify(response.decode(new ByteReader(encode(method.response as Codec<unknown>, value))));
          // Numbers that JSON does not have are text.
          if (!/"-?Infinity"|"NaN"/u.test(json)) assert.equal(misfitOf(JSON.parse(json), schema, components.schemas), undefined);
        }),
        { numRuns: 15 },
      );
    });
  });

  it('does not fit other values', () => {
    const schema = { type: 'object', properties: { a: { type: 'array', items: { type: 'integer', minimum: 1 } } }, required: ['a'] };
    assert.equal(misfitOf({ a: [1, 0] }, schema, {}), 'minimum 1: 0');
    assert.equal(misfitOf({}, schema, {}), 'required ["a"]: {}');
  });
});

function documentOf(definition: string): Document {
  const { files, diagnostics } = generateFromText({ 'a.rpc.ts': definition }, { openapi: '/openapi.json' });
  assert.deepEqual(diagnostics, []);
  return JSON.parse(files.find(({ path }) => path === '/openapi.json')?.text ?? '') as Document;
}
