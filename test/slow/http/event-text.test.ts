import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, get } from 'node:http';
import { text } from 'node:stream/consumers';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../src/index.ts';

const notes = defineService('Notes', {
  all: { input: z.object({ note: z.string() }), output: stream(z.string()), safe: true },
});

function gatewayOf(t, all) {
  const gateway = new HttpGateway(notes.implement({ all })).route('/', notes.methods.all);
  t.after(() => gateway.close({ graceMs: 0 }));
  return gateway;
}

describe('events with text outside ASCII', () => {
  it('all reach a client that has fallen behind', { timeout: 120_000 }, async (t) => {
    const ROWS = 12_000;
    let yielded = 0;
    const gateway = gatewayOf(t, async function* ({ note }) {
      for (let row = 0; row < ROWS; row++, yielded++) yield note.repeat(25);
    });
    const server = createServer(gateway.listener).listen(0, '127.0.0.1');
    await once(server, 'listening');
    t.after(() => server.close().closeAllConnections());
    // Whether a stream could stop depends on the sizes of its last writes, so there are several.
    const texts = [
      'Grüße aus Köln, Jürgen. ',
      'Größte Grüße für Jörg! ',
      'Übergrößenträger fällig. ',
      '来自科隆的问候，于尔根😀',
    ];
    const readAll = async (note) => {
      const url = `http://127.0.0.1:${server.address().port}/?note=${encodeURIComponent(note)}`;
      const [response] = await once(get(url, { agent: false }), 'response');
      for (let seen = -1; seen !== yielded; await sleep(300)) seen = yielded;
      return (await text(response)).split(`data: "${note.repeat(25)}"\n`).length - 1;
    };
    assert.deepEqual(await Promise.all(texts.map(readAll)), Array(texts.length).fill(ROWS));
  });

  it('escape the characters at which Python splits lines, in items and in errors', async (t) => {
    const note = 'a\u2028b\u2029c\\\u0085ü';
    const gateway = gatewayOf(t, async function* () {
      yield note;
      throw new RpcError('NOT_FOUND', note);
    });
    const body = await (await gateway.fetch(new Request('http://gateway/?note=a'))).text();
    assert.doesNotMatch(body, /[\u0085\u2028\u2029]/);
    const [item, error] = [...body.matchAll(/^data: (.*)$/gm)].map(([, json]) => JSON.parse(json));
    assert.deepEqual([item, error.message], [note, note]);
  });
});
