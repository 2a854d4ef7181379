import assert from 'node:assert/strict';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { errorOf, ModelPool, SERVER_KINDS, until } from '../../integration/models/pool.ts';

for (const kind of SERVER_KINDS)
  describe(`a gateway with unusual ${kind} servers and clients`, { concurrency: 4 }, () => {
    it('takes an error in a response with 200 for a failure', { timeout: 30_000 }, async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ workers: { ejectWorkers: false } });
      const server = await pool.server('a');
      server.override = (response) => response.end('{"error":{"message":"no engine","type":"own","code":500}}');
      for (const stream of [false, true]) assert.equal(await errorOf(pool.chat({ stream })), '500 own 500: no engine');
    });

    it('passes many streams at once whole, also to a client of HTTP/1.0', { timeout: 30_000 }, async (t) => {
      const pool = new ModelPool(t, kind);
      const { url } = await pool.gateway();
      const server = await pool.server('a', { capacity: 20 });
      const event = (content: string) => `data: ${JSON.stringify({ choices: [{ delta: { content } }] })}\n\n`;
      const events = [...[...'añb😀cdef'].map(event), 'data: [DONE]\n\n'];
      server.override = async (response) => {
        response.writeHead(200, { 'content-type': 'text/event-stream' }).write(events[0]);
        await until(() => server.requests.length === 12);
        for (const event of events.slice(1)) await sleep(1, response.write(event));
        response.end();
      };
      const body = JSON.stringify({ model: 'smol', stream: true, messages: [] });
      const old = connect(Number(new URL(url).port), '127.0.0.1');
      old.write(`POST /v1/chat/completions HTTP/1.0\r\ncontent-length: ${body.length}\r\n\r\n${body}`);
      const streams = Array.from({ length: 11 }, async () => (await pool.chat({ stream: true })).text());
      const bodies = await Promise.all([...streams, text(old).then((response) => response.split('\r\n\r\n')[1])]);
      assert.deepEqual(bodies, Array(12).fill(events.join('')));
    });

    it('forbids a harmful repeat, although the server allows it', { timeout: 30_000 }, async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      (await pool.server('a')).override = (response) => response.writeHead(500, { 'x-should-retry': 'true' }).end();
      assert.equal((await pool.chat()).headers.get('x-should-retry'), 'false');
    });

    it('lets a small body without a length pass large ones', { timeout: 30_000 }, async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ server: { ...pool.options.server, tuning: { maxBufferedBytes: 67_108_864 } } });
      const server = await pool.server('a', { capacity: 10 });
      server.override = (response, json) => json.image ?? response.end('{}');
      const chunked = (request: object, signal?: AbortSignal) =>
        pool.chat({}, {
          body: new Blob([JSON.stringify({ model: 'smol', ...request })]).stream(),
          duplex: 'half',
          signal,
        } as RequestInit);
      for (let i = 0; i < 4; i++) chunked({ image: 'x'.repeat(17_000_000) }).catch(() => undefined);
      await until(() => server.requests.length === 2);
      assert.equal((await chunked({ text: 'x'.repeat(300_000) }, AbortSignal.timeout(10_000))).status, 200);
      assert.equal(server.requests.length, 3);
    });
  });
