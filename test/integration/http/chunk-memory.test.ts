// Needs its own process: it collects garbage.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { systemClock } from '../../../src/base/system/system-clock.ts';
import { sendResponse } from '../../../src/gateways/http/send-response.ts';
import { StreamScheduler } from '../../../src/gateways/http/stream-scheduler.ts';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, stream } from '../../../src/index.ts';
import { isCollected } from '../../support/collect-garbage.ts';

const Bytes = stream(z.instanceof(Uint8Array));
const files = defineService('Files', {
  save: { input: Bytes, output: z.number() },
  read: { input: z.object({ size: z.number() }), output: Bytes, safe: true },
});
const FILE = Buffer.from(Uint32Array.from({ length: 750_000 }, (_, index) => index).buffer);

describe("the chunks of a file at a gateway's own service", () => {
  async function start(t) {
    const saved = [];
    const service = files.implement({
      async save(file) {
        for await (const chunk of file) saved.push(chunk);
        return saved.length;
      },
      async *read({ size }) {
        const reused = Buffer.alloc(size);
        for (let offset = 0; offset < FILE.length; offset += size)
          yield reused.subarray(0, FILE.copy(reused, 0, offset));
      },
    });
    const gateway = new HttpGateway(service)
      .route('/save', files.methods.save)
      .route('/read', files.methods.read, { download: {} });
    t.after(() => gateway.close());
    return { url: `http://${await gateway.listen('127.0.0.1:0')}`, saved };
  }

  it('own their memory, which later chunks do not overwrite', async (t) => {
    const { url, saved } = await start(t);
    assert.equal(await (await fetch(`${url}/save`, { method: 'PUT', body: FILE })).json(), saved.length);
    assert.ok(Buffer.concat(saved).equals(FILE));
    assert.ok(saved.every((chunk) => chunk.buffer.byteLength === chunk.length));
  });

  for (const size of [9_000, 20_000, 65_536, 1_000_000])
    it(`are sent as they were, although the handler reuses its buffer of ${size} bytes`, async (t) => {
      const { url } = await start(t);
      const download = async () => Buffer.from(await (await fetch(`${url}/read?size=${size}`)).arrayBuffer());
      for (const bytes of await Promise.all([download(), download()])) assert.ok(bytes.equals(FILE));
    });
});

describe('an event of a streamed response', () => {
  it('is freed after its write, even if the promise that brought it lives on', async (t) => {
    if (process.versions.node.startsWith('22.0.')) return t.skip('a socket of Node.js 22.0 keeps its last write');
    const read = Promise.resolve({ done: false, value: Buffer.alloc(20_000, 'x') });
    const event = await read.then(({ value }) => new WeakRef(value));
    const reads = [read, Promise.resolve({ done: true })].values();
    const body = { next: () => reads.next().value, return: async () => ({ done: true }) };
    const reader = {
      disconnected: new AbortController().signal,
      unread: { hold() {} },
      scheduler: new StreamScheduler(systemClock),
      clock: systemClock,
    };
    const server = createServer((_, response) => sendResponse(response, { status: 200, headers: {}, body }, reader));
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.after(() => server.close().closeAllConnections());
    assert.equal(await (await fetch(`http://127.0.0.1:${server.address().port}`)).text(), 'x'.repeat(20_000));
    assert.ok(await isCollected(event));
    assert.equal((await read).done, false);
  });
});
