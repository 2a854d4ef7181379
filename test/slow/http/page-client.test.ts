import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { Deferred } from '../../../src/base/util/wait.ts';
import { httpClient } from '../../../src/browser.ts';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../src/index.ts';

const bytes = z.instanceof(Uint8Array);
const step = z.object({ index: z.number(), text: z.string().optional() });
const album = defineService(
  'Album',
  {
    echo: { input: z.unknown(), output: z.unknown() },
    steps: { input: z.object({ from: z.number() }), output: stream(step) },
    add: { input: [z.unknown(), stream(bytes)], output: z.unknown() },
    count: { input: stream(bytes), output: stream(z.number()) },
    cover: { output: bytes },
    archive: { output: stream(bytes) },
  },
  { error: z.object({ until: z.date() }) },
);
const resume = () => ({ resume: (_, last) => ({ from: last.index + 1 }) });
const logger = { debug() {}, info() {}, warn() {}, error() {} };
const DEFAULTS = { ...Object.fromEntries(Object.keys(album.methods).map((name) => [name, () => {}])), echo: (x) => x };

function gatewayOf(t, handler, chosen) {
  const gateway = new HttpGateway(album.implement({ ...DEFAULTS, ...handler }), { logger, forwardHeaders: ['token'] });
  t.after(() => gateway.close({ graceMs: 0 }));
  return gateway.routes('/api', album.methods, chosen);
}

/** A server whose listener the test can replace, as a proxy replaces a dead gateway. */
async function site(t, listener, options) {
  const front = { listener };
  const server = createServer((request, response) => front.listener(request, response)).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  const api = httpClient(`http://127.0.0.1:${server.address().port}/api/`, options);
  return Object.assign(front, { api, server, cut: () => server.closeAllConnections() });
}

const serve = (t, handler, chosen) => site(t, gatewayOf(t, handler, chosen).listener);

async function all(items) {
  const list = [];
  for await (const item of items) list.push(item);
  return list;
}

/** Sends two items in each run, and then waits, unless the stream has reached its sixth item. */
function twoAtATime(runs = [], text = '') {
  return {
    async *steps({ from }, { signal }) {
      runs.push(from);
      yield* [from, from + 1].map((index) => ({ index, text }));
      if (from < 4) await once(signal, 'abort');
    },
  };
}

describe('gateway.routes', () => {
  it('serves only the methods that it is given', async (t) => {
    const { api } = await serve(t, {}, { echo: true });
    assert.equal(await api.call('echo', 'Ada'), 'Ada');
    await assert.rejects(api.call('cover'), { code: 'NOT_FOUND' });
  });

  it('refuses an unknown name, a list, and a missing function', (t) => {
    assert.throws(() => gatewayOf(t, {}, { toString: true }), /one of echo, steps.*toString/);
    assert.throws(() => gatewayOf(t, {}, ['echo']), /an object such as/);
    for (const echo of [undefined, false])
      assert.throws(() => gatewayOf(t, {}, { echo }), /echo to be true, a function/);
  });
});

