// What real servers and agents were seen to do, on mocks.
import assert from 'node:assert/strict';
import type { ServerResponse } from 'node:http';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { errorOf, ModelPool, NO_WAIT, SERVER_KINDS, until } from '../../integration/models/pool.ts';
import { type AnyJson, chatEvents, readEvents, TOKENS } from '../../support/mock-model-server.ts';

const SSE = { 'content-type': 'text/event-stream' };
const JSON_TYPE = { 'content-type': 'application/json' };
const json = async (response: Promise<Response>) => (await (await response).json()) as AnyJson;
const times = <T>(count: number, make: (index: number) => Promise<T>) =>
  Promise.all(Array.from({ length: count }, (_, i) => make(i)));
const named = (type: string, more = {}) => `event: ${type}\ndata: ${JSON.stringify({ type, ...more })}\n\n`;
const moves = (pool: ModelPool) => pool.log.filter((line) => line.includes('moves because'));
const hang = () => undefined;

for (const kind of SERVER_KINDS)
  describe(`a gateway with ${kind} servers`, { concurrency: 5 }, () => {
    it('moves repeatable requests from a server that has closed its port, once another is ready', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ resume: true });
      const paths = ['default', '/jobs'];
      const override = (response: ServerResponse, body: AnyJson) =>
        body.stream && response.writeHead(200, SSE).write(chatEvents({}, 'a')[1]);
      const gone = await pool.server('gone', { paths }, { override });
      const [whole, stream] = [json(pool.chat()), pool.chat({ stream: true })];
      const job = pool.post('/jobs', {}).then(({ status }) => status, hang);
      await until(() => gone.requests.length === 3);
      gone.closePort();
      await sleep(13_000);
      assert.deepEqual(
        pool.log.filter((line) => line.includes('a request failed')),
        [],
      );
      const other = await pool.server('other', { paths });
      assert.deepEqual([(await whole).id, readEvents(await (await stream).text()).text], ['other', TOKENS.join('')]);
      assert.deepEqual(
        [await Promise.race([job, sleep(1_200, 'still waits')]), other.requests.length],
        ['still waits', 2],
      );
    });

    it('does not prefer a fallback because one answer takes long', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      const main = await pool.server('main');
      await pool.server('fallback', { fallback: true });
      for (let left = 40; left > 0; left--) await json(pool.chat());
      main.override = hang;
      pool.chat().catch(hang);
      await sleep(9_000);
      main.override = undefined;
      await until(() => pool.gateways[0]?.node.workers.stats().ejectedWorkers.length === 0);
      const ids = [];
      for (let index = 0; index < 5; index++)
        ids.push((await json(pool.chat({ messages: [{ role: 'user', content: `${index}` }] }))).id);
      assert.ok(ids.includes('main'), `${ids}`);
    });

    it('keeps an agent at its cache although its turns take far longer than other chats', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      const servers = await times(2, (index) => pool.server(`server-${index}`));
      for (let index = 0; index < 40; index++)
        await json(pool.chat({ messages: [{ role: 'user', content: `${index}` }] }));
      for (const server of servers) server.tokenMs = 1_200;
      const messages = [{ role: 'user', content: 'word '.repeat(8_000) }];
      const went = new Set();
      for (let turn = 0; turn < 8; turn++) {
        went.add((await json(pool.chat({ messages }))).id);
        messages.push({ role: 'assistant', content: 'Yes' }, { role: 'user', content: `${turn} `.repeat(500) });
      }
      assert.equal(went.size, 1);
    });

    it('leaves requests at a server that has closed its port and still sends', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ resume: true });
      const draining = await pool.server('draining', {}, { tokenMs: 14_000 });
      const whole = json(pool.chat());
      await until(() => draining.running === 1);
      draining.tokenMs = 900;
      const stream = await pool.chat({ stream: true });
      draining.closePort();
      await pool.server('other');
      assert.deepEqual([readEvents(await stream.text()).isDone, (await whole).id, moves(pool)], [true, 'draining', []]);
    });

    it('moves an unstreamed request from a frozen server with stallMs, and not from one that is only slow', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ stallMs: 1_000 });
      const frozen = await pool.server('frozen', {}, { override: hang });
      const answer = json(pool.chat());
      await until(() => frozen.requests.length === 1);
      frozen.isFrozen = true;
      await pool.server('slow', {}, { tokenMs: 3_000 });
      assert.deepEqual([(await answer).id, moves(pool).length], ['slow', 1]);
    });

    for (const closes of ['streams', 'all responses'])
      it(`loses no request at a server that closes its connection after ${closes}`, async (t) => {
        const pool = new ModelPool(t, kind);
        await pool.gateway();
        const [sockets, spent] = [new Set(), new Set()];
        function override(response: ServerResponse, { stream }: AnyJson) {
          const { socket } = response.req;
          if (spent.has(socket)) return;
          sockets.add(socket);
          response.writeHead(200, stream ? SSE : JSON_TYPE).end(stream ? chatEvents({}, 'a').join('') : '{}');
          if (closes === 'streams' && !stream) return;
          spent.add(socket);
          setTimeout(() => socket.destroy(), 100);
        }
        const server = await pool.server('a', { paths: ['default', '/jobs'] }, { slots: 1, override });
        for (let round = 0; round < 2; round++) {
          const responses = await times(12, (i) =>
            i % 4 === 1 ? pool.post('/jobs', {}) : pool.chat({ stream: i % 4 === 0 }),
          );
          assert.deepEqual(new Set(responses.map(({ status }) => status)), new Set([200]));
          await sleep(1_200);
        }
        assert.deepEqual([moves(pool), server.requests.length, sockets.size < 24], [[], 24, closes === 'streams']);
      });

    it("sends a client's retry to another server, and invites it on /v1/messages", async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ workers: { ejectWorkers: false } });
      const servers = [await pool.server('a'), await pool.server('b')];
      const died = named('error', { error: { type: 'internal_error', message: 'The engine died.' } });
      const ask = async (...bodies: string[]) => {
        for (const server of servers) server.override = (response) => response.writeHead(200, SSE).end(bodies.shift());
        return (
          await pool.post('/v1/messages', { model: 'smol', stream: true, messages: [{ role: 'user', content: 'Hi' }] })
        ).text();
      };
      for (const end of ['', died]) {
        assert.match(await ask(named('content_block_delta') + end), /\w\. Try again later"\}\}\n\n$/);
        await ask(named('message_stop'));
        assert.deepEqual(
          servers.map(({ requests }) => requests.splice(0).length),
          [1, 1],
        );
      }
      assert.equal(await ask(died, named('message_stop')), named('message_stop'));
    });

    it('lets a request wait for a model at its start, and names the known ones in its 503', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ workers: { waitForWorkerMs: 5_000 } });
      const [early, misspelled] = [json(pool.chat()), errorOf(pool.chat({ model: 'smal' }))];
      await sleep(300);
      await pool.server('a');
      assert.equal((await early).id, 'a');
      assert.match(await misspelled, /^503 .*"smal" yet.*The models are: smol$/);
      await sleep(50);
      assert.match(await errorOf(pool.chat({ model: 'smal' })), /^404 /);
    });

    it("answers Ollama's programs for the whole pool, also while it is full", async (t) => {
      const pool = new ModelPool(t, kind);
      const { url } = await pool.gateway(NO_WAIT);
      const get = (path: string) => json(fetch(new URL(path, url)));
      for (const [model, version] of [
        ['a:1b', '0.24.0'],
        ['b:latest', '0.9.1'],
      ] as const) {
        const models = [model, 'private:1b'].map((name) => ({ name, digest: `digest of ${name}`, size: 5 }));
        const override = (response: ServerResponse, body: AnyJson) =>
          response.req.url !== '/api/chat' &&
          response.writeHead(200, JSON_TYPE).end(JSON.stringify(body ?? { models, version }));
        await pool.server(
          model[0] as string,
          { capacity: 1, models: [`public-${model[0]}=${model}`] },
          { models: [model], details: {}, override },
        );
      }
      await pool.server('llama');
      assert.equal((await json(pool.post('/api/show', { model: '', name: 'public-a' }))).model, 'a:1b');
      for (const model of ['public-a', 'public-b']) pool.post('/api/chat', { model }).catch(hang);
      assert.equal((await fetch(new URL('/', url), { method: 'HEAD' })).status, 200);
      assert.deepEqual(await get('/api/version'), { version: '0.9.1' });
      const rows = async (path: string) =>
        (await get(path)).models.map(({ name, digest }: AnyJson) => `${name} ${digest}`).join();
      assert.equal(await rows('/api/ps'), 'public-a digest of a:1b,public-b digest of b:latest');
      assert.match(await rows('/api/tags'), /^public-a digest of a:1b,public-b digest of b:latest,smol [\da-f]{64}$/);
    });

    it("passes llama.cpp's routes and stored responses, with the request id, and lists the smallest context", async (t) => {
      const pool = new ModelPool(t, kind);
      const { url } = await pool.gateway();
      const servers = [
        await pool.server('a', {}, { details: { max_model_len: 8_192 } }),
        await pool.server('b', {}, { details: { meta: { n_ctx: 2_048 } } }),
      ];
      for (const server of servers)
        server.override = (response) => response.writeHead(server.name === 'b' ? 200 : 404).end(server.name);
      for (const send of [
        () => pool.post('/infill', { model: '' }),
        () => pool.post('/completion', {}),
        () => pool.post('/v1/decisions', { model: 'smol' }),
        () => fetch(`${url}/responses/r1`),
      ]) {
        const response = await send();
        assert.deepEqual(
          [await response.text(), response.headers.get('x-request-id')],
          ['b', servers[1]?.requests.at(-1)?.headers['x-request-id']],
        );
      }
      assert.equal((await fetch(`${url}/responses/r1`, { method: 'DELETE' })).status, 404);
      assert.equal((await json(fetch(`${url}/models/smol`))).max_model_len, 2_048);
      assert.equal(
        pool.log.some((line) => /^request .*"node":"b"/.test(line)),
        kind === 'exposed',
      );
    });

    it('opens a quiet event stream at once, and can still move it before its first byte', async (t) => {
      const pool = new ModelPool(t, kind);
      const { url } = await pool.gateway();
      const quiet = await pool.server(
        'a',
        { paths: ['/events'] },
        { override: (response) => response.writeHead(200, SSE).flushHeaders() },
      );
      const opened = await fetch(new URL('/events', url), { signal: AbortSignal.timeout(20_000) });
      await pool.server(
        'b',
        { paths: ['/events'] },
        { override: (response) => response.writeHead(200, SSE).end('data: 1\n\n') },
      );
      quiet.kill();
      assert.equal(await opened.text(), 'data: 1\n\n');
    });

    it("passes a client's file name and request id on byte for byte", async (t) => {
      const pool = new ModelPool(t, kind);
      const { url } = await pool.gateway();
      const server = await pool.server('a', { paths: ['/upload'] });
      const name = Buffer.from('attachment; filename="上海 Müller.pdf"').toString('latin1');
      const headers = { 'content-disposition': name, 'x-request-id': 'Root=1/2' };
      for (const body of ['{}', '']) await fetch(new URL('/upload', url), { method: 'POST', headers, body });
      const received = server.requests.map((request) => [
        request.headers['content-disposition'],
        request.headers['x-request-id'],
      ]);
      assert.deepEqual(received, [Object.values(headers), Object.values(headers)]);
    });

    it('lives on when a server refuses uploads before it has read them', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      const server = await pool.server('a', { paths: ['default', '/upload'] }, { refusesUnread: true });
      for (let round = 0; round < 5; round++)
        assert.match(String((await pool.post('/upload', 'x'.repeat(1e7))).status), /^(?:413|502)$/);
      server.refusesUnread = false;
      assert.equal((await pool.chat()).status, 200);
    });
  });

describe('a sidecar', () => {
  it('behind a forwarded port names its server by that port', async (t) => {
    const { node, port } = await new ModelPool(t).server('a', { advertiseAddress: '127.0.0.1:4011' });
    assert.equal(node.cluster.getTag('modelServer'), `127.0.0.1:${port}@4011`);
  });

  it('warns of a model that its server does not list, with the names that it lists', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway();
    await pool.server('a', { models: ['smal', 'public=smol'] });
    const warnings = pool.log.filter((line) => line.includes('does not list'));
    assert.match(warnings.join('\n'), /^.*"model":"smal","listed":"smol"\}$/);
  });
});
