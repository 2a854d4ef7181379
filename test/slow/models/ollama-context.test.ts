import assert from 'node:assert/strict';
import type { ServerResponse } from 'node:http';
import { describe, it, type TestContext } from 'node:test';
import type { ExposeOptions } from '../../../src/models.ts';
import { errorOf, ModelPool, SERVER_KINDS } from '../../integration/models/pool.ts';
import type { AnyJson, MockModelServer } from '../../support/mock-model-server.ts';

const OLLAMA = { models: ['smol:latest'], details: { owned_by: 'library' }, contextLength: 1_000 };
const FITTING = 'word '.repeat(900);
const TOO_LONG = 'word '.repeat(1_100);
const chatOf = (content: string) => ({ messages: [{ role: 'user', content }] });
const PROMPTS_BY_PATH = {
  '/v1/chat/completions': chatOf,
  '/v1/messages': chatOf,
  '/v1/completions': (prompt: string) => ({ prompt }),
  '/v1/responses': (input: string) => ({ input }),
  '/v1/embeddings': (input: string) => ({ input: ['short', input] }),
};

/** Responds to Ollama's own API with this status, and to the other APIs with 200. */
const failsOwnApi = (status: number) => ({
  contextLength: undefined,
  override: (response: ServerResponse) =>
    response.writeHead(response.req.url?.startsWith('/api/') ? status : 200).end('{}'),
});

for (const kind of SERVER_KINDS)
  describe(`a prompt for Ollama, with ${kind} servers`, () => {
    async function start(t: TestContext, options: ExposeOptions = {}, mock: Partial<MockModelServer> = {}) {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ workers: { waitForWorkerMs: 500 } });
      const ollama = await pool.server('ollama', { capacity: 1, ...options }, { ...OLLAMA, ...mock });
      return { pool, ollama };
    }

    it('gets 400 on every route if it exceeds the context, and is served if it fits', async (t) => {
      const { pool, ollama } = await start(t);
      for (const [path, promptOf] of Object.entries(PROMPTS_BY_PATH)) {
        for (const stream of [false, true]) {
          const refused = pool.post(path, { model: 'smol', stream, ...promptOf(TOO_LONG) });
          assert.match(await errorOf(refused), /^400 .*raise OLLAMA_CONTEXT_LENGTH/, path);
        }
        assert.equal((await pool.post(path, { model: 'smol', ...promptOf(FITTING) })).status, 200, path);
      }
      assert.deepEqual(
        ollama.requests.map(({ url }) => url),
        Object.keys(PROMPTS_BY_PATH),
      );
    });

    it('is served to each of many clients that wait for one slot', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      await pool.server('ollama', { capacity: 1 }, OLLAMA);
      const responses = await Promise.all(Array.from({ length: 20 }, () => pool.chat(chatOf(FITTING))));
      assert.deepEqual(new Set(responses.map(({ status }) => status)), new Set([200]));
    });

    it('goes to a server with a longer context', async (t) => {
      const { pool } = await start(t);
      await pool.server('long', { fallback: true });
      assert.equal(((await (await pool.chat(chatOf(TOO_LONG))).json()) as AnyJson).id, 'long');
    });

    it("gets no probe if it is short, or in Ollama's own API", async (t) => {
      const { pool, ollama } = await start(t);
      assert.equal((await pool.chat(chatOf('word '.repeat(70)))).status, 200);
      assert.equal((await pool.post('/v1/embeddings', { model: 'smol', input: Array(999).fill('a b') })).status, 200);
      assert.equal((await pool.post('/api/chat', { model: 'smol', stream: false, ...chatOf(TOO_LONG) })).status, 200);
      assert.deepEqual(ollama.probes, []);
    });

    it('gets a probe if Ollama does not tell its context', async (t) => {
      const { pool } = await start(t, { paths: ['/v1/completions', '/api/generate'] });
      assert.equal((await pool.post('/v1/completions', { model: 'smol', prompt: TOO_LONG })).status, 400);
    });

    it("is served if a proxy or the worker hides Ollama's own API", async (t) => {
      const proxied = await start(t, {}, failsOwnApi(403));
      const limited = await start(t, { paths: ['/v1/chat/completions'] });
      for (const { pool } of [proxied, limited]) assert.equal((await pool.chat(chatOf(FITTING))).status, 200);
    });

    it('stays refused if another server has refused it, and its probe fails', async (t) => {
      const { pool } = await start(t, { fallback: true }, failsOwnApi(403));
      const override = (response: ServerResponse) => response.writeHead(400).end('{"error":{"message":"too long"}}');
      await pool.server('main', {}, { override });
      assert.match(await errorOf(pool.chat()), /^400 .*too long/);
    });

    it('is not sent unchecked if Ollama is too busy for the probe', async (t) => {
      const { pool, ollama } = await start(t, {}, failsOwnApi(503));
      assert.equal((await pool.chat(chatOf(TOO_LONG))).status, 503);
      assert.ok(ollama.requests.every(({ url }) => url.startsWith('/api/')));
    });
  });
