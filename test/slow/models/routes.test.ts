import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { describe, it } from 'node:test';
import { metricsText } from '../../../src/admin.ts';
import { startGateway } from '../../../src/models.ts';
import { withDirectServers } from '../../../src/observability/monitoring/direct-servers.ts';
import { errorOf, ModelPool, NO_WAIT, SERVER_KINDS, until } from '../../integration/models/pool.ts';
import { type AnyJson, MockModelServer, readEvents, TOKENS } from '../../support/mock-model-server.ts';

const json = async (response: Promise<Response>) => (await (await response).json()) as AnyJson;
const times = <T>(count: number, make: (index: number) => Promise<T>) =>
  Promise.all(Array.from({ length: count }, (_, i) => make(i)));
const named = (type: string, more = {}) => `event: ${type}\r\ndata: ${JSON.stringify({ type, ...more })}\r\n\r\n`;
const SSE = 'text/event-stream';

/** What llama.cpp and Ollama send: before any content, content, the end, and a failure. */
const STREAMS = {
  '/v1/responses': [
    SSE,
    named('response.created'),
    named('response.output_text.delta', { delta: 'é' }),
    named('response.completed'),
    named('response.failed', { response: { error: { code: 'server_error' } } }),
  ],
  '/v1/messages': [
    SSE,
    named('message_start') + named('ping'),
    named('content_block_delta'),
    named('message_stop'),
    named('error', { error: { type: 'overloaded_error' } }),
  ],
  '/api/chat': [
    'application/x-ndjson',
    '',
    '{"message":{"content":"a"},"done":false}\n',
    '{"done":true,"eval_count":1}\n',
    '{"error":"runner died"}\n',
  ],
} as const;

for (const kind of SERVER_KINDS)
  describe(`the routes of ${kind} servers`, { concurrency: 3 }, () => {
    it('pass streams unchanged, move them before the first content, and end broken ones in their own shape', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ resume: true, workers: { ejectWorkers: false } });
      const servers = [await pool.server('a'), await pool.server('b')];
      for (const [path, [type, opening, content, end, failure]] of Object.entries(STREAMS)) {
        const play = async (first: string) => {
          const bodies = [first, opening + content + end];
          for (const server of servers)
            server.override = (response) => response.writeHead(200, { 'content-type': type }).end(bodies.shift());
          return (await pool.post(path, { model: 'smol', stream: true })).text();
        };
        for (const first of [opening + content + end, opening, opening + failure])
          assert.equal(await play(first), opening + content + end, path);
        assert.equal(await play(opening + content + failure), opening + content + failure);
        const broken = (await play(opening + content)).slice((opening + content).length);
        assert.match(
          broken,
          type === SSE
            ? /^event: error\ndata: \{.*"error":\{.*ended its stream early.*\n\n$/
            : /^\{"error":"[^"]*ended its stream early[^"]*"\}\n$/,
        );
      }
    });

    it('go by model, in JSON and in forms, and skip a server that lacks them', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway(NO_WAIT);
      const servers = [
        await pool.server('lacking'),
        await pool.server('listed', { paths: ['/v1/chat/completions'] }),
        await pool.server('good', { models: ['smol=own'] }),
        await pool.server('other', {}, { models: ['big'] }),
      ];
      for (const server of servers)
        server.override = (response) => response.writeHead(server.name === 'lacking' ? 404 : 200).end(server.name);
      for (const response of await times(6, () =>
        pool.post('/v1/rerank', '{ "model": "smol", "seed": 9007199254740993 }'),
      ))
        assert.equal(await response.text(), 'good');
      assert.equal(servers[2]?.requests[0]?.body, '{ "model":"own", "seed": 9007199254740993 }');
      const body = new FormData();
      body.set('file', new Blob(['sound']));
      body.set('model', 'big');
      assert.equal(await (await pool.post('/v1/audio/transcriptions', '', { body })).text(), 'other');
      assert.match(await errorOf(pool.post('/v1/responses', { model: 'smal' })), /^404 .* model_not_found/);
      assert.match(await errorOf(pool.post('/tokenize', { content: 'a' })), /^400 .* missing_model/);
      for (const path of ['/api/pull', '/v1/load_lora_adapter', '/slots'])
        assert.equal((await pool.post(path, { model: 'smol' })).status, 404);
      Object.assign(servers[3] as MockModelServer, {
        override: (response: ServerResponse) => response.writeHead(404).end('page not found'),
      });
      const lacking = await pool.post('/v1/messages/count_tokens', { model: 'big' });
      assert.deepEqual(
        [lacking.status, await lacking.text(), pool.log.filter((line) => /moves because|a request failed/.test(line))],
        [404, 'page not found', []],
      );
    });

    it('take any model at a server that has listed the path and has no models', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      const servers = [
        await pool.server('chat'),
        await pool.server('speech', { paths: ['/v1/audio/speech'] }, { models: [] }),
      ];
      for (const server of servers)
        server.override = (response) => response.writeHead(server.name === 'chat' ? 404 : 200).end(server.name);
      for (const model of ['tts-1', 'smol', undefined])
        assert.equal(await (await pool.post('/v1/audio/speech', { model })).text(), 'speech');
      const lines = () => pool.log.filter((line) => line.startsWith('request {'));
      await until(() => lines().length === 3);
      for (const line of lines()) assert.match(line, /"status":200/);
    });

    it('give JSON whose model cannot be read to no server of another model', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      for (const model of ['smol', 'big']) await pool.server(model, { paths: ['/v1/responses'] }, { models: [model] });
      for (const value of ['NaN', '['.repeat(70) + ']'.repeat(70)])
        assert.equal((await pool.post('/v1/responses', `{"model":"smol","x":${value}}`)).status, 400);
    });

    it('take keys and give errors as their clients do', async (t) => {
      const pool = new ModelPool(t, kind);
      const { url } = await pool.gateway({ apiKeys: ['k'], ...NO_WAIT });
      const server = await pool.server('a');
      const headers = { 'x-api-key': 'k' };
      assert.equal((await json(pool.post('/v1/messages', { model: 'smol' }))).error.type, 'authentication_error');
      assert.match((await json(pool.post('/api/chat', { model: 'none' }, { headers }))).error, /"none" does not exist/);
      assert.equal((await json(pool.post('/chat/completions', { model: 'smol' }, { headers }))).id, 'a');
      assert.equal((await json(pool.post('/tokenize', { content: 'a' }, { headers }))).id, 'a');
      assert.deepEqual(
        server.requests.map((request) => [request.url, request.headers['x-api-key']]),
        [
          ['/v1/chat/completions', undefined],
          ['/tokenize', undefined],
        ],
      );
      assert.equal((await json(fetch(new URL('/api/tags', url), { headers }))).models[0].name, 'smol');
      assert.deepEqual(await json(fetch(new URL('/health', url))), { status: 'ok' });
    });

    it('pool x with x:latest, list what servers say, and serve 2,000 adapters', async (t) => {
      const pool = new ModelPool(t, kind);
      const { url } = await pool.gateway();
      const adapters = Array.from({ length: 2_000 }, (_, i) => `an-organization/an-adapter-with-a-long-name-${i}`);
      const first = await pool.server('a', {}, { details: { max_model_len: 32_768 } });
      await pool.server('b', {}, { models: ['smol:latest', ...adapters], details: {} });
      const { data } = await json(fetch(`${url}/models`));
      assert.deepEqual(
        [data.length, data.at(-1)],
        [2_001, { id: 'smol', object: 'model', created: 0, owned_by: 'rpcnet', max_model_len: 32_768 }],
      );
      assert.equal((await json(pool.chat({ model: adapters[999] }))).id, 'b');
      first.kill();
      assert.equal((await json(pool.chat())).id, 'b');
    });

    it('have no limit unless the server has slots', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      const server = await pool.server('a', {}, { slots: undefined, override: () => undefined });
      for (let i = 0; i < 48; i++) pool.chat().catch(() => undefined);
      await until(() => server.requests.length === 48);
    });
  });

