import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { scope, type } from 'arktype';
import { z } from 'zod';
import { createValidator } from '../../../../src/codecs/schemas/standard-schema.ts';
import { HttpGateway } from '../../../../src/http.ts';
import { batched, Client, defineService, stream } from '../../../../src/index.ts';
import { Jobs } from '../../../../src/jobs.ts';
import { TestNetwork } from '../../../../src/testing.ts';
import { collect } from '../../../support/mesh.ts';
import { typeBox, typeBox1, yup } from '../../../support/schema-libraries.ts';
import { startPair } from '../../../support/test-pair.ts';

const User = type({ id: 'number' });
const [row, user] = [Object.freeze({ id: 1, hash: 'x' }), { id: 1 }];
const userJson = { type: 'object', properties: { id: { type: 'number' } } };
const yupUser = yup({ fields: { id: yup() } });

async function received(output, value) {
  const service = defineService('Users', { find: { output } });
  const { network, client } = await startPair(service.implement({ find: () => value }).methods);
  return network.run(service.client(client).find());
}

/** Returns the request that a handler gets. The caller has no schema of its own. */
async function handled(input, value) {
  let request: unknown;
  const save = (given) => {
    request = given;
  };
  const { network, client } = await startPair(defineService('Users', { save: { input } }).implement({ save }).methods);
  await network.run(
    defineService('Users', { save: { input: z.any() } })
      .client(client)
      .save(value),
  );
  return request;
}

async function assertPasses(schema, value, expected) {
  assert.deepEqual(await handled(schema, value), expected);
  assert.deepEqual(await received(schema, value), expected);
}

