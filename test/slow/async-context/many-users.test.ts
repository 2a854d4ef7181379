// Checks each row of the table in docs/reference/async-context.md, with 24 users at once on real sockets.

import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { createPool } from '../../../src/cluster.ts';
import { HttpGateway } from '../../../src/http.ts';
import { Client, defineService, Server, stream, threaded, tlsTransport } from '../../../src/index.ts';
import { poolFetch } from '../../../src/models.ts';
import {
  asEachUser,
  asOutsider,
  currentUser,
  identity,
  metadataOf,
  readAll,
  USERS,
  Witness,
} from '../../integration/async-context/users.ts';
import { ModelPool, until } from '../../integration/models/pool.ts';
import { accounts } from '../../support/threaded/sign-in.ts';
import { available } from '../../support/transport-by-name.ts';

async function serve(t, service, { address = '127.0.0.1:0', ...options }) {
  const server = new Server({ ...identity, ...options }).register(service);
  await server.listen(address);
  t.after(() => server.close({ graceMs: 0 }));
  return server;
}

/** The client does not connect yet, so the call of one user opens the connection for all. */
function clientOf(t, { address }, options = {}) {
  const client = new Client(address, { ...identity, ...options });
  t.after(() => client.close());
  return client;
}

async function makeEveryKindOfCall(witness, rows) {
  await asEachUser(async (user) => {
    const options = { metadata: metadataOf(user), onResponseMetadata: () => witness.see('onResponseMetadata', user) };
    assert.deepEqual(await rows.get({ user }, options), { user });
    await rows.get({ user, padding: 'x'.repeat(40_000) }, options);
    assert.deepEqual(await rows.batch({ user }, options), { user });
    await assert.rejects(rows.get({ user, fails: 'typed' }, options), { details: { user, fails: 'typed' } });
    await assert.rejects(rows.batch({ user }, { ...options, signal: AbortSignal.abort() }), { code: 'CANCELLED' });
    assert.deepEqual(await rows.upload(witness.source(user), options), { user, count: 3 });
    assert.equal((await readAll(rows.list({ user, count: 100 }, options))).length, 100);
    const items = rows.list({ user, count: 100, isReadByOutsider: true }, options);
    assert.equal((await asOutsider(() => readAll(items))).length, 100);
    const left = rows.list({ user, count: 1, hangs: true, isReadByOutsider: true }, options);
    await asOutsider(() => left.next().then(() => left.return()));
  });
  await witness.expect(
    ...['input', 'upload', 'output', 'item', 'error'].map((name) => `server: ${name} schema`),
    ...['output', 'item', 'error'].map((name) => `client: ${name} schema`),
    ...['server', 'client'].flatMap((side) =>
      ['setup', 'generator', 'finally', 'abort listener'].map((part) => `${side}: interceptor's ${part}`),
    ),
    ...['generator', 'finally', 'abort listener'].map((part) => `handler: ${part}`),
    ...['handler', 'batch', 'upload source', 'onResponseMetadata'],
    ...['call ended', 'call served', 'connected'].map((line) => `log: ${line}`),
  );
}

/** Starts calls that hang at their first server, and checks that they complete after `replace`. */
async function survive(witness, rowsOf, replace) {
  const calls = asEachUser(async (user) => {
    const [rows, options] = [rowsOf(user), { metadata: metadataOf(user) }];
    const readResumed = (name, isReadByOutsider) => {
      const request = { user, count: 1, isReadByOutsider };
      // A program may set its user only around the loop that reads a stream.
      const reader = isReadByOutsider ? 'outsider' : user;
      const onResume = () => witness.see('onResume', reader);
      const items = rows.list(request, { ...options, [name]: () => witness.see(name, reader) && request, onResume });
      return isReadByOutsider ? asOutsider(() => readAll(items)) : readAll(items);
    };
    const request = {
      get user() {
        return witness.see('getter of a request', user) && user;
      },
    };
    await Promise.all([
      rows.get(request, options),
      rows.upload(witness.source(user), options),
      ...['resume', 'resumeFrom'].flatMap((name) => [readResumed(name, false), readResumed(name, true)]),
    ]);
  });
  await until(() => witness.counts.get('hanging handler') === 6 * USERS.length);
  await Promise.all([calls, replace()]);
  await witness.expect('resume', 'resumeFrom', 'onResume', 'getter of a request');
}

