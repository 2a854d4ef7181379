import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { generate } from '../../../src/codegen/api/generate.ts';
import { HttpGateway } from '../../../src/http.ts';
import { Client, defineService, intercept, rawMethod, Server } from '../../../src/index.ts';
import { startGateway } from '../../../src/models.ts';
import { Cache, collect, Mesh } from '../../support/mesh.ts';

const RECORD = "a plain object such as { name: 'value' }";

describe('an option of the wrong type', () => {
  const gateway = (mesh, options) => startGateway({ runtime: mesh.network.host('g'), open: true, ...options });
  const server = (mesh, options) => new Server({ cert: 'c', key: 'k', runtime: mesh.network.host('s'), ...options });
  const client = (mesh, options) => new Client('a:1', { runtime: mesh.network.host('c'), ...options });
  for (const [message, use] of [
    [`tags to be ${RECORD}, got a string`, (mesh) => mesh.node('n', { tags: 'role=worker' })],
    [`tags to be ${RECORD}, got an instance of Array`, (mesh) => gateway(mesh, { tags: ['worker'] })],
    [`tags to be ${RECORD}, got an instance of Map`, (mesh) => mesh.nodes.seed.cluster.updateTags(new Map())],
    [`tags to be ${RECORD}, got 1`, (mesh) => server(mesh).enableCluster({ tags: 1 })],
    [`workers to be ${RECORD}, got true`, (mesh) => gateway(mesh, { workers: true })],
    [`connection to be ${RECORD}, got true`, (mesh) => mesh.pool({ connection: true })],
    ['includeLocal to be true or false, got "false"', (mesh) => mesh.node('n', { workers: { includeLocal: 'false' } })],
    ['health to be true or false, got "true"', (mesh) => mesh.node('n', { server: { health: 'true' } })],
    ['reusePort to be true or false, got 1', (mesh) => server(mesh, { reusePort: 1 })],
    ['metrics to be true or false, got "x"', (mesh) => client(mesh, { metrics: 'x' })],
    [`whenDisconnected to be 'wait' or 'fail', got "throw"`, (mesh) => client(mesh, { whenDisconnected: 'throw' })],
    ['zone to be a string, got 1', (mesh) => mesh.pool({ zone: 1 })],
    ['prune to be true or false, got "false"', () => generate({ input: 'none.rpc.ts', prune: 'false' })],
    ['X.run.safe to be true or false, got "yes"', () => defineService('X', { run: { safe: 'yes' } })],
    ['X.run.timeoutMs to be a number, got "5"', () => rawMethod('X.run', 'unary', { timeoutMs: '5' })],
    [
      'X.run.maxAttempts to be a number, got "2"',
      (mesh) =>
        server(mesh).registerMethod({
          kind: 'unary',
          method: { ...rawMethod('X.run'), maxAttempts: '2' },
          handle() {},
        }),
    ],
  ])
    it(`is refused: Expected ${message}`, async () => {
      const mesh = await Mesh.start();
      const using = async () => use(mesh);
      await assert.rejects(mesh.network.run(using()), { code: 'INVALID_ARGUMENT', message: `Expected ${message}` });
    });
});

describe('an option that cannot apply', () => {
  for (const [message, use] of [
    [/connection.defaultTimeoutMs .*beside connection/, (mesh) => mesh.pool({ connection: { defaultTimeoutMs: 1 } })],
    [/connection.metrics .*admin port/, (mesh) => mesh.node('n', { workers: { connection: { metrics: true } } })],
  ])
    it(`is refused with advice: ${message.source}`, async () => {
      const mesh = await Mesh.start();
      await assert.rejects(async () => use(mesh), { code: 'INVALID_ARGUMENT', message });
    });
});

describe('a call option of the wrong type', () => {
  const copyMetadata = (next) => (call) => next({ ...call, metadata: { ...call.metadata } });
  for (const [options, message] of [
    [{ idempotent: 'off' }, 'idempotent to be true or false, got "off"'],
    [{ tenant: { id: 1 } }, 'tenant to be a string or a number, got an object'],
    [{ tenant: Number.NaN }, 'tenant to be a string or a number, got NaN'],
    [{ idempotent: 1n }, 'idempotent to be true or false, got 1n'],
    [{ metadata: 'Bearer secret' }, `metadata to be ${RECORD}, got a string`],
    [{ metadata: new Map() }, `metadata to be ${RECORD}, got an instance of Map`],
    [{ metadata: Promise.resolve({}) }, `metadata to be ${RECORD}, got a promise: await it first`],
  ])
    it(`fails the call before a handler runs: Expected ${message}`, async () => {
      const mesh = await Mesh.start('a');
      const client = new Client('a:1', { runtime: mesh.network.host('c') });
      for (const channel of [client, mesh.pool().workers.channel(), intercept(client, [copyMetadata])]) {
        const cache = Cache.client(channel);
        const resumed = { ...options, resume: (request) => request };
        for (const call of [
          () => cache.run(1, options),
          () => collect(cache.watch(1, options)),
          () => collect(cache.watch(1, resumed)),
        ]) {
          const error = await mesh.failure(call());
          assert.equal(error.code, 'INVALID_ARGUMENT');
          assert.ok(error.message.includes(`Expected ${message}`), error.message);
        }
      }
      assert.deepEqual(mesh.runs, []);
    });

  it('fails the request of an HTTP route that returns it', async () => {
    const mesh = await Mesh.start('a');
    const gateway = new HttpGateway(mesh.nodes.seed, { runtime: mesh.network.host('http') });
    gateway.route('/run', Cache.methods.run, () => ({ metadata: new Map() }));
    const request = new Request('http://http/run', {
      method: 'POST',
      body: '1',
      headers: { 'content-type': 'application/json' },
    });
    assert.equal((await mesh.network.run(gateway.fetch(request))).ok, false);
    assert.deepEqual(mesh.runs, []);
  });
});

describe('null', () => {
  it('leaves idempotent and tenant of a call unset', async () => {
    const mesh = await Mesh.start('a');
    assert.equal(await mesh.network.run(mesh.pool().client(Cache).run(1, { idempotent: null, tenant: null })), 'a');
  });

  it('as maxAttempts does not make a method idempotent', () => {
    assert.equal(rawMethod('X.run', 'unary', { maxAttempts: null, safe: null, timeoutMs: null }).idempotent, undefined);
  });
});

describe('a number as a tenant', () => {
  it('is the same tenant as its string', async () => {
    const mesh = await Mesh.start('a', { capacity: 1 });
    const cache = mesh.nodes.seed.client(Cache);
    await mesh.network.run(cache.run(1));
    const tenants = ['first', 7, '7', 'other'];
    const order = [];
    await mesh.all(tenants.length, (index) =>
      cache.run(20, { tenant: tenants[index] }).then(() => order.push(tenants[index])),
    );
    assert.deepEqual(order, ['first', 7, 'other', '7']);
  });
});
