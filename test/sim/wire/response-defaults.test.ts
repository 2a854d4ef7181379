import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type } from 'arktype';
import * as v from 'valibot';
import { z } from 'zod';
import * as mini from 'zod/mini';
import { z as z3 } from 'zod/v3';
import { ByteReader } from '../../../src/base/util/byte-reader.ts';
import { writeAny } from '../../../src/codecs/binary/any.ts';
import { defineService, stream } from '../../../src/index.ts';
import { encode } from '../../support/codec-checks.ts';
import { collect } from '../../support/mesh.ts';
import { startPair } from '../../support/test-pair.ts';

const fee = z.number().default(0);
const Price = z.object({ cents: z.number().transform((euros) => euros * 100) });

describe("a default that only the caller's schema has", () => {
  for (const [where, schema, around] of [
    ['a response', (one) => one, (one) => one],
    ['an asynchronous schema', (one) => one.refine(async () => true), (one) => one],
    ['a list in an object', (one) => z.object({ all: z.array(one.nullable()) }), (one) => ({ all: [null, one] })],
    ['a record', (one) => z.record(z.string(), one), (one) => ({ key: one })],
    ['a Map', (one) => z.map(z.string(), one), (one) => new Map([['key', one]])],
    ['a Set', (one) => z.set(one), (one) => new Set([one])],
  ])
    it(`arrives in ${where}, and a transformation applies once`, async () => {
      assert.deepEqual(
        await received(around({ cents: 5 }), schema(Price), schema(Price.extend({ fee }))),
        around({ cents: 500, fee: 0 }),
      );
    });

  it('arrives in the right item of a list that the caller sorts, and in place of a renamed field', async () => {
    const sorted = z.array(z.object({ id: z.number(), fee })).transform((rows) => rows.toSorted((a, b) => a.id - b.id));
    assert.deepEqual(await received([{ id: 2 }, { id: 1, fee: 9 }], z.any(), sorted), [
      { id: 2, fee: 0 },
      { id: 1, fee: 9 },
    ]);
    assert.deepEqual(await received({ cost: 0 }, z.any(), z.object({ fee })), { cost: 0, fee: 0 });
  });

  it('arrives in place of undefined, if no transformation comes after it', async () => {
    const at = new Date(0);
    assert.deepEqual(await received({ at, cents: 1, fee: undefined }, z.any(), Price.extend({ at: z.date(), fee })), {
      at,
      cents: 1,
      fee: 0,
    });
  });

  it('arrives however zod declares it', async () => {
    const n = z.number();
    for (const field of [
      fee,
      n.prefault(0),
      n.catch(0),
      fee.transform(Math.abs).pipe(n),
      n.optional().transform((given) => given ?? 0),
      z.lazy(() => fee),
    ])
      assert.deepEqual(await received({}, z.object({}), z.object({ fee: field })), { fee: 0 });
  });

  it('arrives with valibot, arktype and zod 3, and for a whole response', async () => {
    for (const schema of [
      v.object({ fee: v.optional(v.number(), 0) }),
      type({ fee: 'number = 0' }),
      z3.object({ fee: z3.number().default(0) }),
      z3.object({ fee: z3.number().default(0).brand() }),
    ])
      assert.deepEqual(await received({}, z.object({}), schema), { fee: 0 });
    assert.equal(await received(undefined, z.number().optional(), fee), 0);
  });
});

describe('a transformation that both sides have', () => {
  it('keeps the undefined that it has made of a value with a default', async () => {
    const limit = z
      .number()
      .default(60)
      .transform((given) => given || undefined);
    for (const field of [limit, limit.pipe(z.number().optional())])
      for (const [schema, around] of [
        [field, (one) => one],
        [z.object({ field, fee }), (one) => ({ field: one, fee: 1 })],
        [z.array(field), (one) => [one]],
        [z.map(z.string(), field), (one) => new Map([['key', one]])],
      ])
        assert.deepEqual(await received(around(0), schema, schema), around(undefined));
    const valibot = v.object({
      limit: v.pipe(
        v.optional(v.number(), 60),
        v.transform((given) => given || undefined),
      ),
    });
    assert.deepEqual(await received({ limit: 0 }, valibot, valibot), { limit: undefined });
  });

  it('adds nothing if it reorders a list', async () => {
    const schema = z
      .array(z.object({ id: z.number(), note: z.string().optional() }))
      .transform((rows) => rows.toReversed());
    assert.deepEqual(await received([{ id: 1 }, { id: 2, note: 'b' }], schema, schema), [
      { id: 2, note: 'b' },
      { id: 1 },
    ]);
  });

  it('adds nothing that only its second run would add', async () => {
    const schema = z
      .object({ id: z.number(), hash: z.string().optional() })
      .transform(({ id, hash }) => (hash ? { id } : { id, isNew: true }));
    assert.deepEqual(await received({ id: 1, hash: 'x' }, schema, schema), { id: 1 });
  });

  it('adds nothing if it renames the keys of a record', async () => {
    const prefixed = (all) => Object.fromEntries(Object.entries(all).map(([key, item]) => [`x-${key}`, item]));
    const schema = z.record(z.string(), z.number()).transform(prefixed);
    assert.deepEqual(await received({ a: 1 }, schema, schema), { 'x-a': 1 });
  });
});