const removedNames = (network) =>
  network.logs.filter((line) => line.includes('is removed, because')).map((line) => /property="?(\w+)/.exec(line)[1]);

describe('a property that the schema does not name', () => {
  const withPattern = (pattern, value = {}) => ({ type: 'object', patternProperties: { [pattern]: value } });
  const Tree = scope({ tree: { id: 'number', 'next?': 'tree' } }).export().tree;
  const Account = type({ kind: "'guest'" }).or({ kind: "'admin'", hash: 'string' });
  for (const [where, output, around] of [
    ['an arktype object', User, (one) => one],
    ['a list', User.array(), (one) => [user, one]],
    ['a tuple', type(['string', User]), (one) => ['a', one]],
    ['a record', type({ '[string]': User }), (one) => ({ key: one })],
    ['an object with a Date', type({ at: 'Date', user: User }), (one) => ({ at: new Date(0), user: one })],
    ['a union with types that JSON lacks', User.or('bigint | Uint8Array | undefined'), (one) => one],
    ['a recursive arktype type', Tree, (one) => ({ id: 2, next: { id: 3, next: one } })],
    ['a TypeBox object', typeBox(userJson), (one) => one],
    [
      'a recursive TypeBox type',
      typeBox({ $id: 'T0', type: 'object', properties: { id: {}, next: { $ref: 'T0' } } }),
      (one) => ({ id: 2, next: { id: 3, next: one } }),
    ],
    ['a list of yup objects', yup({ innerType: yupUser }), (one) => [one]],
    ["a union with TypeBox's Never", typeBox({ anyOf: [userJson, { not: {} }] }), (one) => one],
    [
      'an object with a choice of required properties',
      typeBox({ ...userJson, anyOf: [{ required: ['id'] }] }),
      (one) => one,
    ],
    [
      'an object that also names properties in allOf',
      typeBox1({ ...userJson, allOf: [{ type: 'object', properties: { name: {} } }] }),
      (one) => ({ ...one, name: 'a' }),
    ],
    [
      'an object that also names properties in a condition',
      typeBox1({ ...userJson, if: { required: ['name'] }, else: { properties: { alias: {} } } }),
      (one) => ({ ...one, alias: 'a' }),
    ],
    ['an object of TypeBox 1', typeBox1(userJson), (one) => one],
    [
      'a recursive type of TypeBox 1',
      typeBox1({ $ref: 'N', $defs: { N: { $id: 'N', type: 'object', properties: { id: {}, next: { $ref: 'N' } } } } }),
      (one) => ({ id: 2, next: one }),
    ],
    ['an arktype morph that copies its object', User.pipe((value) => ({ ...value })), (one) => one],
    ['an arktype morph of a list', User.array().pipe((rows) => rows.slice(0, 10)), (one) => [one]],
    ['the declared result of an arktype morph', User.pipe(() => row).to(User), (one) => one],
    ['the last item of a variadic tuple', type(['...', 'string[]', User]), (one) => ['a', one]],
    ['a record whose keys JSON Schema cannot describe', type({ '[string > 1]': User }), (one) => ({ key: one })],
    [
      'a union whose other member lacks a required property',
      User.or({ backup: 'string', hash: 'string' }),
      (one) => one,
    ],
    ['a union whose other member is strict', User.or({ hash: 'string', '+': 'reject' }), (one) => one],
    ['an object with a key pattern', type({ id: 'number', '[/^x-/]': 'string' }), (one) => ({ ...one, 'x-a': 'b' })],
    [
      'an intersection with a key pattern',
      typeBox({ allOf: [userJson, withPattern('^x\\-')] }),
      (one) => ({ ...one, 'x-a': 1 }),
    ],
    [
      'an object with a Unicode pattern',
      typeBox({ ...withPattern('^\\p{Lu}'), ...userJson }),
      (one) => ({ ...one, Ä: 1 }),
    ],
  ])
    it(`is removed from requests and responses in ${where}`, () => assertPasses(output, around(row), around(user)));

  it('is removed if the enum of a discriminant rules out the variant that names it', async () => {
    const Member = type({ kind: "'guest' | 'user'" }).or({ kind: "'admin' | 'owner'", 'hash?': 'string' });
    const members = ['user', 'owner'].map((kind) => ({ kind, hash: 'x' }));
    await assertPasses(Member.array(), members, [{ kind: 'user' }, members[1]]);
  });

  it('is removed after an asynchronous schema has run', async () => {
    const schema = yup({ fields: yupUser.fields });
    schema['~standard'].validate = async (value) => ({ value });
    await assertPasses(schema, row, user);
  });

  it('is refused by a strict arktype object, with or without a morph', async () => {
    const Strict = type({ id: 'number', '+': 'reject' });
    for (const schema of [Strict, Strict.pipe((value) => value), Strict.or({ name: 'string', '+': 'reject' })]) {
      await assert.rejects(handled(schema, row), { code: 'INVALID_ARGUMENT', message: /hash/ });
      await assert.rejects(received(schema, row), { code: 'INTERNAL' });
    }
  });

  it('stays if an arktype morph has added it', async () => {
    const Stamped = User.pipe((value) => ({ ...value, at: 1 }));
    await assertPasses(Stamped, row, { id: 1, at: 1 });
  });

  it('stays in a plain record, even if the pattern of its keys misses it', async () => {
    const record = { 1: 'a', '-1': 'b' };
    await assertPasses(typeBox(withPattern('^(0|[1-9][0-9]*)$')), record, record);
  });

  it("stays if its name has a line break, and TypeBox's pattern allows any string", async () => {
    const record = { id: 1, 'two\nlines': 2 };
    await assertPasses(typeBox({ allOf: [userJson, withPattern('^(.*)$')] }), record, record);
  });

  it('stays with a library whose JSON Schema is not trusted', () => assertPasses(typeBox1(userJson, 'joi'), row, row));

  it('is not sent if only another variant of a union names it', async () => {
    const accounts = ['guest', 'admin'].map((kind) => ({ kind, hash: 'x' }));
    assert.deepEqual(await received(Account.array(), accounts), [{ kind: 'guest' }, accounts[1]]);
  });

  for (const [how, output] of [
    ['an index signature', type({ id: 'number', '[string]': 'unknown' })],
    ['a free object', type('object')],
    ['a member of a union', User.or({ hash: 'string' })],
    ['additionalProperties', typeBox({ ...userJson, additionalProperties: true })],
    ['unevaluatedProperties', typeBox({ allOf: [userJson], unevaluatedProperties: true })],
    ["yup's unknown()", yup({ fields: yupUser.fields, spec: { noUnknown: false } })],
    ['a yup object without fields', yup({ fields: {} })],
  ])
    it(`stays in requests and responses if ${how} allows it`, () => assertPasses(output, row, row));

  it('is removed from stream items and errors, and logged once for each with the remedy', async () => {
    const service = defineService('Users', { list: { output: stream(User) } }, { error: User });
    async function* list() {
      yield* [row, row, { ...row, email: 'a' }];
      throw service.error({ id: 1, query: 'q' });
    }
    const { network, client } = await startPair(service.implement({ list }).methods);
    const items = [];
    async function* record() {
      for await (const item of service.client(client).list()) yield items.push(item);
    }
    await assert.rejects(network.run(collect(record())), { details: user });
    assert.deepEqual(items, [user, user, user]);
    const warnings = network.logs.filter((line) => /is removed, because.*'\[string\]': 'unknown'/.test(line));
    assert.deepEqual(
      warnings.map((line) => /hash|email|query/.exec(line)[0]),
      ['hash', 'email', 'query'],
    );
  });
});

describe('an unnamed property of a request', () => {
  const service = defineService('Users', {
    save: { input: User, output: z.any() },
    saveAll: { input: stream(User), output: z.any() },
    upload: { input: [User, stream(User)], output: z.any() },
  });
  const handler = {
    save: (request) => request,
    saveAll: (items) => collect(items),
    upload: async (parameters, items) => [parameters, await collect(items)],
  };

  async function start(overrides = {}) {
    const { network, client } = await startPair(service.implement({ ...handler, ...overrides }).methods);
    return { network, users: service.client(client) };
  }

  it('is removed from each item of a stream', async () => {
    const { network, users } = await start();
    assert.deepEqual(await network.run(users.saveAll([row, row])), [user, user]);
    assert.deepEqual(removedNames(network), ['hash']);
  });

  it('is removed from the parameters and the items of an upload', async () => {
    const { network, users } = await start();
    assert.deepEqual(await network.run(users.upload(row, [{ id: 1, isAdmin: true }])), [user, [user]]);
    assert.deepEqual(removedNames(network), ['hash', 'isAdmin']);
  });

  it('is removed before a batch is formed', async () => {
    const { network, users } = await start({ save: batched({ maxItems: 2, maxWaitMs: 5 }, (requests) => requests) });
    assert.deepEqual(await network.run(Promise.all([users.save(row), users.save(row)])), [user, user]);
  });

  it("reaches neither an HTTP route's function nor the handler", async () => {
    const requests = [];
    const logger = { debug() {}, info() {}, warn() {}, error() {} };
    const gateway = new HttpGateway(service.implement(handler), { logger });
    gateway.route('/save', service.methods.save, ({ request }) => {
      requests.push(request);
      return {};
    });
    const options = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(row) };
    const response = await gateway.fetch(new Request('http://localhost/save', options));
    assert.deepEqual(await response.json(), user);
    assert.deepEqual(requests, [user]);
    await gateway.close();
  });

  it('is reported with a shortened name, and only for the first ten names', async () => {
    const validator = createValidator(User, 'User');
    validator.load();
    const reported = [];
    const listener = { onPropertyRemoved: (name) => reported.push(name) };
    const names = Array.from({ length: 30 }, (_, index) => `${index}`.padEnd(1_000, 'x'));
    for (const name of names) await validator.validate({ id: 1, [name]: 1 }, listener);
    assert.deepEqual(
      reported,
      names.slice(0, 10).map((name) => name.slice(0, 100)),
    );
  });

  it('does not reveal the exception of a yup condition to the caller', async () => {
    const resolve = () => assert.fail('secret');
    await assert.rejects(handled(yup({ resolve }), row), { message: /does not match its schema/ });
  });
});

