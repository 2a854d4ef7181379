import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { generateFromText } from '../../../support/generate-from-text.ts';
import { type JsonSchema, misfitOf } from '../../../support/json-schema.ts';

const DOUBLE = { type: 'number', format: 'double' };
const STRING = { type: 'string' };
const to = (name: string): JsonSchema => ({ $ref: `#/components/schemas/${name}` });

describe('the schema that a client generator reads', () => {
  const uint32 = { type: 'integer', format: 'int64', minimum: 0, maximum: 2 ** 32 - 1 };
  const cases: readonly (readonly [fact: string, type: string, schema: JsonSchema])[] = [
    ['a number has 64 bits', 'number', DOUBLE],
    ['a float32 has 32 bits', 'float32', { type: 'number', format: 'float' }],
    ['a uint32 has room for its highest value', 'uint32', uint32],
    ['the items of a typed array have a format', 'Float64Array', { type: 'array', items: DOUBLE }],
    ['an enum of strings has a type', `'a' | 'b'`, { ...STRING, enum: ['a', 'b'] }],
    ['an enum of integers has 64 bits', '1 | 20000001', { type: 'integer', format: 'int64', enum: [1, 20000001] }],
    ['an enum with fractions is a number', '0.5 | 2', { ...DOUBLE, not: { not: { enum: [0.5, 2] } } }],
    [
      'an enum whose constants would have the same name is a string',
      `'m' | 'M' | '+1' | '-1'`,
      { ...STRING, not: { not: { enum: ['m', 'M', '+1', '-1'] } } },
    ],
    [
      'literals of several types are a union',
      `'a' | false`,
      {
        anyOf: [
          { ...STRING, enum: ['a'] },
          { type: 'boolean', enum: [false] },
        ],
      },
    ],
    ['a boolean literal has no type by itself', 'true', { const: true }],
    [
      'a boolean literal has a type in a union',
      'string | false',
      { anyOf: [STRING, { type: 'boolean', enum: [false] }] },
    ],
    [
      'a boolean literal has a type beside null',
      'true | null',
      { anyOf: [{ type: 'boolean', enum: [true] }, { type: 'null' }] },
    ],
    ['null is an enum by itself', 'null', { enum: [null] }],
    ['null is a type in a union', 'string | null', { anyOf: [STRING, { type: 'null' }] }],
    ['a date is the last member of a union', 'Date | number', { anyOf: [DOUBLE, { ...STRING, format: 'date-time' }] }],
    ['an empty tuple has items', '[]', { type: 'array', minItems: 0, maxItems: 0, items: {} }],
    [
      'the rest of a tuple allows the first items too',
      '[string, ...number[]]',
      { type: 'array', prefixItems: [STRING], minItems: 1, items: { anyOf: [STRING, DOUBLE] } },
    ],
    [
      'a non-empty list has one type of item',
      '[number, ...number[]]',
      { type: 'array', prefixItems: [DOUBLE], minItems: 1, items: DOUBLE },
    ],
  ];
  for (const [fact, type, schema] of cases)
    it(fact, () => assert.deepEqual(schemasOf(`export interface Value { a: ${type} }`).Value.properties.a, schema));

  it('an error has a typed code and an exact delay', () => {
    const { code, retryAfterMs } = schemasOf('export type Value = string;').RpcError.properties;
    assert.deepEqual([code.type, retryAfterMs.format], ['string', 'double']);
  });

  it('an enum with fractions still refuses other numbers', () => {
    const { Value } = schemasOf('export type Value = 0.5 | 2;');
    assert.deepEqual(
      [0.5, 1, 2].filter((value) => misfitOf(value, Value, {}) === undefined),
      [0.5, 2],
    );
  });

  it('an enum is a component if a type has the name that a generator would give it', () => {
    const schemas = schemasOf(`export type ValueStatus = 'a' | 'b';
      export interface Value { status: ValueStatus | 'c'; other: ValueStatus }`);
    assert.deepEqual(schemas.Value.properties, { status: to('ValueStatus2'), other: to('ValueStatus') });
    assert.deepEqual(schemas.ValueStatus2.enum, ['a', 'b', 'c']);
  });
});

