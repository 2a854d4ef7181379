import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { scope, type } from 'arktype';
import { defineService, stream } from '../../../../src/index.ts';
import { collect } from '../../../support/mesh.ts';
import { typeBox, yup } from '../../../support/schema-libraries.ts';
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

describe('a property that the schema does not name', () => {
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
  ])
    it(`is not sent in ${where}`, async () => assert.deepEqual(await received(output, around(row)), around(user)));

  for (const vendor of ['arktype', '@sinclair/typemap'])
    it(`fails the call if a schema of ${vendor} cannot be read`, async () => {
      const output = { '~standard': { version: 1, vendor, validate: (value) => ({ value }) } };
      const service = defineService('Users', { find: { output } });
      const { network, client } = await startPair(service.implement({ find: () => row }).methods);
      await assert.rejects(network.run(service.client(client).find()), { code: 'INTERNAL' });
      assert.match(network.logs.join('\n'), /cannot be read.*use arktype 2/u);
    });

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
    it(`is sent if ${how} allows it`, async () => assert.deepEqual(await received(output, row), row));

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
    const warnings = network.logs.filter((line) => /a property is not sent.*'\[string\]': 'unknown'/.test(line));
    assert.deepEqual(
      warnings.map((line) => /hash|email|query/.exec(line)[0]),
      ['hash', 'email', 'query'],
    );
  });
});
