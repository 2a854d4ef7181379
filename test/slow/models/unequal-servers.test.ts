import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import type { ServerResponse } from 'node:http';
import { describe, it, type TestContext } from 'node:test';
import { Deferred } from '../../../src/base/util/wait.ts';
import { type GatewayOptions, serveModel } from '../../../src/models.ts';
import { errorOf, ModelPool, NO_WAIT, SERVER_KINDS, until } from '../../integration/models/pool.ts';
import { type AnyJson, MockModelServer, readEvents, TOKENS } from '../../support/mock-model-server.ts';

const refuse = (status: number) => (response: ServerResponse) =>
  response
    .writeHead(status, { 'content-type': 'application/json' })
    .end(`{"error":{"message":"refused with ${status}"}}`);
const events = (response: ServerResponse) => response.writeHead(200, { 'content-type': 'text/event-stream' });
const newChat = () => ({ messages: [{ role: 'user', content: `What do you think of ${randomUUID()}?` }] });
const serverOf = async (response: Promise<Response>) => ((await (await response).json()) as AnyJson).id;
const logged = (pool: ModelPool, text: string) => pool.log.filter((line) => line.includes(text));
const refuseInEvent = (message: string) => (response: ServerResponse) =>
  events(response).end(`data: {"error":{"code":400,"message":"${message}"}}\n\n`);
const untilWaiting = (pool: ModelPool, count: number) =>
  until(() => pool.gateways[0]?.node.workers.stats().waitingCalls === count);
const OLLAMA = { models: ['smol:latest'], details: { owned_by: 'library' }, contextLength: 0 };
const PATHS = ['/v1/chat/completions', '/v1/messages', '/v1/responses', '/v1/embeddings'];

/** Has the server fail its health check, and waits until the gateway knows. */
function takeDown(pool: ModelPool, server: MockModelServer) {
  server.isHealthy = false;
  return until(() => pool.gateways[0]?.node.workers.registry.workers().some(({ tags }) => tags.notServing));
}

/** Takes a slot of the server with a stream. Returns what ends that. */
async function occupy(pool: ModelPool, server: MockModelServer, init = {}) {
  const released = new Deferred<void>();
  server.onEvent = (index) => index === 3 && released.promise;
  const response = await pool.chat({ stream: true }, init);
  return () => {
    released.resolve();
    return response.text();
  };
}