describe('a call of a page', () => {
  it('sends any JSON value unchanged, and undefined as undefined', async (t) => {
    const { api } = await serve(t, {}, { echo: true });
    for (const value of ['"7"', '', 0, null, undefined, { text: 'ü\n\u2028😀' }])
      assert.deepEqual(await api.call('echo', value), value);
  });

  it('sends undefined also through a middleware that turns an empty body into {}', async (t) => {
    const { listener } = gatewayOf(t, {}, { echo: true });
    const { api } = await site(t, async (request, response) => {
      await all(request);
      listener(Object.assign(request, { body: {} }), response);
    });
    assert.equal(await api.call('echo'), undefined);
  });

  it('runs once if its request is sent again over a new connection', async (t) => {
    const runs = [];
    const echo = (value) => {
      runs.push(value);
      if (value === 'cut') front.cut();
    };
    const fetchTwice = (url, init) => fetch(url, init).catch(() => fetch(url, init));
    const front = await site(t, gatewayOf(t, { echo }, { echo: true }).listener, { fetch: fetchTwice });
    await front.api.call('echo', 'equal');
    await front.api.call('echo', 'equal');
    await assert.rejects(front.api.call('echo', 'cut'), { code: 'UNKNOWN', message: /may have run/ });
    assert.deepEqual(runs, ['equal', 'equal', 'cut']);
  });

  it('goes to the path that the client was told', async (t) => {
    const gateway = gatewayOf(t, {}, {}).route('/api/v2/say', album.methods.echo);
    const { api } = await site(t, gateway.listener, { paths: { echo: '/v2/say' } });
    assert.equal(await api.call('echo', 1), 1);
  });

  it("has fresh headers from the client's function, and its own headers win", async (t) => {
    let token = 0;
    const gateway = gatewayOf(t, { echo: (_, { metadata }) => metadata.token }, { echo: true });
    const { api } = await site(t, gateway.listener, { headers: async () => ({ token: `${++token}` }) });
    assert.deepEqual([await api.call('echo'), await api.call('echo')], ['1', '2']);
    assert.equal(await api.call('echo', 0, { headers: [['Token', 'own']] }), 'own');
  });

  it('throws a typed error with its details as JSON', async (t) => {
    const { api } = await serve(t, { echo: () => Promise.reject(album.error({ until: new Date(0) })) }, { echo: true });
    const error = await api.call('echo').catch((thrown) => thrown);
    assert.deepEqual([error.code, error.details], ['ABORTED', { until: '1970-01-01T00:00:00.000Z' }]);
    assert.deepEqual([api.isError(error), api.isError(new Error('other'))], [true, false]);
  });

  for (const [status, type, body, code] of [
    [502, 'text/html', '<h1>Bad Gateway</h1>', 'UNAVAILABLE'],
    [200, 'text/html', '<div id=app></div>', 'UNKNOWN'],
    [302, 'text/html', '', 'UNAUTHENTICATED'],
    [401, 'application/json', '{"code":"NO_TOKEN","details":1}', 'UNAUTHENTICATED'],
    [500, 'application/json', 'null', 'UNKNOWN'],
  ])
    it(`throws ${code} for a proxy's ${type} with the status ${status}`, async (t) => {
      const headers = { 'content-type': type, location: '/login' };
      const { api } = await site(t, (_, response) => response.writeHead(status, headers).end(body));
      const expected = { code, details: undefined, message: status === 302 ? /login/ : new RegExp(`${status} with`) };
      await assert.rejects(api.call('echo'), expected);
      await assert.rejects(all(api.stream('archive')), expected);
    });

  it('is not repeated when its connection is lost', async (t) => {
    let runs = 0;
    const front = await serve(t, { echo: () => new Promise(() => front.cut(runs++)) }, { echo: true });
    await assert.rejects(front.api.call('echo'), { code: 'UNAVAILABLE', message: /api\/echo failed or was lost/ });
    assert.equal(runs, 1);
  });

  it('cancels its handler when its signal aborts', async (t) => {
    const [controller, cancelled] = [new AbortController(), new Deferred()];
    const echo = (_, { signal }) => {
      controller.abort('left');
      return once(signal, 'abort').then(() => cancelled.resolve());
    };
    const { api } = await serve(t, { echo }, { echo: true });
    await assert.rejects(api.call('echo', 1, { signal: controller.signal }), { code: 'CANCELLED', cause: 'left' });
    await cancelled.promise;
  });

  it('names the right function for a method of the other kind', async (t) => {
    const { api } = await serve(t, twoAtATime(), { echo: true, steps: true });
    await assert.rejects(api.call('steps', { from: 0 }), /must be used with stream/);
    await assert.rejects(all(api.stream('echo', 1)), /must be used with call/);
  });
});

describe('the files of a page', () => {
  it('are uploaded with their name, and with parameters that form fields could not express', async (t) => {
    const add = async (parameters, file) => [parameters, `${Buffer.concat(await all(file))}`];
    const names = [];
    const { api } = await serve(t, { add }, { add: ({ file }) => ({ priority: names.push(file.name) }) });
    for (const parameters of [{ a: 'null', b: null, c: '', d: '1\n', e: [] }, '7'])
      assert.deepEqual(await api.call('add', parameters, { file: new File(['a\n'], 'ü.txt') }), [parameters, 'a\n']);
    assert.deepEqual(await api.call('add', undefined, { file: new Blob([]) }), [null, '']);
    assert.deepEqual(names, ['ü.txt', 'ü.txt', 'blob']);
    await assert.rejects(api.call('add', 1, { file: undefined }), /a File or a Blob, got undefined/);
  });

  it('are not uploaded again when the stream of progress is cut off', async (t) => {
    async function* count(file, { signal }) {
      yield Buffer.concat(await all(file)).length;
      await once(signal, 'abort');
    }
    const { api, cut } = await serve(t, { count }, { count: () => ({ resume: (request) => request }) });
    const items = api.stream('count', undefined, { file: new Blob([new Uint8Array(300_000)]) });
    assert.equal((await items.next()).value, 300_000);
    cut();
    await assert.rejects(items.next(), { code: 'UNAVAILABLE' });
  });

  it('arrive whole, also with empty chunks', async (t) => {
    const chunks = [new Uint8Array(), Buffer.alloc(300_000, 'abc'), new Uint8Array(), Buffer.of(1)];
    const { api } = await serve(t, { archive: () => chunks }, { archive: { download: {} } });
    assert.deepEqual(Buffer.concat(await all(api.stream('archive'))), Buffer.concat(chunks));
  });

  for (const settings of [true, { download: { contentType: 'text/html' } }])
    it(`arrive as bytes while they are sent, ${settings.download ? 'with' : 'without'} download`, async (t) => {
      async function* archive({ signal }) {
        yield Uint8Array.of(0, 255);
        await once(signal, 'abort');
      }
      const { api, cut } = await serve(
        t,
        { archive, cover: () => Buffer.of(7) },
        { archive: settings, cover: settings },
      );
      assert.deepEqual(await api.call('cover'), Uint8Array.of(7));
      const chunks = api.stream('archive');
      assert.deepEqual((await chunks.next()).value, Uint8Array.of(0, 255));
      cut();
      await assert.rejects(chunks.next(), { code: 'UNAVAILABLE' });
    });
});

