import assert from 'node:assert/strict';
import { describe, it, mock } from 'node:test';
import { z } from 'zod';
import { Deferred } from '../../../../src/base/util/wait.ts';
import { httpClient } from '../../../../src/browser.ts';
import { OWN_ROUTE } from '../../../../src/gateways/http/own-route.ts';
import { callIdOf, isResumedByPage } from '../../../../src/gateways/http/page-requests.ts';
import { StartedCalls } from '../../../../src/gateways/http/request-copies.ts';
import { HttpGateway } from '../../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../../src/index.ts';
import { TestNetwork } from '../../../../src/testing.ts';

const bytes = z.instanceof(Uint8Array);
const shop = defineService('Shop', {
  charge: { output: z.string() },
  price: { output: z.string(), safe: true },
  steps: { output: stream(z.string()) },
  receipt: { output: stream(bytes) },
  store: { input: stream(bytes), output: z.string() },
});
const ACCEPT = 'application/json;call=7;client=rpcnet';
const logger = { debug() {}, info() {}, warn() {}, error() {} };

describe("the id of a page's request", () => {
  it('differs for each request, and keeps Accept within what CORS allows', async () => {
    const accepts = await acceptsOfPage();
    assert.equal(new Set(accepts.map(callIdOf)).size, accepts.length);
    for (const accept of accepts) {
      assert.notEqual(callIdOf(accept), undefined);
      assert.match(accept, /^[\w/;=.-]{1,128}$/);
    }
  });

  it('precedes the parameters that a gateway looks for at the end of Accept', async () => {
    const accept = (await acceptsOfPage()).at(-1);
    assert.ok(accept.endsWith(';resume=page;client=rpcnet'));
    assert.ok(isResumedByPage({ headers: { accept } }));
  });

  it('differs for each request without crypto.getRandomValues', async (t) => {
    t.mock.getter(globalThis, 'crypto', () => undefined);
    const ids = (await acceptsOfPage()).map(callIdOf);
    assert.equal(new Set(ids.filter(Boolean)).size, ids.length);
  });

  for (const [accept, id] of [
    [ACCEPT, '7'],
    ['text/event-stream;call=7;resume=page;client=rpcnet', '7'],
    [`application/json;call=${'7'.repeat(64)};client=rpcnet`, '7'.repeat(64)],
    [`application/json;call=${'7'.repeat(65)};client=rpcnet`, undefined],
    ['application/json;call=;client=rpcnet', undefined],
    ['application/json;client=rpcnet', undefined],
    ['application/json;call=7', undefined],
    [undefined, undefined],
  ])
    it(`is ${id} in ${accept}`, () => assert.equal(callIdOf(accept), id));
});