for (const kind of SERVER_KINDS)
  describe(`${kind} servers that differ`, () => {
    async function start(t: TestContext, options: GatewayOptions = {}) {
      const pool = new ModelPool(t, kind);
      await pool.gateway(options);
      return pool;
    }

    it('serve what one of them refuses, with a status or in an event, and none is blamed', async (t) => {
      const pool = await start(t);
      const first = await pool.server('first');
      await pool.server('second', { fallback: true });
      const inEvent = (response: ServerResponse) =>
        events(response).end('data: {"error":{"code":400,"message":"too long"}}\n\n');
      for (const override of [...[400, 401, 403, 413, 422].map(refuse), inEvent]) {
        first.override = override;
        assert.equal(readEvents(await (await pool.chat({ stream: true })).text()).text, TOKENS.join(''));
        assert.equal(await serverOf(pool.post('/v1/messages', { model: 'smol' })), 'second');
      }
      assert.equal(first.requests.length, 12);
      assert.deepEqual(pool.gateways[0]?.node.workers.stats().ejectedWorkers, []);
      assert.deepEqual(logged(pool, 'a request moves'), []);
      assert.notDeepEqual(logged(pool, 'a server refuses the key'), []);
    });

    it('are each asked once, but only one for a request that may not be repeated', async (t) => {
      const pool = await start(t);
      const servers = await Promise.all([...'abcd'].map((name) => pool.server(name, { paths: ['default', '/jobs'] })));
      const ask = async (path: string, statuses: number[]) => {
        let asked = 0;
        for (const server of servers) server.override = (response) => refuse(statuses[asked++] ?? 400)(response);
        const response = await pool.post(path, { model: 'smol' });
        assert.match(await response.text(), new RegExp(`refused with ${response.status}`));
        return [response.status, asked];
      };
      assert.deepEqual(await ask('/v1/responses', [401, 422, 401, 403]), [422, 4]);
      assert.deepEqual(await ask('/v1/responses', [404, 400, 404, 404]), [400, 4]);
      assert.deepEqual(await ask('/v1/responses', [400, 500, 500, 503]), [400, 4]);
      assert.deepEqual(await ask('/v1/responses', [401, 429, 429, 429]), [429, 4]);
      assert.deepEqual(await ask('/jobs', [400]), [400, 1]);
    });

    it('wait for the busy one that serves, beside three idle ones and any fallbacks that refuse', async (t) => {
      const pool = await start(t);
      const release = await occupy(pool, await pool.server('loaded', { capacity: 1 }));
      await Promise.all(
        [...'abcde'].map((name) => pool.server(name, { fallback: name > 'c' }, { override: refuse(400) })),
      );
      const served = serverOf(pool.chat(newChat()));
      await until(() => pool.gateways[0]?.node.workers.stats().waitingCalls === 1);
      await release();
      assert.equal(await served, 'loaded');
    });

    it('are waited for only once after the third refusal, and then asked only if they have a free slot', async (t) => {
      const pool = await start(t);
      const release = await occupy(pool, await pool.server('busy', { capacity: 1 }));
      const brief = await pool.server('brief', { capacity: 1 });
      const releaseBrief = await occupy(pool, brief);
      brief.override = refuse(400);
      const idle = await Promise.all([...'abc'].map((name) => pool.server(name, {}, { override: refuse(400) })));
      const refused = errorOf(pool.chat());
      await untilWaiting(pool, 1);
      await releaseBrief();
      assert.match(await refused, /^400 .*refused with 400/);
      for (const { requests } of idle) assert.equal(requests.length, 1);
      await pool.server('free', { fallback: true });
      assert.equal(await serverOf(pool.chat()), 'free');
      await release();
    });

    it('are waited for until the one that has served a refused request is asked', async (t) => {
      const pool = await start(t);
      const long = await pool.server('long', { capacity: 1 });
      let release = await occupy(pool, long);
      const brief = await pool.server('brief', { capacity: 1 });
      const releaseBrief = await occupy(pool, brief);
      brief.override = refuse(400);
      await Promise.all([...'ab'].map((name) => pool.server(name, {}, { override: refuse(400) })));
      const first = serverOf(pool.chat(newChat()));
      await untilWaiting(pool, 1);
      await release();
      assert.equal(await first, 'long');
      release = await occupy(pool, long);
      const second = serverOf(pool.chat(newChat()));
      await untilWaiting(pool, 1);
      await releaseBrief();
      await until(() => brief.requests.length === 2);
      await untilWaiting(pool, 1);
      await release();
      assert.equal(await second, 'long');
    });

    it("tell Ollama and a refusal of the content from what only looks so, and hide no 400 behind a fallback's 429", async (t) => {
      const pool = await start(t);
      const main = await pool.server('main', {}, { ...OLLAMA, details: { owned_by: 'llama-swap' } });
      const ollama = await pool.server('ollama', { fallback: true }, OLLAMA);
      const say = (status, message) => (response) =>
        response.writeHead(status).end(JSON.stringify({ error: { message } }));
      for (const override of [refuse(405), say(400, 'model is not loaded')]) {
        main.override = override;
        assert.equal(await serverOf(pool.chat()), 'ollama');
      }
      await pool.server('spent', { fallback: true }, { override: refuse(429) });
      main.override = refuse(400);
      assert.match(await errorOf(pool.chat()), /^400/);
      main.override = say(500, 'input (291 tokens) is too large to process. increase the physical batch size');
      assert.equal((await pool.post('/v1/embeddings', { model: 'smol', input: 'a' })).ok, false);
      assert.equal(ollama.requests.length, 2);
    });

    it('keep from Ollama what another kind has refused for its content', async (t) => {
      const pool = await start(t);
      const main = await pool.server('main');
      const ollama = await pool.server('ollama', { fallback: true }, OLLAMA);
      for (const override of [...[400, 413, 422].map(refuse), refuseInEvent('refused with 400')]) {
        main.override = override;
        for (const path of PATHS)
          assert.match(await (await pool.post(path, { model: 'smol', stream: true })).text(), /refused with 4/);
      }
      main.override = refuse(404);
      assert.equal((await pool.post('/v1/responses', { previous_response_id: 'gone' })).status, 404);
      assert.equal(ollama.requests.length, 0);
      for (const status of [401, 404, 500]) {
        main.override = refuse(status);
        assert.equal(await serverOf(pool.chat()), 'ollama');
      }
    });

    it('give Ollama a refused request that fits its context', async (t) => {
      const pool = await start(t);
      const main = await pool.server('main');
      const ollama = await pool.server('ollama', { fallback: true, capacity: 1 }, { ...OLLAMA, contextLength: 2_048 });
      const tooLong = (tokens) => (response) =>
        response.writeHead(400).end(JSON.stringify({ error: { message: 'too long', n_prompt_tokens: tokens } }));
      main.override = tooLong(731);
      assert.deepEqual(
        await Promise.all(PATHS.map((path) => serverOf(pool.post(path, { model: 'smol' })))),
        Array(4).fill('ollama'),
      );
      assert.equal(readEvents(await (await pool.chat({ stream: true })).text()).text, TOKENS.join(''));
      main.override = refuse(400);
      assert.equal(await serverOf(pool.chat()), 'ollama');

      assert.equal((await pool.chat({ messages: [{ role: 'user', content: 'word '.repeat(2_100) }] })).status, 400);
      assert.equal((await pool.post('/v1/responses', { previous_response_id: 'gone' })).status, 400);
      main.override = tooLong(2_100);
      const response = await pool.chat({ messages: [{ role: 'user', content: 'word '.repeat(2_100) }] });
      assert.deepEqual(await response.json(), { error: { message: 'too long', n_prompt_tokens: 2_100 } });
      assert.equal(ollama.requests.length, 6);
    });

    it('keep the refusal if Ollama cannot check the prompt, and stop loading when the client leaves', async (t) => {
      const pool = await start(t);
      await pool.server('main', {}, { override: refuse(400) });
      const ollama = await pool.server('ollama', { fallback: true }, { ...OLLAMA, contextLength: undefined });
      const client = new AbortController();
      const closed = new Deferred<void>();
      const onLoad = (load) => (response, json) =>
        json ? load(response) : response.end('{"models":[{"name":"smol:latest"}]}');
      ollama.override = onLoad((response) => response.on('close', () => closed.resolve()) && client.abort());
      await assert.rejects(pool.chat({}, { signal: client.signal }));
      await closed.promise;
      await pool.server('limited', { fallback: true, paths: [PATHS[0]] }, OLLAMA);
      const loads = [refuse(404), refuse(500), (response) => response.destroy()];
      for (const override of [refuse(404), ...loads.map(onLoad)]) {
        ollama.override = override;
        assert.match(await errorOf(pool.chat()), /^400 .*refused with 400/);
      }
      assert.deepEqual(new Set(ollama.requests.map(({ url }) => url)), new Set(['/api/embed', '/api/chat']));
    });

    it('keep a refused request from an Ollama that joins while it waits', async (t) => {
      const pool = await start(t);
      const release = await occupy(pool, await pool.server('long', { capacity: 1 }));
      await pool.server('short', {}, { override: refuse(400) });
      const served = serverOf(pool.chat());
      await untilWaiting(pool, 1);
      await pool.server('ollama', {}, OLLAMA);
      await release();
      assert.equal(await served, 'long');
    });

    for (const [name, mock] of Object.entries({ 'llama.cpp': {}, Ollama: OLLAMA }))
      it(`wait for a main ${name} that restarts, whatever a fallback refuses`, async (t) => {
        const pool = await start(t);
        const main = await pool.server('main', {}, mock);
        const override = (response: ServerResponse, json: AnyJson) =>
          (json.stream ? refuseInEvent('small') : refuse(400))(response);
        await pool.server('small', { fallback: true }, { override });
        await takeDown(pool, main);
        const whole = PATHS.map((path) => serverOf(pool.post(path, { model: 'smol' })));
        const stream = pool.chat({ stream: true });
        await untilWaiting(pool, PATHS.length + 1);
        main.isHealthy = true;
        for (const served of whole) assert.equal(await served, 'main');
        assert.equal(readEvents(await (await stream).text()).text, TOKENS.join(''));
      });

    it("give a fallback's refusal only if no main server has the model or the route", async (t) => {
      const pool = await start(t, { workers: { waitForWorkerMs: 200 } });
      const small = await pool.server('small', { fallback: true }, { override: refuse(400), models: ['smol', 'own'] });
      const main = await pool.server('main', {}, { override: refuse(404) });
      assert.equal((await pool.chat()).status, 400);
      for (const status of [422, 500])
        for (const override of [refuseInEvent('small'), refuse(400)]) {
          [main.override, small.override] = [refuse(status), override];
          assert.equal((await pool.chat({ stream: true })).status, status);
        }
      await takeDown(pool, main);
      assert.equal((await pool.chat()).status, 503);
      if (kind === 'exposed') await main.node.close();
      assert.equal((await pool.chat()).status, 503);
      assert.equal((await pool.chat({ model: 'own' })).status, 400);
    });

    it('resume a stream at the restarted main server after a fallback has refused the rest', async (t) => {
      const pool = await start(t, { resume: true });
      const main = await pool.server('main');
      const small = await pool.server('small', { fallback: true }, { override: refuse(400) });
      main.onEvent = (index, response) => index === 3 && takeDown(pool, main).then(() => response.destroy());
      const body = (await pool.chat({ stream: true })).text();
      await untilWaiting(pool, 1);
      Object.assign(main, { isHealthy: true, onEvent: undefined });
      assert.equal(readEvents(await body).text, TOKENS.join(''));
      assert.equal(small.requests.length, 1);
    });

    it('reach the fallback with the long context', async (t) => {
      const pool = await start(t);
      const override = (response: ServerResponse, json: AnyJson) =>
        json.isLong ? refuse(400)(response) : response.end('{}');
      await Promise.all([
        ...[...'abc'].map((name) => pool.server(name, {}, { override })),
        pool.server('long', { fallback: true }),
      ]);
      for (let round = 0; round < 3; round++) {
        await Promise.all(Array.from({ length: 6 }, () => serverOf(pool.chat(newChat()))));
        assert.equal(await serverOf(pool.chat({ isLong: true })), 'long');
      }
    });

    it('keep to the limit of the queue beside one that refuses, and give its answer when the other is sick', async (t) => {
      const pool = await start(t, { workers: { maxWaitingCalls: 0 } });
      const other = await pool.server('other', { capacity: 1 });
      const release = await occupy(pool, other);
      await pool.server('refusing', {}, { override: refuse(400) });
      assert.equal((await pool.chat()).status, 429);
      await release();
      other.override = (response) => response.destroy();
      assert.equal((await pool.chat()).status, 400);
    });

    it('serve all requests beside an idle one that keeps refusing, and use it once it serves again', async (t) => {
      const pool = await start(t);
      const release = await occupy(pool, await pool.server('busy'));
      const idle = await pool.server('idle', {}, { override: refuse(400) });
      for (let left = 30; left > 0; left--) assert.equal(await serverOf(pool.chat(newChat())), 'busy');
      idle.override = undefined;
      await until(async () => (await serverOf(pool.chat(newChat()))) === 'idle');
      await release();
    });

    it('use a fallback only while the others are full or down, even for a chat that has its cache there', async (t) => {
      const pool = await start(t);
      const fast = await pool.server('fast', { capacity: 1 });
      await pool.server('slow', { fallback: true });
      const long = { messages: [{ role: 'user', content: 'word '.repeat(1_000) }] };
      const release = await occupy(pool, fast);
      assert.equal(await serverOf(pool.chat(long)), 'slow');
      await release();
      for (const chat of [long, newChat(), newChat(), newChat()]) assert.equal(await serverOf(pool.chat(chat)), 'fast');
      fast.kill();
      assert.equal(await serverOf(pool.chat()), 'slow');
      assert.deepEqual(logged(pool, '--capacity'), []);
      await pool.server('other model', { nodeId: 'other' }, { slots: undefined, models: ['other'] });
      await pool.server('unlimited', {}, { slots: undefined });
      assert.equal(logged(pool, '--capacity').length, 1);
    });

    it('answer the routes that run no model while they are full, and serve the key that has had less time first', async (t) => {
      const pool = await start(t, { apiKeys: ['batch', 'chat'], sharedCache: 'others' });
      const server = await pool.server('only', { capacity: 1 });
      const as = (key: string) => ({ headers: { 'x-api-key': key } });
      const release = await occupy(pool, server, as('batch'));
      const waiting: unknown[] = [];
      for (const user of ['batch', 'batch', 'batch', 'chat']) {
        waiting.push(serverOf(pool.chat({ user }, as(user))));
        await until(() => pool.gateways[0]?.node.workers.stats().waitingCalls === waiting.length);
      }
      for (const path of ['/tokenize', '/detokenize', '/v1/messages/count_tokens', '/api/show'])
        assert.equal(await serverOf(pool.post(path, { model: 'smol' }, as('chat'))), 'only');
      assert.equal(await serverOf(fetch(`${pool.gateways[0]?.url}/responses/7`, as('chat'))), 'only');
      assert.equal(server.requests.length, 6);
      await Promise.all([release(), ...waiting]);
      assert.deepEqual(
        server.requests.slice(6).map(({ json }) => json.user),
        ['chat', 'batch', 'batch', 'batch'],
      );
    });

    it('have a new model at once, under both of its names, and show its changed details', async (t) => {
      const pool = await start(t, { ...NO_WAIT, models: ['alias=smol', 'smol'] });
      const server = await pool.server('only');
      const named = await pool.server('named', { models: ['own'] }, { models: ['own'] });
      for (const model of ['alias', 'smol']) assert.equal(await serverOf(pool.chat({ model })), 'only');
      for (const model of ['new-1', 'new-2']) {
        server.models.push(model);
        assert.equal(await serverOf(pool.chat({ model })), 'only');
      }
      assert.equal((await pool.chat({ model: 'misspelt' })).status, 404);
      for (const each of [server, named]) each.details = { status: { value: 'loaded' } };
      const list = async () => ((await (await fetch(`${pool.gateways[0]?.url}/models`)).json()) as AnyJson).data;
      await until(async () => (await list()).every((model: AnyJson) => model.status?.value === 'loaded'));
    });

    it('pass the progress of a prefill on at once, and can still move the request', async (t) => {
      const pool = await start(t);
      const first = await pool.server('first');
      await pool.server('second', { fallback: true });
      for (const path of ['/v1/chat/completions', '/completion'])
        for (const code of [400, 500]) {
          const reading = new Deferred<ServerResponse>();
          first.override = (response) =>
            events(response).write('data: {"stop":false,"prompt_progress":{"total":9}}\n\n', () =>
              reading.resolve(response),
            );
          let body = '';
          for await (const bytes of (await pool.post(path, { model: 'smol', stream: true })).body ?? []) {
            if (body === '') (await reading.promise).end(`data: {"error":{"code":${code}}}\n\n`);
            body += Buffer.from(bytes);
          }
          assert.match(body, /^data: .*prompt_progress/);
          assert.equal(readEvents(body).text, TOKENS.join(''));
        }
    });
  });