describe('the members of a union in an OpenAPI document', () => {
  it('are components that are named after their tags', () => {
    const schemas = schemasOf(`export type Value = { kind: 'giftCard' } | { kind: 'OVER_LIMIT' } | { kind: 'a.b' };`);
    assert.deepEqual(schemas.Value, { oneOf: ['ValueGiftCard', 'ValueOverLimit', 'ValueAB'].map(to) });
    assert.deepEqual(schemas.ValueGiftCard.properties.kind, { ...STRING, enum: ['giftCard'], pattern: '^giftCard$' });
  });

  it('do not take the name of a declared type', () => {
    const schemas = schemasOf(`export type Pay = { kind: 'card' } | { kind: 'cash' };
      export interface PayCard { number: string }
      export interface Value { pay: Pay; card: PayCard }`);
    assert.deepEqual([schemas.Value.properties.card, schemas.Pay.oneOf[0]], [to('PayCard'), to('PayCard2')]);
  });

  it('have a pattern that matches only their own tag, and fits into a Go struct tag', () => {
    const tags = ['a.b', 'a-b', 'a,b', 'a+', '"`\\', '', '日本😀'];
    const schemas = schemasOf(
      `export type Value = ${tags.map((tag) => `{ kind: ${JSON.stringify(tag)} }`).join(' | ')};`,
    );
    for (const { $ref } of schemas.Value.oneOf) {
      const { pattern, enum: ownTag } = schemas[$ref.split('/').at(-1)].properties.kind;
      assert.deepEqual(
        tags.filter((tag) => new RegExp(pattern, 'u').test(tag)),
        ownTag,
      );
      assert.doesNotMatch(pattern, /[,"`]/u);
    }
  });

  it('begin with the most specific object if they have no tag', () => {
    const { Value } = schemasOf(`export interface Id { id: string }
      export interface Loose { id: string; a?: string; b?: string }
      export interface Noted { id: string; note: string }
      export type Value = Id | Loose | Noted;`);
    assert.deepEqual(Value.anyOf, ['Noted', 'Loose', 'Id'].map(to));
  });

  const CONTACTS = `export interface Email { id: string; email?: string }
    export interface Phone { id: string; phone?: string }`;

  it('have a merged member where no order keeps them apart, behind the members that it would cut', () => {
    const schemas = schemasOf(`${CONTACTS}
      export interface Noted { id: string; note: string }
      export type Value = Email | Phone | Noted;`);
    assert.deepEqual(schemas.Value.anyOf, ['Noted', 'rpcnet.EmailOrPhone', 'Email', 'Phone'].map(to));
    const { properties, required } = schemas['rpcnet.EmailOrPhone'];
    assert.deepEqual([properties, required], [{ id: STRING, email: STRING, phone: STRING }, ['id']]);
  });

  it('are all merged if the merged member would accept their values', () => {
    const { Value } = schemasOf(`export interface A { a: string; b: string; x?: string }
      export interface B { a: string; c: string }
      export interface C { a: string; b?: string; y?: string }
      export type Value = A | B | C;`);
    assert.deepEqual(Value.anyOf, ['rpcnet.AOrCOrB', 'A', 'B', 'C'].map(to));
  });

  it('are merged as lists, but a list is not merged with an object', () => {
    const membersOf = (type) => schemasOf(`${CONTACTS} export type Value = ${type};`).Value.anyOf;
    assert.deepEqual(membersOf('Email[] | Phone[]')[0], { type: 'array', items: to('rpcnet.EmailOrPhone') });
    assert.equal(membersOf('Email[] | Phone').length, 2);
  });

  it('are merged if they contain themselves or allow further properties', () => {
    const schemas = schemasOf(`export interface A { next?: A; a?: string }
      export interface B { next?: B; b?: string; [name: string]: unknown }
      export type Value = A | B;`);
    const { properties, additionalProperties } = schemas['rpcnet.AOrB'];
    assert.deepEqual([properties.next.anyOf, additionalProperties], [['rpcnet.AOrB', 'A', 'B'].map(to), true]);
  });
});

/** Returns the components of a service that returns the type `Value` of these declarations. */
function schemasOf(declarations: string) {
  const definition = `import type { float32, Service, uint32 } from 'rpcnet';
    ${declarations}
    export interface ValueService extends Service { read(): Promise<Value> }`;
  const { files, diagnostics } = generateFromText({ 'a.rpc.ts': definition }, { openapi: '/openapi.json' });
  assert.deepEqual(diagnostics, []);
  return JSON.parse(files.find(({ path }) => path === '/openapi.json')?.text ?? '').components.schemas;
}