describe('a property with a default that a transformation deletes', () => {
  const compact = ({ limit, ...rest }) => (limit ? { limit, ...rest } : rest);
  const limit = z.number().default(100);
  const Plan = z.object({ limit }).transform(compact);

  for (const [library, numberOr, compacted, list] of [
    ['zod', (n) => z.number().default(n), (shape) => z.object(shape).transform(compact), z.array],
    [
      'zod with catch',
      (n) => z.number().catch(n),
      (shape) => z.object(shape).transform(async (one) => compact(one)),
      z.array,
    ],
    [
      'zod/mini',
      (n) => mini.prefault(mini.number(), n),
      (shape) => mini.pipe(mini.object(shape), mini.transform(compact)),
      mini.array,
    ],
    ['zod 3', (n) => z3.number().default(n), (shape) => z3.object(shape).transform(compact), z3.array],
    ['valibot', (n) => v.optional(v.number(), n), (shape) => v.pipe(v.object(shape), v.transform(compact)), v.array],
    ['arktype', (n) => `number = ${n}`, (shape) => type(shape).pipe(compact), (one) => one.array()],
  ])
    it(`stays deleted with ${library}, and a new default beside it arrives`, async () => {
      const [old, next] = [compacted({ limit: numberOr(100) }), compacted({ limit: numberOr(100), fee: numberOr(7) })];
      assert.deepEqual(await received({ limit: 0 }, old, old), {});
      assert.deepEqual(await received([{ limit: 0 }, {}], list(old), list(next)), [{ fee: 7 }, { limit: 100, fee: 7 }]);
    });

  it("stays deleted with zod's overwrite, whose trim() is still no default", async () => {
    const user = z.object({ name: z.string().trim(), role: z.string().default('member') });
    const guest = user.overwrite(({ name }) => ({ name }));
    assert.deepEqual(await received({ name: ' Ann ' }, guest, guest), { name: 'Ann' });
    const older = z.object({ name: z.string() }).overwrite(({ name }) => ({ name }));
    assert.deepEqual(await received({ name: 'Ann' }, older, user), { name: 'Ann', role: 'member' });
  });

  it('stays deleted at any depth', async () => {
    const Tree = z.object({ plan: Plan.optional(), next: z.lazy(() => Tree).optional() });
    const endless = () => z.object({ plan: Plan.optional(), next: z.lazy(endless).optional() });
    for (const [schema, around] of [
      [z.object({ plans: z.record(z.string(), Plan.nullable()) }), (one) => ({ plans: { limit: one } })],
      [z.map(z.string(), z.tuple([z.union([z.string(), Plan])])), (one) => new Map([['key', [one]]])],
      [z.array(z.object({ limit })).transform((all) => all.map(compact)), (one) => [one]],
      [Tree, (plan) => ({ next: { next: { plan } } })],
      [endless(), (plan) => ({ next: { next: { plan } } })],
    ])
      assert.deepEqual(await received(around({ limit: 0 }), schema, schema), around({}));
  });

  it('is looked for without harm to a lazy schema that needs a value', async () => {
    const choose = ({ id }) => v.object({ id: v.literal(id) });
    for (const schema of [v.lazy(choose), v.lazyAsync(async (value) => choose(value))])
      assert.deepEqual(await received({ id: 1 }, schema, schema), { id: 1 });
  });

  it('does not hold back a new default of its name elsewhere', async () => {
    const [old, next] = [z.object({ plan: Plan }), z.object({ plan: Plan, limit }).transform(compact)];
    assert.deepEqual(await received({ plan: { limit: 0 } }, old, next), { plan: {}, limit: 100 });
  });

  it('stays deleted in a record whose key has the name of another property', async () => {
    const schema = z.object({ base: z.object({ limit }), plans: z.record(z.string(), Plan) });
    const base = { limit: 1 };
    assert.deepEqual(await received({ base, plans: { base: { limit: 0 } } }, schema, schema), {
      base,
      plans: { base: {} },
    });
  });

  it('gets its default at a caller whose schema requires it', async () => {
    assert.deepEqual(await received({ limit: 0 }, Plan, z.object({ limit })), { limit: 100 });
  });
});

