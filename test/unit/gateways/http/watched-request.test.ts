import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { z } from 'zod';
import { WatchedRequest } from '../../../../src/gateways/http/watched-request.ts';
import { HttpGateway } from '../../../../src/http.ts';
import { defineService, stream } from '../../../../src/index.ts';
import { computeMethods } from '../../../golden/codegen/generated/compute/codec.ts';

const input = z.object({ owner: z.string(), tags: z.array(z.string()).default(['b', 'a']) });
const bytes = z.instanceof(Uint8Array);
const orders = defineService('Orders', {
  list: { input, output: z.string(), safe: true },
  watch: { input, output: stream(z.string()), safe: true },
  print: { input, output: stream(bytes), safe: true },
  add: { input: [input, stream(bytes)] },
});

const ADVICE = /in its request, but the change would not reach the handler: read context\.tenant/;

describe("a route's change to the request of a defineService method", () => {
  for (const [what, change, named] of [
    ['sets a field', (request) => Object.assign(request, { owner: 'own' }), /property \W+owner/],
    ['sets a field outside strict mode', new Function('request', "request.owner = 'own'"), /property \W+owner/],
    ['adds a field', (request) => Object.assign(request, { isAdmin: false }), /property \W+isAdmin/],
    ['deletes a field', (request) => delete request.owner, /property \W+owner/],
    ['sorts a list', (request) => request.tags.sort(), /changed a list/],
    ['extends a list', (request) => request.tags.push('c'), /changed a list/],
  ])
    it(`causes 500 and a log line with advice if it ${what}`, async (t) => {
      const { gateway, send, logs, owners } = start(t);
      gateway.route('/list', orders.methods.list, ({ request }) => {
        change(request);
        return {};
      });
      assert.equal((await send('/list?owner=other')).status, 500);
      assert.deepEqual(owners, []);
      assert.match(logs.join(), ADVICE);
      assert.match(logs.join(), named);
    });

  it('fails in the function download, and for an upload', async (t) => {
    const { gateway, send, logs } = start(t);
    gateway.route('/print', orders.methods.print, { download: setOwner }).route('/add', orders.methods.add, setOwner);
    assert.equal((await send('/print?owner=other')).status, 500);
    assert.equal((await send('/add?owner=other', { method: 'POST', body: Uint8Array.of(1) })).status, 500);
    assert.equal(logs.filter((line) => ADVICE.test(line)).length, 2);
  });

  it('fails for the request of a resumed stream', async (t) => {
    const { gateway, send, owners } = start(t);
    gateway.route('/watch', orders.methods.watch, (call) => {
      if (call.request.owner === 'resumed') setOwner(call);
      return { resume: (request) => Object.assign(request, { owner: 'resumed' }) };
    });
    const headers = { 'last-event-id': firstIdIn(await (await send('/watch?owner=first')).text()) };
    assert.equal((await send('/watch?owner=first', { headers })).status, 500);
    assert.deepEqual(owners, ['first']);
  });

  it('fails in resume, which runs after the function has returned', async (t) => {
    const { gateway, send, owners, logs } = start(t);
    gateway.route('/watch', orders.methods.watch, (call) => ({
      async resume(request) {
        setOwner(call);
        return request;
      },
    }));
    const headers = { 'last-event-id': firstIdIn(await (await send('/watch?owner=first')).text()) };
    assert.equal((await send('/watch?owner=first', { headers })).status, 500);
    assert.deepEqual(owners, ['first']);
    assert.match(logs.join(), ADVICE);
  });

  it('may mask a secret for a moment, as a logger does outside strict mode', async (t) => {
    const { gateway, send, owners } = start(t);
    const toMaskedJson = new Function(
      'request',
      `const { owner, absent } = request;
      request.owner = '[Redacted]';
      const json = JSON.stringify(request);
      Object.assign(request, { owner, absent });
      return json;`,
    );
    const lines: string[] = [];
    gateway.route('/list', orders.methods.list, ({ request }) => {
      lines.push(toMaskedJson(request));
      return {};
    });
    assert.equal((await send('/list?owner=secret')).status, 200);
    assert.deepEqual([JSON.parse(lines[0]).owner, owners], ['[Redacted]', ['secret']]);
  });

  it('may mark the request with a property that is not enumerable', async (t) => {
    const { gateway, send } = start(t);
    gateway.route('/list', orders.methods.list, ({ request }) => {
      Object.defineProperty(request, 'subjectType', { value: 'Order' });
      return {};
    });
    assert.equal((await send('/list?owner=other')).status, 200);
  });

  it('is not blamed for another TypeError', async (t) => {
    const { gateway, send, logs } = start(t);
    gateway.route('/list', orders.methods.list, ({ request }) => request.missing.field);
    assert.equal((await send('/list?owner=other')).status, 500);
    assert.doesNotMatch(logs.join(), ADVICE);
  });
});

