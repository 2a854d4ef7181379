import assert from 'node:assert/strict';
import { describe, it, mock } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../../src/index.ts';
import { TestNetwork } from '../../../../src/testing.ts';

const notes = defineService('Notes', {
  who: { output: z.string(), safe: true },
  watch: { output: stream(z.string()), safe: true },
  store: { input: stream(z.instanceof(Uint8Array)), output: z.string() },
});
const ADA = { tenant: 'acme', user: { id: 'ada' } };
const DOCUMENT = {
  openapi: '3.1.0',
  paths: { '/Notes/who': { post: { operationId: 'Notes.who', responses: {} } } },
  components: { schemas: {} },
};

describe('a gateway with authenticate', () => {
  it('closes every route that is not public', async () => {
    const { send, authenticate } = start(() => undefined);
    for (const path of ['/who', '/watch', '/store']) {
      const { status, headers } = await send(path, { method: 'POST' });
      assert.deepEqual([status, headers.get('www-authenticate')], [401, 'Bearer']);
    }
    assert.equal((await send('/watch', { headers: { 'last-event-id': 'end' } })).status, 401);
    assert.equal((await send('/openapi')).status, 401);
    assert.equal(await (await send('/open')).json(), 'undefined undefined');
    assert.equal(authenticate.mock.callCount(), 5);
  });

  it('lets a preflight reach neither the login nor a handler', async () => {
    const { send, authenticate } = start(() => ADA);
    for (const path of ['/who', '/watch', '/store', '/openapi'])
      assert.equal((await send(path, { method: 'OPTIONS' })).status, 405);
    assert.equal(authenticate.mock.callCount(), 0);
  });

  it('gives the login to the handlers of calls, streams and uploads', async () => {
    const { send } = start(async () => ADA);
    assert.equal(await (await send('/who')).json(), 'acme ada');
    assert.match(await (await send('/watch')).text(), /"acme ada"/);
    assert.equal(await (await send('/store', { method: 'PUT', body: new Uint8Array(9) })).json(), 'acme ada');
  });

  it("shows the login to a route's function, which cannot override it", async () => {
    const { gateway, send } = start(() => ({ ...ADA, tenant: 0 }));
    const options = mock.fn(() => ({ tenant: 'bolt', user: { id: 'eve' } }));
    gateway.route('/other', notes.methods.who, options);
    assert.equal(await (await send('/other')).json(), '0 ada');
    const [{ tenant, user }] = options.mock.calls[0].arguments;
    assert.deepEqual([tenant, user], ['0', ADA.user]);
  });

  it('takes no tenant or user from forwarded headers', async () => {
    const { send } = start(() => ADA);
    const headers = { 'rpcnet-tenant': 'bolt', 'rpcnet-user': 'eve' };
    assert.equal(await (await send('/who', { headers })).json(), 'acme ada');
    assert.equal(await (await send('/open', { headers })).json(), 'undefined undefined');
  });

  it('refuses a login that is empty in whole or in part', async () => {
    const parts = [{ tenant: '' }, { tenant: undefined }, { tenant: Number.NaN }, { user: null }, { user: {} }];
    for (const login of [null, false, {}, ...parts, ...parts.map((part) => ({ ...ADA, ...part }))])
      assert.equal((await start(() => login).send('/who')).status, 401, JSON.stringify(login));
  });

  it('refuses a user from a lookup that found nothing', async () => {
    for (const user of [{ id: undefined }, { id: null, name: null }, [], [undefined]])
      for (const login of [{ user }, { tenant: 'acme', user }])
        assert.equal((await start(() => login).send('/who')).status, 401, JSON.stringify(login));
  });

  it('accepts a user that has one value, however small', async () => {
    for (const user of [{ id: 0 }, { id: null, isGuest: false }, { id: undefined, roles: [] }, new Map([['id', 1]])])
      assert.equal((await start(() => ({ user })).send('/who')).status, 200, JSON.stringify(user));
  });

  for (const [login, reason] of [
    [true, /boolean/],
    [{ tenantId: 'acme', user: ADA.user }, /tenantId/],
    [{ tenant: {} }, /string, number or bigint/],
    [{ user: { save() {} } }, /user\.save/],
    [{ user: { id: 'a'.repeat(3_000) } }, /at most 2048 bytes/],
  ])
    it(`responds with 500 to a wrong login, and logs ${reason}`, async () => {
      for (const path of ['/who', '/openapi']) {
        const { send, warn } = start(() => login);
        assert.equal((await send(path)).status, 500);
        assert.match(warn.mock.calls[0].arguments[1].error, reason);
      }
    });

  it('passes on an RpcError of authenticate, and hides any other error', async () => {
    const refuse = (error) => start(() => Promise.reject(error)).send('/who');
    assert.equal((await refuse(new RpcError('PERMISSION_DENIED', 'Suspended'))).status, 403);
    assert.doesNotMatch(await (await refuse(new Error('db.internal is down'))).text(), /db\.internal/);
  });

  it('marks the open operations in its OpenAPI document', async () => {
    const { gateway, send } = start(() => undefined);
    gateway.openapi('/open-document', DOCUMENT, { public: true });
    const { security, paths } = await (await send('/open-document')).json();
    assert.deepEqual(security, [{ bearer: [] }]);
    assert.deepEqual([paths['/who'].post.security, paths['/open'].post.security], [undefined, []]);
  });

  it('refuses options that could leave a route open by mistake', () => {
    assert.throws(() => new HttpGateway(service, { authenticate: undefined }), /authenticate to be a function/);
    assert.throws(() => start(() => ADA).gateway.route('/a', notes.methods.who, { public: 'no' }), /true or false/);
  });
});

const who = ({ tenant, user }) => `${tenant} ${user?.id}`;
const service = notes.implement({
  who,
  async *watch(context) {
    yield who(context);
  },
  store: (_, context) => who(context),
});

function start(logIn) {
  const network = new TestNetwork();
  const [authenticate, warn] = [mock.fn(logIn), mock.fn()];
  const gateway = new HttpGateway(service, {
    runtime: network.host('gateway'),
    logger: { debug() {}, info() {}, warn, error() {} },
    forwardHeaders: ['rpcnet-tenant', 'rpcnet-user'],
    authenticate,
  });
  gateway.routes('/', notes.methods, { who: true, watch: true, store: true });
  gateway.route('/open', notes.methods.who, { public: true }).openapi('/openapi', DOCUMENT);
  async function respond(path, init) {
    const response = await gateway.fetch(new Request(`http://gateway${path}`, init));
    return new Response(await response.text(), response);
  }
  return { gateway, authenticate, warn, send: (path, init) => network.run(respond(path, init)) };
}
