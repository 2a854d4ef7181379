import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import * as http from 'node:http';
import * as http2 from 'node:http2';
import { type AddressInfo, connect } from 'node:net';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { batched, Client, createDevelopmentCertificates, defineService, Server, stream } from '../../../src/index.ts';

const user = new AsyncLocalStorage<string>();
const accounts = defineService('Accounts', { me: { output: z.string(), safe: true } });
// A handler must see the same user as its route's function.
const gateway = new HttpGateway(
  accounts.implement({ me: ({ metadata }) => (metadata.user === user.getStore() ? user.getStore() : 'another') }),
);
gateway.route('/me', accounts.methods.me, () => ({ metadata: { user: user.getStore() ?? 'anonymous' } }));
const signIn: http.RequestListener = (request, response) =>
  user.run(String(request.headers.user), gateway.listener, request, response);
const USERS = Array.from({ length: 30 }, (_, index) => `"user${index}"`);

describe('what a middleware puts into an AsyncLocalStorage stays with its request', () => {
  it('when that waits behind others over HTTP/1.1', { timeout: 20_000 }, async (test) => {
    const server = http.createServer(signIn).listen(0, '127.0.0.1');
    test.after(() => server.close());
    await once(server, 'listening');
    const socket = connect((server.address() as AddressInfo).port, '127.0.0.1');
    socket.write(USERS.map((name) => `GET /me HTTP/1.1\r\nhost: a\r\nuser: ${JSON.parse(name)}\r\n\r\n`).join(''));
    socket.write('GET /none HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n');
    assert.deepEqual((await socket.toArray()).join('').match(/"user\d+"/g), USERS);
  });

  it('when that waits for its turn over HTTP/2', { timeout: 20_000 }, async (test) => {
    const server = http2.createServer(signIn as never).listen(0, '127.0.0.1');
    await once(server, 'listening');
    const client = http2.connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
    test.after(() => {
      client.destroy();
      server.close();
    });
    const ask = async (name: string): Promise<string> =>
      (await client.request({ ':path': '/me', user: JSON.parse(name) }).toArray()).join('');
    assert.deepEqual(await Promise.all(USERS.map(ask)), USERS);
  });
});

describe("a gateway's own service", () => {
  const seenUser = () => user.getStore() ?? 'nobody';
  const profiles = defineService('Profiles', {
    one: { input: z.object({}).transform(seenUser), output: z.string(), safe: true },
    many: { output: stream(z.string()) },
  });
  const names = Array.from({ length: 20 }, (_, index) => `user${index}`);

  function createGateway(t, handlers) {
    const service = profiles.implement({ one: seenUser, many: () => [], ...handlers });
    const created = new HttpGateway(service).routes('/', profiles.methods, { one: true, many: true });
    t.after(() => created.close());
    return created;
  }

  function post(target, name, { path = '/one', signal = undefined } = {}) {
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}', signal };
    return user.run(name, async () => (await target.fetch(new Request(`http://gateway${path}`, init))).text());
  }

  it('runs each schema and handler as its own request, although another request created the gateway', async (t) => {
    const one = async (schemaUser) => `${schemaUser} ${await Promise.resolve().then(seenUser)}`;
    const lateGateway = user.run('first', () => createGateway(t, { one }));
    const responses = await Promise.all(names.map((name) => post(lateGateway, name)));
    assert.deepEqual(
      responses,
      names.map((name) => `"${name} ${name}"`),
    );
  });

  it('runs each step of a stream as its own request', async (t) => {
    async function* many() {
      yield seenUser();
      yield seenUser();
    }
    const lateGateway = user.run('first', () => createGateway(t, { many }));
    for (const [index, text] of (
      await Promise.all(names.map((name) => post(lateGateway, name, { path: '/many' })))
    ).entries())
      assert.deepEqual(text.match(/user\d+|first|nobody/g), [names[index], names[index]]);
  });

  it("runs nothing as the gateway's creator for requests that are cancelled at any moment", async (t) => {
    const seen = new Set();
    const one = (schemaUser) => {
      seen.add(schemaUser).add(seenUser());
      return '';
    };
    const lateGateway = user.run('first', () => createGateway(t, { one }));
    await post(lateGateway, 'later');
    for (let steps = 0; steps < 100; steps++) {
      const leaving = new AbortController();
      const response = post(lateGateway, 'later', { signal: leaving.signal }).catch(() => undefined);
      for (let step = 0; step < steps; step++) await null;
      leaving.abort();
      await response;
    }
    await post(lateGateway, 'later');
    assert.deepEqual([...seen], ['later']);
  });

  const createBatch = () => batched({ maxItems: 4, maxWaitMs: 1 }, (requests) => requests.map(seenUser));

  /** Returns a handler that creates a batch for each key, when the first call with that key arrives. */
  function batchingHandler(keyOf, create) {
    const batches = new Map();
    return async (request, context) => {
      await null;
      if (!batches.has(keyOf())) batches.set(keyOf(), create());
      return batches.get(keyOf())(request, context);
    };
  }

  /** Each host serves a handler, and returns a function that calls it as a user. */
  const hosts = {
    async 'a Server'(t, one) {
      const { ca, node } = await createDevelopmentCertificates();
      const restoreUser = (next) => (call) => user.run(call.context.user.id, next, call);
      const server = new Server({ ...node, ca: ca.cert, interceptors: [restoreUser] });
      t.after(() => server.close());
      server.register(profiles.implement({ one, many: () => [] }));
      const client = await Client.connect(await server.listen('127.0.0.1:0'), { ...node, ca: ca.cert });
      t.after(() => client.close());
      return (id) => client.unary(profiles.methods.one, {}, { user: { id } });
    },
    'a gateway'(t, one) {
      const earlyGateway = createGateway(t, { one });
      return async (name) => JSON.parse(await post(earlyGateway, name));
    },
    'a gateway that a request has created': (t, one) => user.run('first', hosts['a gateway'], t, one),
  };

  for (const [name, host] of Object.entries(hosts)) {
    describe(`a batch that a handler creates in ${name}`, () => {
      async function usersSeenBy(t, handler) {
        const callAs = await host(t, handler);
        return [await callAs('first'), await callAs('second')];
      }

      it('sees its own user if each user has a batch', async (t) => {
        assert.deepEqual(await usersSeenBy(t, batchingHandler(seenUser, createBatch)), ['first', 'second']);
      });

      it('sees nobody if it is created inside exit', async (t) => {
        const handler = batchingHandler(
          () => 'shared',
          () => user.exit(createBatch),
        );
        assert.deepEqual(await usersSeenBy(t, handler), ['nobody', 'nobody']);
      });

      it('keeps the context of the request that has created it', async (t) => {
        const handler = batchingHandler(() => 'shared', createBatch);
        assert.deepEqual(await usersSeenBy(t, handler), ['first', 'first']);
      });
    });
  }
});
