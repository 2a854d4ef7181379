import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { describe, it } from 'node:test';
import { misfitOf } from '../../support/json-schema.ts';
import { generated, library } from './installed.ts';
import {
  ACME,
  collect,
  follow,
  hashOf,
  indexesOf,
  LIMITED,
  page,
  range,
  startScene,
  TOGETHER,
  until,
} from './scene.ts';

const { HttpGateway } = library;

const TRACE = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';
const SHOP = `import type { Service, Stream } from 'rpcnet';
  export type ShopError = { kind: 'soldOut'; until: Date } | { kind: 'closed' };
  export interface Receipt { item: string; total: bigint }
  export interface ShopService extends Service<ShopError> {
    order(item: string, count: bigint): Promise<Receipt>;
    sweep(): Promise<void>;
    days(count: number): Stream<Date>;
    convert(name: string, file: Stream<Uint8Array>): Stream<Uint8Array>;
  }`;

/** Sends a `GET`, or a `POST` if there is a body, as a user of acme. */
function send(url: string, body?: unknown, headers = {}): Promise<Response> {
  const post = { method: 'POST', body: JSON.stringify(body) };
  const common = { 'x-tenant': 'acme', ...(body !== undefined && { 'content-type': 'application/json' }) };
  return fetch(url, { ...(body !== undefined && post), headers: { ...common, ...headers } });
}

async function outcomeOf(responding: Promise<Response>) {
  const response = await responding;
  return [response.status, (await response.json()).code];
}

/** The events of a response, each with its fields by name. */
async function eventsOf(responding: Promise<Response>) {
  const blocks = (await (await responding).text()).split('\n\n');
  const fieldsOf = (block: string) =>
    Array.from(block.matchAll(/^(\w+): ?(.*)$/gm), ([, name, value]) => [name, value]);
  return blocks.map((block) => Object.fromEntries(fieldsOf(block))).filter(({ data }) => data !== undefined);
}

async function startShop(t) {
  const scene = await startScene(t);
  const shop = await generated('shop', SHOP);
  const service = shop.shopService({
    order: (item, total) =>
      item === 'cake' ? Promise.reject(shop.shopError.soldOut({ until: new Date(5) })) : { item, total },
    sweep: () => undefined,
    async *days(count) {
      yield* range(count).map((day) => new Date(day));
    },
    async *convert(name, file) {
      yield Buffer.from(`${name}: `);
      yield* file;
    },
  });
  const jobs = Object.fromEntries(Object.entries(shop.shopMethods).map(([name, method]) => [name, scene.jobs(method)]));
  const gateway = library
    .createGateway(scene.node, jobs, { logger: scene.logger })
    .openapi('/openapi.json', shop.document);
  return { scene, jobs, gateway, url: await scene.listen(gateway), startWorker: () => scene.worker({ service }) };
}