describe('the witness of async contexts', () => {
  it('reports a place that has run as another user', async (t) => {
    const witness = new Witness(t);
    asOutsider(() => witness.see('somewhere', 'user1'));
    await assert.rejects(witness.expect(), /outsider instead of user1/);
  });
});

for (const transport of available('tls', 'quic'))
  describe(`a client and a server on ${transport} keep the async contexts of users apart`, () => {
    async function start(t, options = {}) {
      const witness = new Witness(t);
      const server = await serve(t, witness.service(), { ...witness.serverOptions, transport, ...options });
      const client = clientOf(t, server, {
        transport,
        logger: witness.logger,
        interceptors: [witness.interceptor('client')],
      });
      client.onStateChange(() => witness.see('onStateChange'));
      return { witness, server, client, rows: witness.define('client').client(client) };
    }

    it('while calls of every kind queue for the connection', async (t) => {
      const { witness, rows } = await start(t, { maxCalls: 8 });
      await makeEveryKindOfCall(witness, rows);
      await asEachUser((user) => assert.rejects(rows.get({ user, fails: true }, { metadata: metadataOf(user) })));
      await witness.expect('onStateChange', 'log: a handler failed');
    });

    it('when the shared timer, a shared signal or a shutdown ends their calls', async (t) => {
      const { witness, server, rows } = await start(t);
      const shared = new AbortController();
      server.onClose(() => witness.see('onClose'));
      const hang = (options) =>
        asEachUser((user) =>
          assert.rejects(readAll(rows.list({ user, hangs: true }, { metadata: metadataOf(user), ...options }))),
        );
      const calls = [hang({ signal: shared.signal }), hang({})];
      await until(() => witness.counts.get('hanging handler') === 2 * USERS.length);
      await hang({ timeoutMs: 200 });
      asOutsider(() => shared.abort());
      await Promise.all([...calls, asOutsider(() => server.close({ graceMs: 10 }))]);
      await witness.expect('onClose', 'handler: closing listener', "client: interceptor's abort listener");
    });

    it('when their calls are sent again on a new connection', async (t) => {
      const witness = new Witness(t);
      const server = await serve(t, witness.service({ hangs: true }), { ...witness.serverOptions, transport });
      const client = clientOf(t, server, { transport, logger: witness.logger });
      const rows = witness.define('client').client(client);
      await survive(
        witness,
        () => rows,
        () => {
          server.register(witness.service());
          asOutsider(() => client.connection.close(1, 'lost'));
        },
      );
    });
  });