describe("a route's change to the request of a generated method", () => {
  it('reaches the handler, also after a reconnect', async (t) => {
    const topics: string[] = [];
    const channel = {
      unary: () => assert.fail(),
      async *stream(_method, { topic }) {
        topics.push(topic);
        yield { done: 1 };
      },
    };
    const gateway = new HttpGateway(channel).route('/watch', computeMethods.watch, ({ request }) => {
      Object.assign(request, { topic: 'own' });
      return { resume: () => ({ topic: 'from the event id' }) };
    });
    t.after(() => gateway.close());
    const read = async (headers = {}): Promise<string> =>
      (await gateway.fetch(new Request('http://gateway/watch?topic=other', { headers }))).text();
    await read({ 'last-event-id': firstIdIn(await read()) });
    assert.deepEqual(topics, ['own', 'own']);
  });
});

describe('the watched copy of a request', () => {
  it('equals the request', () => {
    const request = {
      list: [{ 7: 'a' }, null],
      bare: Object.create(null),
      odd: JSON.parse('{"__proto__":{"a":1}}'),
      others: [new Date(0), new Set([1]), Uint8Array.of(1), new URL('http://a/')],
    };
    const watched = new WatchedRequest(request);
    assert.deepEqual(watched.copy, request);
    assert.doesNotThrow(() => watched.expectUnchanged());
  });

  it('ignores a change to the original, and reads its getters once', () => {
    let readCount = 0;
    const request = {
      shared: { count: 1 },
      get now() {
        return ++readCount;
      },
    };
    const watched = new WatchedRequest(request);
    request.shared.count++;
    watched.expectUnchanged();
    assert.deepEqual([watched.copy, readCount], [{ shared: { count: 1 }, now: 1 }, 1]);
  });

  it('notices a new property in place of one without a value, and shows no value', () => {
    const watched = new WatchedRequest({ rows: [{ note: undefined }] });
    delete watched.copy.rows[0].note;
    watched.copy.rows[0].password = 'secret';
    assert.throws(
      () => watched.expectUnchanged(),
      ({ message }) => message.includes('the property "password"') && !message.includes('secret'),
    );
  });

  it('keeps cycles, and copies a shared object once', () => {
    const shop = { branches: [] };
    shop.branches.push(shop, shop);
    const { copy } = new WatchedRequest(shop);
    assert.notEqual(copy, shop);
    assert.ok(copy.branches.every((branch) => branch === copy));
  });
});

function setOwner({ request }): object {
  request.owner = 'own';
  return {};
}

function firstIdIn(events: string): string {
  return /^id: (.*)/m.exec(events)?.[1] ?? assert.fail(events);
}

function start(t: TestContext) {
  /** The owners that handlers have received. */
  const owners: string[] = [];
  const logs: string[] = [];
  const service = orders.implement({
    list: ({ owner }) => String(owners.push(owner)),
    async *watch({ owner }) {
      yield String(owners.push(owner));
    },
    async *print() {},
    add() {},
  });
  const logger = { debug() {}, info() {}, error() {}, warn: (_, fields) => logs.push(JSON.stringify(fields)) };
  const gateway = new HttpGateway(service, { logger });
  t.after(() => gateway.close());
  const send = (path: string, init?: RequestInit) => gateway.fetch(new Request(`http://gateway${path}`, init));
  return { gateway, send, logs, owners };
}