describe('a gateway', () => {
  it('asks another server after a worker itself has refused the parameters or the size', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway();
    await pool.ready(serveModel({ ...pool.options, name: 'smol', generate: () => ['Hi'] }));
    await pool.server('small', { maxBodyBytes: 1_000 });
    await pool.server('large', { fallback: true });
    assert.equal(await serverOf(pool.chat({ n: 2, user: 'x'.repeat(5_000_000) })), 'large');
    for (let left = 6; left > 0; left--) assert.equal(await serverOf(pool.post('/tokenize', {})), 'small');
  });

  it('serves desktop programs, but neither the origin null nor a page that looks like one', async (t) => {
    const pool = new ModelPool(t, 'direct');
    await pool.gateway();
    await pool.server('only');
    for (const origin of [
      'app://obsidian.md',
      'tauri://localhost',
      'vscode-file://vscode-app',
      'vscode-webview://1a2b',
      'file://',
    ])
      assert.equal((await pool.chat({}, { headers: { origin } })).headers.get('access-control-allow-origin'), origin);
    for (const origin of ['null', 'https://app.example', 'web+app://a'])
      assert.equal((await pool.chat({}, { headers: { origin } })).status, 403);
  });

  it('warns when several servers without a list share several models, but not one model with two names', async (t) => {
    const mocks = await Promise.all([...'ab'].map((name) => new MockModelServer(name).start()));
    t.after(() => mocks.map((mock) => mock.kill()));
    const warningsWith = async (models: string[]) => {
      const pool = new ModelPool(t);
      // Below this path, a mock has no list.
      await pool.gateway({ servers: mocks.map(({ url }) => `${url}/plain`), models });
      return logged(pool, 'list no models').length;
    };
    assert.equal(await warningsWith(['small', 'large']), 1);
    assert.equal(await warningsWith(['small', 'alias=small']), 0);
  });
});