describe('a schema that does not reveal its named properties', () => {
  const undescribed = (vendor) => ({ '~standard': { version: 1, vendor, validate: (value) => ({ value }) } });
  const oldArktype = undescribed('arktype');

  for (const [which, input, message] of [
    ['an old arktype', oldArktype, /Use arktype 2\.2\.9 or later/],
    ['an old TypeMap', undescribed('@sinclair/typemap'), /TypeMap 0\.10/],
    ['a TypeBox adapter without jsonSchema', undescribed('typebox'), /~standard\.jsonSchema/],
    ['a reference without a target', typeBox1({ type: 'array', items: { $ref: 'User' } }), /refers to User/],
  ])
    it(`fails implement with the remedy: ${which}`, () => {
      const service = defineService('Users', { save: { input } });
      assert.throws(() => service.implement({ save() {} }), { code: 'INVALID_ARGUMENT', message });
    });

  for (const [name, definition, error] of [
    ['the input schema of Users.run', { input: stream(oldArktype) }],
    ['the input schema of Users.run', { input: [oldArktype, stream(User)] }],
    ['the schema of the stream of Users.run', { input: [User, stream(oldArktype)] }],
    ['the output schema of Users.run', { output: oldArktype }],
    ['the error schema of Users.run', {}, oldArktype],
  ])
    it(`is named in the error as ${name}`, () => {
      const service = defineService('Users', { run: definition }, { error });
      assert.throws(() => service.implement({ run() {} }), { message: new RegExp(name) });
    });

  it('fails the constructor of Jobs, which validates each submission', () => {
    const { methods } = defineService('Users', { save: { input: oldArktype } });
    const pool = { workers: { channel() {} } };
    assert.throws(() => new Jobs(pool, methods.save, { redis: 'redis://127.0.0.1:1' }), /Use arktype/);
  });

  it('fails the route of a gateway, which validates each request', () => {
    const { methods } = defineService('Users', { save: { input: oldArktype } });
    const gateway = new HttpGateway(new Client('server:1', { runtime: new TestNetwork().host('gateway') }));
    assert.throws(() => gateway.route('/save', methods.save), /Use arktype/);
  });

  it('still works at a caller', async () => {
    const define = (schema) => defineService('Users', { echo: { input: schema, output: schema } });
    const { network, client } = await startPair(define(User).implement({ echo: (request) => request }).methods);
    assert.deepEqual(await network.run(define(oldArktype).client(client).echo(user)), user);
  });
});