describe('a server keeps the async contexts of users apart', () => {
  it('when a schema enters a context, also for requests that have waited for a slot', async (t) => {
    const witness = new Witness(t);
    const input = z.string().refine((user) => witness.see('schema') && (currentUser.enterWith(user) ?? true));
    const slow = defineService('Slow', { wait: { input } });
    const controllers = new Map(USERS.map((user) => [user, new AbortController()]));
    async function wait(user) {
      witness.see('handler', user);
      // The client takes the slot of a cancelled call for free, so its next request has to wait.
      controllers.get(user).abort();
      await sleep(20);
    }
    const client = slow.client(clientOf(t, await serve(t, slow.implement({ wait }), { maxCalls: 4 })));
    await asEachUser((user) => assert.rejects(client.wait(user, { signal: controllers.get(user).signal })));
    await witness.expect('schema', 'handler');
  });

  it('behind an interceptor that calls run(), although an earlier one has read the signal', async (t) => {
    const witness = new Witness(t);
    const input = z.string().refine((user) => witness.see('schema', user));
    const chat = defineService('Chat', { echo: { input: stream(input), output: stream(z.string()) } });
    const copy = (next) => (call) => next({ ...call });
    const signIn = (next) => (call) => currentUser.run(call.metadata.user, next, call);
    const listen = (next) => (call) => {
      call.signal.addEventListener('abort', () => witness.see('abort listener', call.metadata.user));
      return next(call);
    };
    const interceptors = [copy, signIn, listen];
    const client = chat.client(
      clientOf(t, await serve(t, chat.implement({ echo: (items) => items }), { interceptors })),
    );
    await asEachUser(async (user) => {
      const source = {
        [Symbol.asyncIterator]: () => ({ next: () => sleep(2, { value: user }) }),
        // A Node.js stream is recognized by these methods.
        pipe() {},
        on: () => source,
        off: () => source,
        destroy: () => witness.see('closing a source', user),
      };
      const items = client.echo(source, { metadata: metadataOf(user) });
      for (let count = 0; count < 3; count++) assert.equal((await items.next()).value, user);
      await asOutsider(() => items.return());
    });
    await witness.reachedByAll('abort listener');
    await witness.expect('schema', 'closing a source');
  });

  it('when their handlers share a worker thread', async (t) => {
    const witness = new Witness(t);
    const service = threaded(accounts, new URL('../../support/threaded/sign-in.ts', import.meta.url));
    const client = accounts.client(clientOf(t, await serve(t, service, witness.serverOptions)));
    await asEachUser(async (user) =>
      assert.deepEqual(await client.signIn(user, { metadata: metadataOf(user) }), ['nobody', user]),
    );
    await witness.expect('log: call served');
  });

  it('when an intercepted handler enters a context at the start of its stream', async (t) => {
    const names = defineService('Names', { repeat: { input: z.string(), output: stream(z.unknown()) } });
    async function* repeat(user) {
      currentUser.enterWith(user);
      for (let count = 0; count < 3; count++) yield currentUser.getStore();
    }
    const client = names.client(
      clientOf(t, await serve(t, names.implement({ repeat }), { interceptors: [(next) => next] })),
    );
    await asEachUser(async (user) => assert.deepEqual(await readAll(client.repeat(user)), [user, user, user]));
  });
});

describe("an interceptor's generator", () => {
  const names = defineService('Names', { repeat: { input: z.string(), output: stream(z.unknown()) } });
  const withGenerator = (generate) => (next) => async (call) => generate(await next(call), call.request);
  const signInForEachRead = withGenerator(async function* (items, user) {
    yield* { [Symbol.asyncIterator]: () => ({ next: () => currentUser.run(user, () => items.next()) }) };
  });
  const tellUser = withGenerator(async function* (items) {
    for await (const _ of items) yield currentUser.getStore();
  });

  for (const side of ['client', 'server'])
    it(`sees the user that an outer interceptor of the ${side} sets for each read`, async (t) => {
      const options = { client: {}, server: {}, [side]: { interceptors: [signInForEachRead, tellUser] } };
      const server = await serve(t, names.implement({ repeat: () => [1, 2] }), options.server);
      const client = names.client(clientOf(t, server, options.client));
      await Promise.all(USERS.map(async (user) => assert.deepEqual(await readAll(client.repeat(user)), [user, user])));
    });
});

