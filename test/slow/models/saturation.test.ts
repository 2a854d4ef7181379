import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { describe, it } from 'node:test';
import { setImmediate as nextIteration } from 'node:timers/promises';
import { Connections } from '../../../src/gateways/models/upstream/connections.ts';
import { UpstreamCall } from '../../../src/gateways/models/upstream/upstream-call.ts';
import { createDevelopmentCertificates } from '../../../src/index.ts';
import { ModelPool, SERVER_KINDS, until } from '../../integration/models/pool.ts';
import { readEvents } from '../../support/mock-model-server.ts';

const [STREAMS, TOKEN_COUNT] = [160, 150];
const word = (index) => ` w${index}`;
const ANSWER = Array.from({ length: TOKEN_COUNT }, (_, index) => word(index)).join('');
const event = (delta, reason = null) =>
  `data: ${JSON.stringify({ id: 'chat', created: 1, choices: [{ index: 0, delta, finish_reason: reason }] })}\n\n`;

for (const kind of SERVER_KINDS)
  describe(`a gateway with more tokens than it writes one by one (${kind})`, () => {
    it('delivers every stream complete and in order, also when a server dies', async (t) => {
      const pool = new ModelPool(t, kind);
      await pool.gateway({ resume: true });
      const streams = new Set();
      const servers = [];
      for (const name of 'ab') {
        const override = (response, { messages, continue_final_message: isResumed }) => {
          response.writeHead(200, { 'content-type': 'text/event-stream' }).flushHeaders();
          streams.add({ name, response, next: isResumed ? messages.at(-1).content.split(' ').length - 1 : 0 });
        };
        servers.push(await pool.server(name, { capacity: STREAMS }, { override }));
      }
      let isOver = false;
      const chats = Promise.all(
        Array.from({ length: STREAMS }, async (_, index) => {
          const response = await pool.chat({ stream: true, messages: [{ role: 'user', content: `${index}` }] });
          return readEvents(await response.text());
        }),
      ).finally(() => {
        isOver = true;
      });
      await until(() => streams.size === STREAMS);
      // Each iteration brings two tokens for every stream, which is more than a gateway writes in one.
      for (let step = 0; !isOver; step++) {
        if (step === 40) servers[0].kill();
        for (const stream of streams) {
          stream.response.write(event({ content: word(stream.next++) }));
          if (stream.next < TOKEN_COUNT) stream.response.write(event({ content: word(stream.next++) }));
          if (stream.next === TOKEN_COUNT) stream.response.end(`${event({}, 'stop')}data: [DONE]\n\n`);
          if (stream.next === TOKEN_COUNT || stream.response.destroyed) streams.delete(stream);
        }
        await nextIteration();
      }
      for (const { text, isDone, error } of await chats)
        assert.deepEqual([text, isDone, error], [ANSWER, true, undefined]);
      assert.ok(servers[1].requests.some(({ json }) => json.continue_final_message));
    });
  });

const { ca, node } = await createDevelopmentCertificates();

for (const isSecure of [false, true])
  describe(`the response of a model server whose reader is behind (${isSecure ? 'https' : 'http'})`, () => {
    /** Sends `count` events in iterations of their own, while nobody reads them. */
    async function sendUnread(t, count) {
      const server = isSecure ? https.createServer({ cert: node.cert, key: node.key }) : http.createServer();
      t.after(() => server.close().closeAllConnections());
      await once(server.listen(0, '127.0.0.1'), 'listening');
      const options = { host: '127.0.0.1', port: server.address().port, ca: ca.cert, servername: 'localhost' };
      const scene = { activityCount: 0, sentText: '', hasEnded: false };
      const request = new Connections(isSecure).request(options, false);
      const call = new UpstreamCall(() => request.end(), {
        headersOf: () => [],
        onActivity: () => scene.activityCount++,
        onEnd: () => Object.assign(scene, { hasEnded: true }),
      });
      const [, response] = await once(server, 'request');
      for (let index = 0; index < count; index++) {
        scene.sentText += word(index);
        await new Promise((resolve) => response.write(word(index), resolve));
        if (index === 0) await until(() => scene.activityCount === 2);
        await nextIteration();
      }
      return Object.assign(scene, { call, request, response });
    }

    it('waits in the kernel, and then arrives complete', async (t) => {
      const { call, response, request, sentText } = await sendUnread(t, 200);
      const { bytesRead } = request.socket;
      assert.ok(bytesRead < 400, `${bytesRead} bytes were read`);
      const parts = [];
      response.end();
      for await (const { bytes } of call) parts.push(bytes);
      assert.equal(Buffer.concat(parts).toString(), sentText);
      // Node.js reports each TLS record separately, so only plain HTTP is read in one piece.
      if (!isSecure) assert.ok(parts.length < 20, `${parts.length} parts`);
    });

    it('keeps its last events if the server then breaks off', async (t) => {
      const scene = await sendUnread(t, 2);
      scene.response.socket.end();
      await until(() => scene.hasEnded);
      let text = '';
      await assert.rejects(async () => {
        for await (const { bytes } of scene.call) text += bytes;
      }, /broke off/);
      assert.equal(text, scene.sentText);
    });
  });
