import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { Deferred } from '../../../src/base/util/wait.ts';
import { ModelPool, SERVER_KINDS } from '../../integration/models/pool.ts';

const event = (name: string, data = {}) => `event: ${name}\ndata: ${JSON.stringify({ type: name, ...data })}\n\n`;
const flatError = (code: number) =>
  event('error', { code, message: 'no room', type: code === 500 ? 'server_error' : 'exceed_context_size_error' });
const CONTENT = event('message_start') + event('content_block_delta');
const EVENTS = { 'content-type': 'text/event-stream' };

for (const kind of SERVER_KINDS)
  describe(`a newer llama.cpp, ${kind}`, () => {
    async function start(t: TestContext) {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      return { pool, server: await pool.server('first', { capacity: 1 }) };
    }

    it('loses a Messages stream at its flat error event, which invites a retry after content', async (t) => {
      const { pool, server } = await start(t);
      const whole = CONTENT + event('message_stop');
      await pool.server(
        'second',
        { fallback: true },
        { override: (response) => response.writeHead(200, EVENTS).end(whole) },
      );
      const ask = async (sent: string) => {
        server.override = (response) => response.writeHead(200, EVENTS).end(sent);
        return (await pool.post('/v1/messages', { stream: true, messages: [{ role: 'user', content: sent }] })).text();
      };
      const error = { type: 'server_error', code: 500, message: 'no room. Try again later' };
      assert.equal(await ask(flatError(400)), whole);
      assert.equal(await ask(CONTENT + flatError(500)), CONTENT + event('error', { error }));
      assert.equal(await ask(flatError(500)), whole);
      assert.equal(server.requests.length, 3);
    });

    it('gets Sec-Fetch-Site only if the gateway has not allowed the page', async (t) => {
      const { pool, server } = await start(t);
      for (const page of [{ origin: 'http://localhost:3000' }, {}])
        await (await pool.chat({}, { headers: { ...page, 'sec-fetch-site': 'cross-site' } })).text();
      assert.deepEqual(
        server.requests.map(({ headers }) => headers['sec-fetch-site']),
        [undefined, 'cross-site'],
      );
    });

    it('counts input tokens while it is full', async (t) => {
      const { pool, server } = await start(t);
      const released = new Deferred<void>();
      server.onEvent = (index) => index === 3 && released.promise;
      const stream = await pool.chat({ stream: true });
      for (const path of ['/v1/responses/input_tokens', '/v1/chat/completions/input_tokens']) {
        assert.equal((await pool.post(path, { model: 'smol' })).status, 200);
        assert.equal(server.requests.at(-1)?.url, path);
      }
      released.resolve();
      await stream.text();
    });
  });