describe('a gateway with servers and no cluster', { concurrency: 3 }, () => {
  async function started(t: { after(task: () => unknown): void }, options = {}, toUrl = (url: string) => url) {
    const servers = await times(2, (i) => new MockModelServer(`s${i}`).start());
    t.after(() => servers.map((server) => server.kill()));
    const quiet = { debug() {}, info() {}, warn() {}, error() {} };
    const settings = {
      servers: servers.map(({ url }) => toUrl(url)),
      http: '127.0.0.1:0',
      closeOnSignal: false,
      logger: quiet,
    } as const;
    const gateway = await startGateway({ ...settings, identity: 'no such folder', ...options });
    t.after(() => gateway.close({ graceMs: 0 }));
    const chat = (request = {}, headers = {}) =>
      fetch(`${gateway.url}/chat/completions`, {
        method: 'POST',
        headers,
        body: JSON.stringify({ model: 'smol', messages: [{ role: 'user', content: 'Hi' }], ...request }),
      });
    return { servers, gateway, chat };
  }

  it('needs no certificates, keeps to the slots, resumes, and shows its servers', async (t) => {
    const { servers, gateway, chat } = await started(t, { resume: true });
    assert.deepEqual([gateway.models, gateway.node.server.transport.name], [['smol'], 'memory']);
    const page = withDirectServers(gateway.node.cluster);
    await page.report('gateway');
    for (const server of servers) server.tokenMs = 5;
    await times(20, async () => (await chat({ stream: true })).text());
    assert.deepEqual(
      servers.map(({ mostRunning }) => mostRunning),
      [3, 3],
    );
    assert.match(metricsText(gateway.node.server), /rpcnet_service_capacity\{rpc_service="model:smol"\} 6/);
    const names = servers.map(({ port }) => `127.0.0.1:${port}`);
    assert.deepEqual(
      (await page.status()).nodes.map(({ nodeId }) => nodeId),
      ['gateway', ...names],
    );
    assert.equal((await page.report(names[0] as string)).methods[0]?.name, 'ModelServer.send');
    let kills = 0;
    for (const server of servers) server.onEvent = (index) => index === 4 && kills++ === 0 && server.kill();
    assert.equal(readEvents(await (await chat({ stream: true })).text()).text, TOKENS.join(''));
  });

  it('renames a model, sends one Authorization, ends requests at its timeout, and learns a capacity', async (t) => {
    const options = { models: ['public=smol'], timeoutMs: 500, capacity: 'auto', ...NO_WAIT };
    const { servers, gateway, chat } = await started(t, options, (url) => url.replace('//', '//ada:p%40ss@'));
    assert.deepEqual([gateway.models, (await chat()).status], [['public'], 404]);
    await chat({ model: 'public' }, { authorization: 'Bearer none' });
    const [request] = servers.flatMap(({ requests }) => requests);
    assert.deepEqual([request?.json.model, request?.authorization], ['smol', `Basic ${btoa('ada:p@ss')}`]);
    for (const server of servers) server.override = () => undefined;
    const late = await chat({ model: 'public' });
    assert.deepEqual([late.status, late.headers.get('x-should-retry')], [504, 'false']);
    assert.match(metricsText(gateway.node.server), /rpcnet_service_capacity\{rpc_service="ModelServer"\} 16/);
  });

  it('shares its pool with exposed servers when it listens', async (t) => {
    const direct = await new MockModelServer('direct').start();
    t.after(() => direct.kill());
    const pool = new ModelPool(t);
    await pool.gateway({ servers: [direct.url], listen: '127.0.0.1:0', capacity: 1 });
    await pool.server('exposed', { capacity: 1 });
    assert.deepEqual(
      new Set(await times(10, async () => (await json(pool.chat())).id)),
      new Set(['direct', 'exposed']),
    );
  });

  it('lets pages on loopback and of given origins call it', async (t) => {
    const { gateway, chat, servers } = await started(t, { apiKeys: ['k'], cors: ['https://App.example.com:443/'] });
    for (const server of servers)
      server.override = (response) => response.writeHead(200, { 'access-control-allow-origin': '*' }).end('{}');
    for (const [origin, isAllowed] of [
      ['http://localhost:5173', true],
      ['http://[::1]:3000', true],
      ['https://app.example.com', true],
      ['http://localhost.example.com', false],
      ['null', false],
    ] as const) {
      const headers = {
        origin,
        'access-control-request-method': 'POST',
        'access-control-request-headers': 'authorization',
      };
      const preflight = await fetch(`${gateway.url}/chat/completions`, { method: 'OPTIONS', headers });
      assert.deepEqual(
        [preflight.status, preflight.headers.get('access-control-allow-headers')],
        isAllowed ? [204, 'authorization'] : [403, null],
      );
      for (const authorization of ['Bearer k', 'Bearer wrong'])
        assert.equal(
          (await chat({}, { origin, authorization })).headers.get('access-control-allow-origin'),
          isAllowed ? origin : null,
        );
    }
  });

  it('gives its own model names to no server that fails to list its models once more', async (t) => {
    let isFailing = false;
    const other = createServer(({ url }, response) =>
      url === '/v1/models' && isFailing ? response.writeHead(500).end() : response.end('{"data":[{"id":"big"}]}'),
    );
    await once(other.listen(0, '127.0.0.1'), 'listening');
    t.after(() => other.close());
    const servers = [`http://127.0.0.1:${(other.address() as AddressInfo).port}`];
    const { gateway, chat } = await started(t, {
      servers,
      health: '/health',
      models: ['smol'],
      workers: { waitForWorkerMs: 50 },
    });
    const tags = () => JSON.stringify(gateway.node.workers.registry.workers()[0]?.tags);
    const before = tags();
    isFailing = true;
    await until(() => tags() !== before);
    assert.equal((await chat()).status, 503);
  });

  it("may have a server's port on another address", { skip: process.platform !== 'linux' }, async (t) => {
    const server = await new MockModelServer('own').start();
    t.after(() => server.kill());
    const { chat } = await started(t, { servers: [server.url], http: `127.0.0.2:${server.port}` });
    assert.equal((await json(chat())).id, 'own');
  });

  it('says what is wrong with its options, without a password', async (t) => {
    const { gateway } = await started(t);
    const taken = new URL(gateway.url).host;
    for (const [options, message] of [
      [{ servers: ['ada:secret@host:8000'] }, /^Expected the URL of the server(?!.*secret)/],
      [{ servers: ['http://127.0.0.1:9', 'http://127.0.0.1:9/v1'] }, /127\.0\.0\.1:9 is given twice/],
      [{ servers: [`http://${taken}`], http: taken }, /the gateway's port.*the option http/],
      [{ http: taken }, /is in use.*the option http/],
      [{ cors: ['example.com'] }, /an origin such as/],
      [{ models: ['=own'] }, /PUBLIC=OWN/],
      [{ servers: [], capacity: 4 }, /need the option servers/],
    ] as const)
      await assert.rejects(started(t, options), { message });
  });
});