describe("the second copy of a page's request", () => {
  for (const name of ['charge', 'steps', 'receipt', 'store'])
    it(`is refused by ${name}, with an error that says that the call may have run`, async () => {
      const { send, run } = start();
      assert.equal((await send(name)).status, 200);
      const response = await send(name);
      const { code, message, retryable = false, notTaken = false } = await response.json();
      assert.deepEqual([response.status, code, retryable, notTaken], [422, 'UNKNOWN', false, false]);
      assert.match(message, /may have run/);
      assert.equal(run.mock.callCount(), 1);
    });

  it('is refused while the first copy runs', async () => {
    const [started, finished] = [new Deferred(), new Deferred()];
    const { network, request } = start({
      handle() {
        started.resolve();
        return finished.promise;
      },
    });
    const first = request('charge');
    await network.run(started.promise);
    assert.equal((await network.run(request('charge'))).status, 422);
    finished.resolve('done');
    assert.equal((await network.run(first)).status, 200);
  });

  it('is refused if both copies arrive together', async () => {
    const { network, request } = start({ options: async () => ({}) });
    const responses = await network.run(Promise.all([request('charge'), request('charge')]));
    assert.deepEqual(responses.map(({ status }) => status).sort(), [200, 422]);
  });

  it("is refused before the route's function runs", async () => {
    const options = mock.fn(() => ({}));
    assert.deepEqual(await start({ options }).sendTwice('charge'), [200, 422]);
    assert.equal(options.mock.callCount(), 1);
  });

  for (const [code, status] of [
    ['UNAVAILABLE', 503],
    ['RESOURCE_EXHAUSTED', 429],
  ])
    it(`is refused after the handler has thrown ${code}`, async () => {
      const handle = failOnce(new RpcError(code, 'Later'), 'done');
      assert.deepEqual(await start({ handle }).sendTwice('charge'), [status, 422]);
    });

  it("is refused if the route's function makes a safe method not idempotent", async () => {
    assert.deepEqual(await start({ options: () => ({ idempotent: false }) }).sendTwice('price'), [200, 422]);
  });

  it('is refused if a method with one result has resume, which has no effect there', async () => {
    assert.deepEqual(await start({ options: () => ({ resume() {} }) }).sendTwice('charge'), [200, 422]);
  });

  it('is refused although the login has a field that changes', async () => {
    let logins = 0;
    const authenticate = () => ({ user: { id: 'ada', login: logins++ } });
    assert.deepEqual(await start({ authenticate }).sendTwice('charge'), [200, 422]);
  });

  for (const [reason, name, options, accept] of [
    ['the method is safe', 'price'],
    ["the route's function makes the call idempotent", 'charge', { idempotent: true }],
    ['the route passes resume', 'steps', { resume() {} }],
    ['the route passes resumeFrom', 'steps', { resumeFrom() {} }],
    ['the page passes resume', 'steps', {}, 'text/event-stream;call=7;resume=page;client=rpcnet'],
    ['the request has no id', 'charge', {}, 'application/json;client=rpcnet'],
  ])
    it(`runs if ${reason}`, async () => {
      const { sendTwice, run } = start({ options: () => options });
      assert.deepEqual(await sendTwice(name, { accept }), [200, 200]);
      assert.equal(run.mock.callCount(), 2);
    });

  it('reaches a route that has its own channel', async () => {
    const { gateway, sendTwice } = start();
    const own = { channel: { unary: async () => 'job' }, chooseHeaders: () => [] };
    gateway.route('/submit', { ...shop.methods.charge, [OWN_ROUTE]: own });
    assert.deepEqual(await sendTwice('submit'), [200, 200]);
  });

  it('runs after a failed login', async () => {
    const authenticate = failOnce(new RpcError('UNAUTHENTICATED', 'Expired'), { tenant: 'acme' });
    assert.deepEqual(await start({ authenticate }).sendTwice('charge'), [401, 200]);
  });

  it('runs after the handler has refused the login', async () => {
    const handle = failOnce(new RpcError('UNAUTHENTICATED', 'Expired'), 'done');
    assert.deepEqual(await start({ handle }).sendTwice('charge'), [401, 200]);
  });

  it("runs after the route's function has refused the first copy", async () => {
    const options = failOnce(new RpcError('RESOURCE_EXHAUSTED', 'Later'), {});
    assert.deepEqual(await start({ options }).sendTwice('charge'), [429, 200]);
  });

  it('runs after no worker has taken the first copy, and the third copy does not', async () => {
    const target = { unary: failOnce(new RpcError('UNAVAILABLE', 'No worker', { notTaken: true }), 'done') };
    const { send, sendTwice } = start({ target });
    assert.deepEqual(await sendTwice('charge'), [503, 200]);
    assert.equal((await send('charge')).status, 422);
  });

  it('is refused after a handler has passed on the refusal of a nested call', async () => {
    const handle = failOnce(new RpcError('UNAVAILABLE', 'No worker', { notTaken: true }), 'done');
    assert.deepEqual(await start({ handle }).sendTwice('charge'), [503, 422]);
  });

  it("runs after the first copy's body has broken off", async () => {
    const { send, run } = start();
    const body = new ReadableStream({ pull: (controller) => controller.error(new Error('reset')) });
    await send('charge', { body });
    assert.equal((await send('charge')).status, 200);
    assert.equal(run.mock.callCount(), 1);
  });

  it("runs after the first copy has disconnected during the route's function", async () => {
    const connection = new AbortController();
    const { send, run } = start({ options: () => connection.abort() });
    await send('charge', { signal: connection.signal });
    assert.equal((await send('charge')).status, 200);
    assert.equal(run.mock.callCount(), 1);
  });

  it('is not confused with a request of another user or tenant that has the same id', async () => {
    const logins = [
      { tenant: 'acme', user: { id: 'ada' } },
      { tenant: 'acme', user: { id: 'eve' } },
      { tenant: 'bolt', user: { id: 'ada' } },
    ];
    const { send } = start({ authenticate: () => logins.pop() });
    while (logins.length > 0) assert.equal((await send('charge')).status, 200);
  });
});