for (const kind of ['node', 'pool'])
  describe(`a ${kind} keeps the async contexts of its callers apart`, () => {
    async function startCaller(t, witness, seed) {
      const seeds = [seed.server.address];
      const options = {
        connection: { interceptors: [witness.interceptor('client')] },
        prefer: () => witness.see('prefer'),
        strategy: {
          name: 'first',
          pick: ([first], { affinity }) => (!affinity || witness.see('strategy', affinity)) && first,
        },
      };
      if (kind === 'node') return witness.node({ seeds, workers: options, authorize: () => witness.see('authorize') });
      const pool = createPool({ ...options, seeds, identity, logger: witness.logger });
      t.after(() => pool.close({ graceMs: 0 }));
      return pool;
    }

    it('while calls of every kind wait for a worker that other callers fill', async (t) => {
      const witness = new Witness(t);
      const worker = await witness.worker({ capacity: 5 });
      const callers = [await startCaller(t, witness, worker), await startCaller(t, witness, worker)];
      const clients = callers.map((caller) => caller.client(witness.define('client'), () => witness.see('filter')));
      await Promise.all(clients.map((rows) => makeEveryKindOfCall(witness, rows)));
      await asEachUser(async (user) => {
        const metadata = metadataOf(user);
        await clients[0].get({ user }, { metadata, affinity: user });
        await clients[0].keyed({ user }, { metadata });
        const outcomes = callers[0].workers.broadcast(witness.define('client')).list({ user, count: 3 }, { metadata });
        assert.equal((await readAll(outcomes)).length, 3);
      });
      await witness.expect(
        'strategy',
        'filter',
        'prefer',
        kind === 'node' ? 'authorize' : 'client: interceptor of rpcnet.pool.room',
      );
    });

    it('when another user has since passed the same filter function', async (t) => {
      const witness = new Witness(t);
      const caller = await startCaller(t, witness, await witness.worker());
      await asEachUser((user) => {
        const filter = () => witness.see('filter', user);
        const rows = caller.client(witness.define('client'), filter);
        asOutsider(() => caller.client(witness.define('client'), filter));
        return rows.get({ user }, { metadata: metadataOf(user) });
      });
      await witness.expect('filter');
    });

    it('when their calls move to another worker', async (t) => {
      const witness = new Witness(t);
      const seed = await witness.node();
      const seeds = [seed.server.address];
      const first = await witness.worker({ seeds, hangs: true });
      const caller = await startCaller(t, witness, seed);
      const rowsOf = (user) => caller.client(witness.define('client'), () => witness.see("a call's own filter", user));
      await survive(witness, rowsOf, async () => {
        await asOutsider(() => first.close({ graceMs: 0 }));
        await witness.worker({ seeds });
      });
    });
  });

describe('a hedged call', () => {
  it("sends its duplicate in its caller's async context", async (t) => {
    const witness = new Witness(t);
    const seeds = [(await witness.worker()).server.address];
    await witness.worker({ seeds });
    const slowUsers = new Set();
    const hangOnce = (next) => (call) =>
      next(slowUsers.delete(call.metadata.user) ? { ...call, request: { ...call.request, hangs: true } } : call);
    const connection = { interceptors: [witness.interceptor('client'), hangOnce] };
    const rows = (await witness.node({ seeds, workers: { hedging: true, connection } })).client(
      witness.define('client'),
    );
    const callAsEachUser = () => asEachUser((user) => rows.get({ user }, { metadata: metadataOf(user) }));
    for (let round = 0; round < 10; round++) await callAsEachUser();
    // Only a duplicate can complete a call that hangs. The budget for duplicates may be used up.
    const isHedged = (user) =>
      slowUsers.add(user) && rows.get({ user }, { metadata: metadataOf(user), timeoutMs: 1_000 }).catch(() => false);
    while (!(await asEachUser(isHedged)).some(Boolean)) await callAsEachUser();
    await witness.expect('hanging handler');
  });
});

