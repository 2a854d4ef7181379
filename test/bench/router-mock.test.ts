import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, it } from 'node:test';
import { endStream, startStream, toEvent, writeEvent } from '../../bench/routers/mock-api.ts';
import { MockEngine } from '../../bench/routers/mock-engine.ts';
import { ageOfToken } from '../../bench/routers/text.ts';

describe('a mock server that is late', () => {
  const TOKEN_EVENTS = [toEvent({ content: 'é' }), toEvent({ content: 'b' })];
  const ALL_EVENTS = [...TOKEN_EVENTS, toEvent({}, 'stop'), 'data: [DONE]\n\n'];

  /** Returns the raw body of a response whose events were all written at once. */
  async function readBody(t, httpVersion) {
    const server = createServer((_, response) => {
      startStream(response);
      for (const event of TOKEN_EVENTS) writeEvent(response, event);
      endStream(response);
    });
    t.after(() => server.close());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const socket = connect(server.address().port, '127.0.0.1');
    socket.write(`GET / HTTP/${httpVersion}\r\nhost: mock\r\nconnection: close\r\n\r\n`);
    const response = await text(socket);
    return response.slice(response.indexOf('\r\n\r\n') + 4);
  }

  it('sends each event in a chunk of its own', async (t) => {
    const chunks = [...ALL_EVENTS, ''].map((event) => `${Buffer.byteLength(event).toString(16)}\r\n${event}\r\n`);
    assert.equal(await readBody(t, '1.1'), chunks.join(''));
  });

  it('sends no chunks to a router that speaks HTTP/1.0', async (t) => {
    assert.equal(await readBody(t, '1.0'), ALL_EVENTS.join(''));
  });

  it('stamps each token with the time at which it was due', (t) => {
    const START_MS = 1_800_000_000_000;
    let elapsedMs = 0;
    t.mock.method(performance, 'now', () => elapsedMs);
    t.mock.method(Date, 'now', () => START_MS + elapsedMs);
    const timers = t.mock.method(globalThis, 'setTimeout', () => undefined);
    const agesMs = [];
    const engine = new MockEngine({ slots: 1, stepMs: 20, tokensPerEvent: 1, hasTimeTokens: true });
    engine.submit({ messages: [], max_tokens: 4 }, (token) => agesMs.push(ageOfToken(token, Date.now())));
    elapsedMs = 100;
    timers.mock.calls[0].arguments[0]();
    t.mock.restoreAll();
    assert.deepEqual(agesMs, [80, 60, 40, 20]);
  });
});