describe('a stream of a page', () => {
  it('continues at the next gateway after a crash and after a shutdown', async (t) => {
    const runs = [];
    const gateways = [0, 1, 2].map(() => gatewayOf(t, twoAtATime(runs), { steps: resume }));
    const front = await site(t, gateways[0].listener);
    const seen = [];
    for await (const { index } of front.api.stream('steps', { from: 0 })) {
      seen.push(index);
      front.listener = gateways[Math.min(2, (index + 1) >> 1)].listener;
      if (index === 1) front.cut();
      if (index === 3) await gateways[1].close({ graceMs: 0 });
    }
    assert.deepEqual({ seen, runs }, { seen: [0, 1, 2, 3, 4, 5], runs: [0, 2, 4] });
  });

  it('continues if the gateway dies before the first item', async (t) => {
    const silent = gatewayOf(t, { steps: () => new Promise(() => {}) }, { steps: resume });
    const front = await site(t, silent.listener, {
      async fetch(url, init) {
        const response = await fetch(url, init);
        if (front.listener !== silent.listener) return response;
        front.listener = gatewayOf(t, twoAtATime(), { steps: resume }).listener;
        const { value } = await response.body.getReader().read();
        return new Response(value, response);
      },
    });
    assert.equal((await all(front.api.stream('steps', { from: 4 }))).length, 2);
  });

  for (const [name, first, next, text, message] of [
    ['its route does not pass resume', true, true, '', /was lost/],
    ["the next gateway's route does not pass resume", resume, true, '', /does not pass resume/],
    ['its last item is too large for a header', resume, resume, 'x'.repeat(50_000), /too large/],
    ['the next gateway refuses its header', resume, resume, 'x'.repeat(12_200), /too large/],
  ])
    it(`throws UNAVAILABLE and does not start again if it is cut off and ${name}`, async (t) => {
      const runs = [];
      const front = await serve(t, twoAtATime(runs, text), { steps: first });
      const items = front.api.stream('steps', { from: 0 });
      await Promise.all([items.next(), items.next()]);
      front.listener = gatewayOf(t, twoAtATime(runs), { steps: next }).listener;
      front.cut();
      await assert.rejects(items.next(), { code: 'UNAVAILABLE', message });
      assert.deepEqual(runs, [0]);
    });

  it('does not reconnect after an error that a running gateway reports', async (t) => {
    const next = t.mock.fn(() => Promise.reject(new RpcError('UNAVAILABLE', 'The request has crashed two workers')));
    const gateway = new HttpGateway({ unary() {}, stream: () => ({ next }) }, { logger });
    const { api } = await site(t, gateway.routes('/api', album.methods, { steps: resume }).listener);
    await assert.rejects(all(api.stream('steps', { from: 0 })), { code: 'UNAVAILABLE' });
    assert.equal(next.mock.callCount(), 1);
  });

  it('cancels its handler when the page leaves, even while a read is pending', async (t) => {
    const cancelled = new Deferred();
    async function* steps(_, { signal }) {
      yield { index: 0 };
      await once(signal, 'abort');
      cancelled.resolve();
    }
    const { api } = await serve(t, { steps }, { steps: resume });
    const items = api.stream('steps', { from: 0 });
    await items.next();
    const [pending] = await Promise.all([items.next(), items.return(), cancelled.promise]);
    assert.equal(pending.done, true);
  });

  it('leaves the POST of any other client without event ids', async (t) => {
    const gateway = gatewayOf(t, twoAtATime(), { steps: resume });
    const headers = { 'content-type': 'application/json', 'last-event-id': 'own' };
    const response = await gateway.fetch(
      new Request('http://a/api/steps', { method: 'POST', headers, body: '{"from":4}' }),
    );
    assert.deepEqual((await response.text()).match(/^(id|data): .{3}/gm), ['data: {"i', 'data: {"i', 'id: end']);
  });
});

describe('the name of a file that httpClient uploads', () => {
  for (const [name, expected = name] of [
    ['12" ü; name="a".jpg'],
    ['a%22b.txt'],
    ['folder\\"a".txt', '"a".txt'],
    ['a\r\nContent-Type: b', 'a%0D%0AContent-Type: b'],
  ])
    it(`arrives as ${expected}`, async (t) => {
      const files = [];
      const { api } = await serve(t, { add: (_, file) => all(file) }, { add: ({ file }) => void files.push(file) });
      await api.call('add', {}, { file: new File(['a'], name, { type: 'image/png' }) });
      assert.deepEqual(files, [{ name: expected, contentType: 'image/png' }]);
    });
});