describe("a gateway's memory of started calls", () => {
  it('keeps a call for the next 50,000 calls, and holds at most 100,000', () => {
    const calls = new StartedCalls({ now: () => 0 });
    for (let index = 0; index < 250_000; index++) {
      calls.end(`${index}`);
      if (index >= 50_000) assert.ok(calls.has(`${index - 50_000}`));
      assert.ok(!calls.has(`${index - 100_000}`));
    }
  });

  it('keeps a call for ten minutes, and drops it within twenty while calls go on', () => {
    let minutes = 0;
    const calls = new StartedCalls({ now: () => minutes * 60_000 });
    for (; minutes < 60; minutes++) {
      calls.end(`${minutes}`);
      if (minutes >= 10) assert.ok(calls.has(`${minutes - 10}`));
      assert.ok(!calls.has(`${minutes - 20}`));
    }
  });

  it('keeps a call that has no response yet, however long it takes', () => {
    let hours = 0;
    const calls = new StartedCalls({ now: () => hours * 3_600_000 });
    calls.start('long');
    for (; hours < 5; hours++) calls.end(`${hours}`);
    assert.ok(calls.has('long'));
  });
});

/** Returns the `Accept` headers of two calls, an upload, a stream and a stream that resumes. */
async function acceptsOfPage() {
  const accepts = [];
  const api = httpClient('/api', {
    async fetch(_, { headers }) {
      accepts.push(headers.get('accept'));
      return new Response(null, { status: 204 });
    },
  });
  await Promise.allSettled([
    api.call('charge'),
    api.call('charge'),
    api.call('store', undefined, { file: new Blob(['text']) }),
    api.stream('steps').next(),
  ]);
  await assert.rejects(api.stream('steps', undefined, { resume() {} }).next());
  assert.equal(accepts.length, 5);
  return accepts;
}

function failOnce(error, laterResult) {
  let calls = 0;
  return async () => {
    if (calls++ === 0) throw error;
    return laterResult;
  };
}

function start({ handle = () => 'done', options, target, ...gatewayOptions } = {}) {
  const network = new TestNetwork();
  const run = mock.fn(handle);
  const service = shop.implement({
    charge: run,
    price: run,
    store: run,
    async *steps() {
      yield run();
    },
    async *receipt() {
      yield Buffer.from(run());
    },
  });
  const gateway = new HttpGateway(target ?? service, { runtime: network.host('gateway'), logger, ...gatewayOptions });
  for (const [name, method] of Object.entries(shop.methods))
    gateway.route(`/${name}`, method, { options, download: name === 'receipt' ? {} : undefined });

  async function request(name, { accept = ACCEPT, ...init } = {}) {
    const headers = { accept, 'content-type': name === 'store' ? 'application/octet-stream' : 'application/json' };
    const body = name === 'store' ? 'text' : '';
    const response = await gateway.fetch(
      new Request(`http://gateway/${name}`, { method: 'POST', headers, body, duplex: 'half', ...init }),
    );
    return new Response(await response.text(), response);
  }
  const send = (name, init) => network.run(request(name, init));
  const sendTwice = async (name, init) => [(await send(name, init)).status, (await send(name, init)).status];
  return { network, gateway, run, request, send, sendTwice };
}