describe('a shared connection belongs to no user', () => {
  it("when the application's own transport opens it", async (t) => {
    const witness = new Witness(t);
    const server = await serve(t, witness.service(), witness.serverOptions);
    const connect = (...words) => witness.see('transport') && tlsTransport().connect(...words);
    const rows = witness.define('client').client(clientOf(t, server, { transport: { name: 'own', connect } }));
    await asEachUser((user) => rows.get({ user }, { metadata: metadataOf(user) }));
    await witness.expect('transport');
  });

  it("when a user is the first to call a node's workers, or has the connection checked again", async (t) => {
    const witness = new Witness(t);
    const seeds = [(await witness.worker()).server.address];
    await witness.node({ seeds, nodeId: 'other' });
    const caller = await witness.node({ seeds, authorize: () => witness.see('authorize') });
    const onCreate = () => witness.see('rpcnet:create');
    subscribe('rpcnet:create', onCreate);
    t.after(() => unsubscribe('rpcnet:create', onCreate));
    await asEachUser((user) => caller.client(witness.define('client')).get({ user }, { metadata: metadataOf(user) }));
    await asOutsider(() => caller.cluster.security.expel('other'));
    await witness.expect('rpcnet:create', 'authorize');
  });
});

describe("a node's listeners", () => {
  it('do not run as the user who changes the node', async (t) => {
    const witness = new Witness(t);
    const worker = await witness.worker({ workers: { includeLocal: true } });
    worker.cluster.subscribe(() => witness.see('cluster.subscribe'));
    currentUser.run('subscriber', () => worker.cluster.onLoad(() => witness.see('onLoad', 'subscriber')));
    worker.workers.registry.subscribe(() => witness.see('registry.subscribe'));
    worker.workers.onOwnersChange('Rows', () => witness.see('onOwnersChange'));
    await asEachUser((user) => worker.cluster.setTag('changedBy', user));
    const wantedLoads = () => witness.see('wantedLoads', 'subscriber') && ['other'];
    currentUser.run('subscriber', () => worker.cluster.followLoads({ wantedLoads }));
    await witness.worker({ nodeId: 'other', seeds: [worker.server.address] });
    await witness.expect('cluster.subscribe', 'onLoad', 'wantedLoads', 'registry.subscribe', 'onOwnersChange');
  });
});