describe('the HTTP routes of jobs', TOGETHER, () => {
  it('let a page submit, list, watch and cancel, with the tenant and user of its login', LIMITED, async (t) => {
    const scene = await startScene(t);
    const api = page(`${await scene.gateway({ count: scene.jobs('count') })}/count`);
    const [{ id }, second] = [
      await api.call('submit', { name: 'a', parts: 3 }),
      await api.call('submit', { name: 'b', parts: 3 }),
    ];
    assert.deepEqual([second.state, second.position], ['waiting', 2]);
    assert.deepEqual(await api.call('list'), [second, await api.call('status', { id })]);
    assert.deepEqual(
      (await api.call('list', { after: second.id })).map((job) => job.id),
      [id],
    );
    assert.equal((await api.call('cancel', { id: second.id })).state, 'cancelled');
    await assert.rejects(api.call('result', { id: second.id }), { code: 'ABORTED', message: /cancelled/ });
    await assert.rejects(collect(api.stream('watch', { id: second.id })), { code: 'ABORTED' });
    await scene.worker();
    assert.deepEqual(indexesOf(await collect(api.stream('watch', { id }))), [0, 1, 2]);
    assert.deepEqual(indexesOf(await collect(api.stream('watch', { id, from: 2 }))), [2]);
    assert.deepEqual(await api.call('result', { id }), { index: 2, text: '' });
    assert.deepEqual(
      scene.starts().map(({ tenant, user }) => [tenant, user]),
      [['acme', { id: 'ada' }]],
    );
  });

  it('serve a method without request and result, and one with an owner, through a pool', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const target = scene.pool();
    const jobs = { ping: scene.jobs('ping', { target }), append: scene.jobs('append', { target }) };
    const url = await scene.listen(library.createGateway(target, jobs));
    const [ping, append] = [page(`${url}/ping`), page(`${url}/append`)];
    assert.equal(await ping.call('result', { id: (await ping.call('submit')).id }), undefined);
    assert.equal(await append.call('result', { id: (await append.call('submit', { name: 'a' })).id }), 'done a');
  });

  it("give a page the method's typed error after the items, and the issues of a request", LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const api = page(`${await scene.gateway({ count: scene.jobs('count') })}/count`);
    const { id } = await api.call('submit', { name: 'a', parts: 2, fails: 'declined' });
    const [watcher, details] = [follow(api.stream('watch', { id })), { kind: 'declined', name: 'a' }];
    assert.deepEqual([(await watcher.ended).details, indexesOf(watcher.items)], [details, [0, 1]]);
    await assert.rejects(api.call('result', { id }), { details });
    const { code, issues } = await api.call('submit', { name: 7, parts: 1 }).catch((error) => error);
    assert.deepEqual([code, issues.map(({ path }) => path)], ['INVALID_ARGUMENT', [['name']]]);
  });

  it("answer 401 without a tenant, and 404 for another tenant's job", LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const { id } = await jobs.submit({ name: 'a' }, ACME);
    const url = await scene.gateway({ charge: jobs });
    const all = Object.fromEntries(Object.keys(jobs.methods).map((name) => [name, true]));
    const withoutLogin = await scene.listen(new HttpGateway(scene.node).routes('/charge', jobs.methods, all));
    const withoutTenant = await scene.gateway({ charge: jobs }, { authenticate: () => ({ user: { id: 'ada' } }) });
    const bodies = { status: { id }, watch: { id }, result: { id }, cancel: { id }, list: { after: id } };
    for (const [name, body] of Object.entries({ ...bodies, submit: { name: 'b' } })) {
      for (const open of [withoutLogin, withoutTenant])
        assert.deepEqual(await outcomeOf(send(`${open}/charge/${name}`, body)), [401, 'UNAUTHENTICATED'], name);
      const other = { 'x-tenant': 'globex' };
      if (name !== 'submit')
        assert.deepEqual(await outcomeOf(send(`${url}/charge/${name}`, body, other)), [404, 'NOT_FOUND'], name);
    }
    assert.deepEqual(
      (await jobs.list(ACME)).map(({ state }) => state),
      ['waiting'],
    );
  });

  it("take the tenant from a route's own function, or as a number from the login", LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const own = await scene.listen(
      new HttpGateway(scene.node).routes('/charge', jobs.methods, { submit: () => ({ tenant: 7n }) }),
    );
    const numbered = await scene.gateway({ charge: jobs }, { authenticate: () => ({ tenant: 7 }) });
    for (const url of [own, numbered]) await page(`${url}/charge`).call('submit', { name: 'a' });
    assert.equal((await jobs.list({ tenant: '7' })).length, 2);
    assert.equal((await send(`${own}/charge/list`)).status, 404);
  });

  it('read by GET, but submit and cancel only by POST, and refuse malformed requests', LIMITED, async (t) => {
    const scene = await startScene(t);
    const url = `${await scene.gateway({ charge: scene.jobs('charge') })}/charge`;
    const job = await (await send(`${url}/submit`, { name: 'a' })).json();
    assert.deepEqual(await (await send(`${url}/status?id=${job.id}`)).json(), job);
    assert.deepEqual(await (await send(`${url}/list`)).json(), [job]);
    for (const path of ['submit?name=b', `cancel?id=${job.id}`])
      assert.equal((await send(`${url}/${path}`)).status, 405);
    for (const [name, body] of [
      ['status', {}],
      ['status', { id: 7 }],
      ['status', { id: job.id, tenant: 'globex' }],
      ['watch', { id: job.id, from: -1 }],
      ['list', { after: 7 }],
    ])
      assert.deepEqual(await outcomeOf(send(`${url}/${name}`, body)), [400, 'INVALID_ARGUMENT'], JSON.stringify(body));
    await scene.worker();
    assert.equal(await (await send(`${url}/result?id=${job.id}`)).json(), 'done a');
  });

  it('return the same job for an Idempotency-Key, 409 for another request, and 429 when full', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge', { maxOpenJobs: 1 });
    const url = await scene.gateway({ charge: jobs });
    const submit = (name: string, key: string) => send(`${url}/charge/submit`, { name }, { 'idempotency-key': key });
    const job = await (await submit('a', 'k')).json();
    assert.deepEqual(await (await submit('a', 'k')).json(), job);
    assert.deepEqual(await jobs.submit({ name: 'a' }, { ...ACME, key: 'k' }), job);
    assert.deepEqual(await outcomeOf(submit('b', 'k')), [409, 'ALREADY_EXISTS']);
    assert.deepEqual(await outcomeOf(submit('b', 'other')), [429, 'RESOURCE_EXHAUSTED']);
  });

  it('give events short ids, with which an EventSource continues at any gateway', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('count');
    const [one, other] = [await scene.gateway({ count: jobs }), await scene.gateway({ count: scene.jobs('count') })];
    const { id } = await jobs.submit({ name: 'a', parts: 5, padding: 'x'.repeat(20_000) }, ACME);
    const watch = (url: string, headers = {}) =>
      eventsOf(send(`${url}/count/watch?id=${id}&from=1`, undefined, { accept: 'text/event-stream', ...headers }));
    const summaryOf = (events) => events.map(({ event, data }) => event ?? JSON.parse(data).index);
    const events = await watch(one);
    assert.deepEqual(summaryOf(events), [1, 2, 3, 4, 'end']);
    assert.ok(events.slice(0, -1).every((event) => event.id.length < 100));
    const second = await watch(other, { 'last-event-id': events[0].id });
    assert.deepEqual(summaryOf(second), [2, 3, 4, 'end']);
    assert.deepEqual(summaryOf(await watch(one, { 'last-event-id': second[1].id })), [4, 'end']);
    assert.deepEqual(summaryOf(await watch(one, { 'last-event-id': events[3].id })), ['end']);
  });

  it('take a file from a page, as the body, and in a form', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const url = await scene.gateway({ transcribe: scene.jobs('transcribe'), digest: scene.jobs('digest') });
    const [api, digest] = [page(`${url}/transcribe`), page(`${url}/digest`)];
    const bytes = randomBytes(5_000_000);
    const file = new Blob([bytes]);
    const form = new FormData();
    for (const [name, value] of Object.entries({ name: 'a', parts: '1', file })) form.append(name, value);
    const upload = async (query: string, method: string, body) =>
      (await fetch(`${url}/transcribe/submit${query}`, { method, body, headers: { 'x-tenant': 'acme' } })).json();
    for (const { id } of [
      await api.call('submit', { name: 'a', parts: 1 }, { file }),
      await upload('?name=a&parts=1', 'PUT', file),
      await upload('', 'POST', form),
    ])
      assert.deepEqual(await api.call('result', { id }), { index: 0, text: hashOf(bytes) });
    assert.equal(
      await digest.call('result', { id: (await digest.call('submit', undefined, { file })).id }),
      hashOf(bytes),
    );
    await until(() => scene.files(), []);
  });

  it('keep neither a job nor a file of an upload that is abandoned or too large', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('digest');
    const gateway = library
      .createGateway(scene.node, {})
      .route('/submit', jobs.methods.submit, { maxFileBytes: 200_000 });
    const url = `${await scene.listen(gateway)}/submit`;
    const begin = () => {
      const [{ readable, writable }, abandon] = [new TransformStream(), new AbortController()];
      const options = { method: 'POST', duplex: 'half', headers: { 'x-tenant': 'acme' }, signal: abandon.signal };
      const writer = writable.getWriter();
      const write = () => void writer.write(Buffer.alloc(150_000)).catch(() => undefined);
      write();
      return { write, abandon, ended: fetch(url, { ...options, body: readable }).catch(() => undefined) };
    };
    for (const end of [({ abandon }) => abandon.abort(), ({ write }) => write()]) {
      const upload = begin();
      await until(() => scene.files().length, 1);
      end(upload);
      await upload.ended;
      await until(() => scene.files(), []);
      upload.abandon.abort();
    }
    assert.deepEqual(await jobs.list(ACME), []);
  });

  it('store of the forwarded headers only the trace context, and those of storeHeaders', LIMITED, async (t) => {
    const scene = await startScene(t);
    const trace = { traceparent: TRACE, tracestate: 'shop=1' };
    const forwarded = { ...trace, authorization: 'Bearer secret-1', 'x-api-key': 'secret-2' };
    const jobs = {
      charge: scene.jobs('charge'),
      render: scene.jobs('render', { storeHeaders: ['Authorization', 'cookie'] }),
    };
    const url = await scene.gateway(jobs, { forwardHeaders: Object.keys(forwarded) });
    const submit = (name: string) =>
      page(`${url}/${name}`, 'acme', { headers: { ...forwarded, cookie: 'secret-3' } }).call('submit', { name });
    await submit('charge');
    assert.doesNotMatch(await scene.stored(), /secret/);
    await submit('render');
    assert.deepEqual((await scene.stored()).match(/secret-\d/g), ['secret-1']);
    await scene.worker();
    await until(() => scene.starts().length, 2);
    assert.deepEqual(scene.starts('charge')[0].metadata, trace);
    assert.deepEqual(scene.starts('render')[0].metadata, { ...trace, authorization: forwarded.authorization });
  });

  it("store the metadata of a route's own function", LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const gateway = library.createGateway(scene.node, {}, { forwardHeaders: ['x-api-key'] });
    gateway.routes('/', scene.jobs('charge').methods, {
      submit: () => ({ metadata: { locale: 'en', cookie: 'secret' } }),
    });
    await send(`${await scene.listen(gateway)}/submit`, { name: 'a' }, { 'x-api-key': 'secret' });
    await until(() => scene.starts()[0]?.metadata, { locale: 'en' });
  });

  it('send the values of a generated definition as a direct call does', LIMITED, async (t) => {
    const { url, startWorker } = await startShop(t);
    await startWorker();
    const [order, sweep, days, convert] = ['order', 'sweep', 'days', 'convert'].map((name) => page(`${url}/${name}`));
    const submit = async (api, request, options) => ({ id: (await api.call('submit', request, options)).id });
    const total = String(2n ** 70n);
    assert.deepEqual(await order.call('result', await submit(order, { item: 'tea', count: total })), {
      item: 'tea',
      total,
    });
    await assert.rejects(order.call('result', await submit(order, { item: 'cake', count: '1' })), {
      details: { kind: 'soldOut', until: new Date(5).toISOString() },
    });
    assert.equal(await sweep.call('result', await submit(sweep)), undefined);
    assert.deepEqual(await collect(days.stream('watch', await submit(days, { count: 1 }))), [
      new Date(0).toISOString(),
    ]);
    const chunks = await collect(
      convert.stream('watch', await submit(convert, { name: 'a' }, { file: new Blob(['text']) })),
    );
    assert.equal(String(Buffer.concat(chunks)), 'a: text');
  });

  it('serve the bytes of a job as a download', LIMITED, async (t) => {
    const { url, jobs, gateway, startWorker } = await startShop(t);
    gateway.route('/download', jobs.convert.methods.watch, { download: () => ({ fileName: 'a.txt' }) });
    await startWorker();
    const { id } = await jobs.convert.submit({ name: 'a' }, { ...ACME, file: new Blob(['text']) });
    assert.equal(await (await send(`${url}/download?id=${id}`)).text(), 'a: text');
  });

  it('are in the OpenAPI document, whose schemas fit their requests and responses', LIMITED, async (t) => {
    const { url, startWorker } = await startShop(t);
    const { paths, components } = await (await send(`${url}/openapi.json`)).json();
    const verbsOf = (name: string) =>
      Object.keys(paths[`/order/${name}`] ?? {})
        .sort()
        .join();
    assert.deepEqual(['submit', 'cancel', 'status', 'watch', 'result', 'list'].map(verbsOf), [
      'post',
      'post',
      ...Array(4).fill('get,post'),
    ]);
    const ids = Object.values(paths).flatMap((item) => Object.values(item).map(({ operationId }) => operationId));
    assert.equal(new Set(ids).size, 4 * 10);
    assert.deepEqual(
      paths['/order/watch'].get.parameters.map(({ name }) => name).filter((name) => /^[a-z]+$/.test(name)),
      ['id', 'from'],
    );
    assert.ok(paths['/convert/submit'].post.responses[413]);

    const misfit = (value, schema) => misfitOf(value, schema, components.schemas);
    const jsonOf = ({ content }) => content['application/json'].schema;
    async function call(path: string, body: object) {
      const { requestBody, responses } = paths[path].post;
      assert.equal(misfit(body, jsonOf(requestBody)), undefined, path);
      const response = await send(`${url}${path}`, body);
      const [value, schema] = [await response.json(), jsonOf(responses[response.status] ?? responses.default)];
      assert.equal(misfit(value, schema), undefined, path);
      assert.ok(misfit(Array.isArray(value) ? [{}] : {}, schema), `${path} accepts anything`);
      return value;
    }
    const submitted = [];
    for (const item of ['tea', 'cake', 'jam']) submitted.push(await call('/order/submit', { item, count: '1' }));
    await call('/order/cancel', { id: submitted[2].id });
    await startWorker();
    for (const { id } of [...submitted, { id: 'unknown' }])
      for (const name of ['result', 'status']) await call(`/order/${name}`, { id });
    assert.deepEqual(
      (await call('/order/list', {})).map(({ state }) => state),
      ['cancelled', 'failed', 'succeeded'],
    );

    const days = await call('/days/submit', { count: 1 });
    for (const [name, { id }] of Object.entries({ order: submitted[0], days })) {
      const [{ data }] = await eventsOf(send(`${url}/${name}/watch?id=${id}`));
      const described = JSON.stringify(paths[`/${name}/watch`].get.responses[200].content['text/event-stream']);
      const result = jsonOf(paths[`/${name}/result`].get.responses[200]);
      assert.equal(misfit(JSON.parse(data), result), undefined);
      assert.ok(described.includes(JSON.stringify(result)), described);
    }
  });
});

describe("a job's route", TOGETHER, () => {
  it('cannot have cookies', LIMITED, async (t) => {
    const scene = await startScene(t);
    const add = () =>
      new HttpGateway(scene.node).route('/submit', scene.jobs('charge').methods.submit, { cookies: true });
    assert.throws(add, { code: 'INVALID_ARGUMENT', message: /a job's handler runs after the response/ });
  });

  it('causes a warning for the options that a job ignores, and for no others', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const gateway = new HttpGateway(scene.node, { authenticate: () => ACME, logger: scene.logger });
    gateway.route('/used', jobs.methods.submit, () => ({ label: 'a', metadata: { a: 'b' }, priority: undefined }));
    gateway.route('/ignored', jobs.methods.submit, () => ({ priority: 5, timeoutMs: 100 }));
    const url = await scene.listen(gateway);
    const warnings = () => scene.log.filter((line) => line.includes('ignores these options'));
    assert.equal((await send(`${url}/used`, { name: 'a' })).status, 200);
    assert.deepEqual(warnings(), []);
    assert.equal((await send(`${url}/ignored`, { name: 'b' })).status, 200);
    assert.match(warnings().join(), /^warn: .*options: 'priority, timeoutMs'/);
  });
});