describe('a property that the schema declares without a default', () => {
  // A second run finds no hash, and would mark an account that has a password.
  const redact = ({ hash, ...account }) => (hash ? account : { ...account, isNew: true });
  const shape = { id: z.number(), hash: z.string().optional(), isNew: z.boolean().optional() };
  const Account = z.object(shape).transform(redact);
  const row = { id: 1, hash: 'x' };

  for (const [library, schema] of [
    ['zod', Account],
    ['an asynchronous schema', z.object(shape).transform(async (one) => redact(one))],
    ["zod's overwrite", z.object(shape).overwrite(redact)],
    ['zod/mini', mini.pipe(mini.object(shape), mini.transform(redact))],
    [
      'zod 3',
      z3.object({ id: z3.number(), hash: z3.string().optional(), isNew: z3.boolean().optional() }).transform(redact),
    ],
    [
      'valibot',
      v.pipe(
        v.object({ id: v.number(), hash: v.optional(v.string()), isNew: v.optional(v.boolean()) }),
        v.transform(redact),
      ),
    ],
    ['arktype', type({ id: 'number', 'hash?': 'string', 'isNew?': 'boolean' }).pipe(redact)],
  ])
    it(`is not added with ${library}`, async () => {
      assert.deepEqual(await received(row, schema, schema), { id: 1 });
      assert.deepEqual(await received({ id: 2 }, schema, schema), { id: 2, isNew: true });
    });

  const Account3 = z3
    .object({ id: z3.number(), hash: z3.string().optional(), isNew: z3.boolean().optional() })
    .transform(redact);
  const ValibotAccount = v.pipe(
    v.object({ id: v.number(), hash: v.optional(v.string()), isNew: v.optional(v.boolean()) }),
    v.transform(redact),
  );
  const ArkAccount = type({ id: 'number', 'hash?': 'string', 'isNew?': 'boolean' }).pipe(redact);
  for (const [library, schema] of [
    ['zod', z.record(z.string(), z.array(Account))],
    ["zod's catchall", z.object({}).catchall(z.tuple([Account]))],
    ['zod 3', z3.record(z3.array(Account3.brand()))],
    ['valibot', v.record(v.string(), v.array(ValibotAccount))],
    ["valibot's rest", v.objectWithRest({}, v.tuple([ValibotAccount]))],
    ['arktype', type({ '[string]': ArkAccount.array() })],
  ])
    it(`is not added in a record whose keys have the names of properties, with ${library}`, async () => {
      const around = (one) => ({ id: [one], isNew: [one], other: [one] });
      assert.deepEqual(await received(around(row), schema, schema), around({ id: 1 }));
    });

  const addTags = (one) => ({ ...one, tags: one.tags ?? ['new'] });
  for (const [library, schema] of [
    ['zod', z.object({ tags: z.array(z.string().default('')).optional() }).overwrite(addTags)],
    ['a record of zod', z.object({ tags: z.record(z.string(), fee).optional() }).transform(addTags)],
    ['zod 3', z3.object({ tags: z3.array(z3.string().default('')).optional() }).transform(addTags)],
    ['valibot', v.pipe(v.object({ tags: v.optional(v.array(v.optional(v.string(), ''))) }), v.transform(addTags))],
    ['arktype', type({ 'tags?': type('string.trim').array() }).pipe(addTags)],
  ])
    it(`is not added if only its items have a default or a transformation, with ${library}`, async () => {
      assert.deepEqual(await received({}, z.any(), schema), {});
    });

  it('does not hold back a default in a record whose key has the name of a property of its values', async () => {
    const users = z.record(z.string(), z.object({ fee, limits: z.object({ fee: z.number().optional() }).optional() }));
    assert.deepEqual(await received({ users: { limits: {} } }, z.any(), z.object({ users })), {
      users: { limits: { fee: 0 } },
    });
  });

  const Tree = z.object({ account: Account.optional(), next: z.lazy(() => Tree).optional() });
  const isNew = z.boolean().default(false);
  for (const [where, schema, around] of [
    ['a list in an object', z.object({ all: z.array(Account.nullable()) }), (one) => ({ all: [null, one] })],
    ['a transformed list', z.array(z.object(shape)).transform((all) => all.map(redact)), (one) => [one]],
    ['a record', z.object({ all: z.record(z.string(), Account) }), (one) => ({ all: { key: one } })],
    ['a Map of tuples', z.map(z.string(), z.tuple([Account])), (one) => new Map([['key', [one]]])],
    ['a recursive schema', Tree, (account) => ({ next: { next: { account } } })],
    ['a union', z.union([z.string(), Account]), (one) => one],
    [
      'a union whose other member has a default for it',
      z.union([z.object({ guest: z.string(), isNew }), Account]),
      (one) => one,
    ],
    [
      'an object whose parent has a default for it',
      z.object({ isNew, account: Account }),
      (account) => ({ isNew: false, account }),
    ],
  ])
    it(`is not added in ${where}`, async () => {
      assert.deepEqual(await received(around(row), schema, schema), around({ id: 1 }));
    });

  it('is not added to the details of an error', async () => {
    const service = defineService('Accounts', { get: {} }, { error: Account });
    const { network, client } = await startPair(
      service.implement({ get: () => Promise.reject(service.error(row)) }).methods,
    );
    const error = await network.run(service.client(client).get()).catch((thrown) => thrown);
    assert.deepEqual(error.details, { id: 1 });
  });

  it('is not added, and takes no space in the list after the value', () => {
    const { response } = defineService('Accounts', { get: { output: Account } }).methods.get;
    const value = encode({ encode: (one, writer) => writeAny(writer, one) }, { id: 1 });
    const withEmptyList = Uint8Array.of(...value, 0);
    assert.deepEqual([...encode(response, row)], [...withEmptyList]);
    assert.deepEqual(response.decode(new ByteReader(withEmptyList)), { id: 1 });
  });

  it("is added once the caller's schema gives it a default", async () => {
    const next = z.object({ ...shape, isNew }).transform((one) => one);
    assert.deepEqual(await received(row, Account, next), { id: 1, isNew: false });
  });

  it('does not hold back a new default beside it, or one of the same name elsewhere', async () => {
    assert.deepEqual(await received(row, Account, z.object({ ...shape, fee }).transform(redact)), { id: 1, fee: 0 });
    const nested = z.object({ ...shape, team: z.object({ isNew }) }).transform(redact);
    assert.deepEqual(await received({ id: 1, team: {} }, z.any(), nested), { id: 1, team: { isNew: false } });
    const [old, next] = [{}, { isNew }].map((more) => z.union([z.object({ guest: z.string(), ...more }), Account]));
    assert.deepEqual(await received({ guest: 'a' }, old, next), { guest: 'a', isNew: false });
  });

  it('does not hold back a default in a record whose key has the name of another property', async () => {
    const base = { fee: 1 };
    const plans = z.object({ base: z.object({ fee: z.number() }), plans: z.record(z.string(), z.object({ fee })) });
    assert.deepEqual(await received({ base, plans: { base: {} } }, z.any(), plans), {
      base,
      plans: { base: { fee: 0 } },
    });
    const fees = z.object({ total: z.number(), fees: z.record(z.enum(['total']), fee) });
    assert.deepEqual(await received({ total: 1, fees: {} }, z.any(), fees), { total: 1, fees: { total: 0 } });
  });
});

/** What the caller gets, as a response and as an item alike. */
async function received(value, ...schemas) {
  const [worker, caller] = schemas.map((output) =>
    defineService('Prices', { one: { output }, many: { output: stream(output) } }),
  );
  const { network, client } = await startPair(worker.implement({ one: () => value, many: () => [value] }).methods);
  const response = await network.run(caller.client(client).one());
  assert.deepEqual(await network.run(collect(caller.client(client).many())), [response]);
  return response;
}