for (const entry of ['listener', 'fetch'])
  describe(`the ${entry} of an HttpGateway keeps the async contexts of users apart`, () => {
    /** Returns a function that sends a request as a user. Other code reads the response. */
    async function mount(t, gateway) {
      const server = createServer((request, response) =>
        currentUser.run(request.headers.user, gateway.listener, request, response),
      );
      await once(server.listen(0, '127.0.0.1'), 'listening');
      t.after(() => gateway.close({ graceMs: 0 }).then(() => server.close().closeAllConnections()));
      return async (path, body, type = 'application/json') => {
        const headers = { ...metadataOf(body.user), 'content-type': type };
        const url = `http://127.0.0.1:${server.address().port}${path}`;
        const request = new Request(url, { method: 'POST', headers, body: JSON.stringify(body) });
        const response = await (entry === 'fetch' ? gateway.fetch(request) : fetch(request));
        return asOutsider(() => response.text());
      };
    }

    it('while their streams wait in its scheduler, and when it closes', async (t) => {
      const witness = new Witness(t);
      const server = await serve(t, witness.service(), witness.serverOptions);
      const client = clientOf(t, server, { interceptors: [witness.interceptor('client')] });
      const authenticate = ({ headers }) => witness.see('authenticate', headers.user) && { tenant: headers.user };
      const forwardHeaders = ['user', 'traceparent'];
      const gateway = new HttpGateway(client, { logger: witness.logger, forwardHeaders, authenticate });
      const { methods } = witness.define('client');
      const options = ({ request }) => witness.see('route function', request.user) && {};
      const send = await mount(t, gateway.route('/list', methods.list, options).route('/get', methods.get, options));
      await asEachUser(async (user) => {
        assert.equal((await send('/list', { user, count: 500 })).split(`"${user}"`).length - 1, 500);
        assert.match(await send('/get', { user, fails: true }), /INTERNAL/);
      });
      const hanging = asEachUser((user) => send('/get', { user, hangs: true }));
      await witness.reachedByAll('hanging handler');
      await Promise.all([hanging, asOutsider(() => gateway.close({ graceMs: 0 }))]);
      await witness.expect(
        'authenticate',
        'route function',
        'client: input schema',
        "client: interceptor's abort listener",
        'log: a call over HTTP failed',
      );
    });

    it('when their streams resume after a wait in its scheduler', async (t) => {
      const witness = new Witness(t);
      const client = clientOf(t, await serve(t, witness.service(), witness.serverOptions));
      const gateway = new HttpGateway(client, { forwardHeaders: ['user', 'traceparent'] });
      const options = ({ request: { user } }) => ({
        resume: () => witness.see('resume', user) && { user, count: 1 },
        onResume: () => witness.see('onResume', user),
      });
      const send = await mount(t, gateway.route('/list', witness.define('client').methods.list, options));
      const responses = asEachUser((user) => send('/list', { user, count: 500, hangs: true }));
      await until(() => witness.counts.get('client: item schema') >= 500 * USERS.length);
      asOutsider(() => client.connection.close(1, 'lost'));
      await responses;
      await witness.expect('resume', 'onResume');
    });

    it('while their uploads wait in its scheduler', async (t) => {
      const witness = new Witness(t);
      const chunk = z.instanceof(Uint8Array);
      const { methods } = defineService('Files', { write: { input: stream(chunk), output: z.int() } });
      const channel = {
        stream: () => assert.fail(),
        async unary(_, chunks, { metadata }) {
          let size = 0;
          for await (const { length } of chunks) size += witness.see('channel', metadata.user) && length;
          return size;
        },
      };
      const send = await mount(
        t,
        new HttpGateway(channel, { forwardHeaders: ['user'] }).route('/write', methods.write),
      );
      await asEachUser(async (user) => {
        const file = { user, padding: 'x'.repeat(500_000) };
        assert.equal(Number(await send('/write', file, 'application/octet-stream')), JSON.stringify(file).length);
      });
      await witness.expect('channel');
    });

    it("while it reads files from the application's own channel", async (t) => {
      const witness = new Witness(t);
      const { methods } = defineService('Files', {
        read: { input: z.object({ user: z.string() }), output: stream(z.instanceof(Uint8Array)) },
      });
      const channel = {
        unary: () => assert.fail(),
        async *stream(_, { user }) {
          for (let count = 0; count < 500; count++) yield witness.see('channel', user) && Buffer.from(user);
        },
      };
      const download = ({ request }) => witness.see('download function', request.user) && {};
      const send = await mount(t, new HttpGateway(channel).route('/read', methods.read, { download }));
      await asEachUser(async (user) => assert.equal(await send('/read', { user }), user.repeat(500)));
      await witness.expect('channel', 'download function');
    });
  });

describe('a function of addMetrics', () => {
  it('runs in the context of the code that added it', async (t) => {
    const witness = new Witness(t);
    const server = await serve(t, witness.service(), {});
    const { address } = await asOutsider(() => server.enableAdmin({ address: '127.0.0.1:0' }));
    await asEachUser(async (user) => server.addMetrics(() => witness.see('addMetrics', user) && ''));
    await (await fetch(`http://${address}/metrics`)).text();
    await witness.expect('addMetrics');
  });
});

describe('poolFetch', () => {
  it('logs each request as its own user, after a wait for a model server', async (t) => {
    const [witness, pool] = [new Witness(t), new ModelPool(t)];
    const { node } = await pool.gateway();
    await pool.server('server', { capacity: 8 });
    const send = poolFetch(node, { logger: witness.logger });
    const body = JSON.stringify({ model: 'smol', stream: true, messages: [] });
    await asEachUser(async (user) => {
      const response = await send('/v1/chat/completions', { method: 'POST', body, headers: { 'x-request-id': user } });
      assert.equal(response.status, 200);
      await asOutsider(() => response.body.cancel());
    });
    await witness.reachedByAll('log: request');
    await witness.expect();
  });
});
