import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { BodyMemory } from '../../../src/gateways/models/gateway/body-memory.ts';
import { HttpGateway } from '../../../src/http.ts';
import { defineService } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const [KIB, MIB] = [2 ** 10, 2 ** 20];
const CHUNK = Buffer.alloc(16 * KIB);

for (const hasLength of [true, false])
  describe(`the LLM gateway's full memory, with bodies ${hasLength ? 'of known' : 'of unknown'} length`, () => {
    /** Each budget has 8 MiB, which the key `batch` fills. */
    async function filled(batchBytes = 256 * KIB) {
      const network = new TestNetwork();
      const memory = new BodyMemory(network.host('gateway'), { maxBodyBytes: 32 * MIB, maxBufferedBytes: 16 * MIB });
      const [running, read] = [[], { bytes: 0 }];
      async function* chunks(bytes) {
        for (let sent = 0; sent < bytes; sent += CHUNK.length, read.bytes += CHUNK.length) yield CHUNK;
      }
      function send(key, bytes, count = 1) {
        for (let index = 0; index < count; index++) {
          const { signal } = new AbortController();
          const body = { chunks: chunks(bytes), length: hasLength ? bytes : undefined };
          void memory.read(body, signal, key).then(() => running.push({ key, signal }));
        }
        return network.advance(10);
      }
      const countOf = (wanted) => running.filter(({ key }) => key === wanted).length;
      function finish(isEnded) {
        for (const { key, signal } of running) if (isEnded(key)) memory.release(signal);
        return network.advance(10);
      }
      await send('batch', batchBytes, (24 * MIB) / batchBytes);
      return { network, send, countOf, finish, running, read };
    }

    it('gives the key that has filled it nothing more, and logs the setting to raise once', async () => {
      const { network, countOf } = await filled();
      assert.equal(countOf('batch'), 32);
      assert.match(network.logs.join('\n'), /^.*requests are waiting.*raise server.tuning.maxBufferedBytes.*$/);
    });

    for (const bytes of [16 * KIB, 256 * KIB, 3 * MIB])
      it(`admits another key's body of ${bytes} bytes behind a backlog of such bodies`, async () => {
        const { send, countOf } = await filled(bytes);
        await send('other', bytes);
        assert.equal(countOf('other'), 1);
      });

    it('admits a small body of the key that has filled it with large ones', async () => {
      const { send, countOf } = await filled();
      await send('batch', 16 * KIB);
      assert.equal(countOf('batch'), 33);
    });

    it("works through a second key's backlog while the first key's stands still", async () => {
      const { send, countOf, finish } = await filled();
      await send('second', 256 * KIB, 40);
      for (let round = 0; round < 40; round++) await finish((key) => key === 'second');
      assert.deepEqual([countOf('batch'), countOf('second')], [32, 40]);
    });

    it('stays bounded with a thousand keys, admits a short chat, and serves every request in the end', async () => {
      const { send, countOf, finish, running, read } = await filled();
      const before = read.bytes;
      for (let key = 0; key < 1_000; key++) await send(`${key}`, 256 * KIB);
      assert.ok(running.length <= 41, `${running.length} bodies are held`);
      // The first 64 KiB of a body are always read.
      assert.ok(read.bytes - before <= 1_000 * 64 * KIB + 5 * MIB, `${read.bytes - before} bytes were read`);
      await send('chat', 16 * KIB);
      assert.equal(countOf('chat'), 1);
      for (let round = 0; round < 60; round++) await finish(() => true);
      assert.equal(running.length, 96 + 1_000 + 1);
    });
  });

describe('an HttpGateway whose memory one route has filled', () => {
  it('serves its other routes, and logs the option to raise', async () => {
    const network = new TestNetwork();
    const input = z.object({ text: z.string() });
    const { methods } = defineService('Notes', { scan: { input }, save: { input }, count: { safe: true } });
    const channel = {
      unary: async ({ name }) => (name === 'Notes.scan' ? new Promise(() => {}) : undefined),
      stream() {},
    };
    const gateway = new HttpGateway(channel, { runtime: network.host('gateway'), maxBufferedBytes: 64 * MIB });
    for (const [name, method] of Object.entries(methods)) gateway.route(`/${name}`, method);
    const headers = { 'content-type': 'application/json' };
    const post = (path, bytes) =>
      gateway.fetch(
        new Request(`http://gateway${path}`, {
          method: 'POST',
          headers,
          body: JSON.stringify({ text: 'x'.repeat(bytes) }),
        }),
      );
    for (let count = 0; count < 20; count++) void post('/scan', 2 * MIB);
    await network.advance(1_000);
    const others = [post('/save', 10), post('/save', 2 * MIB), gateway.fetch(new Request('http://gateway/count'))];
    assert.deepEqual(
      (await network.run(Promise.all(others), 1_000)).map(({ status }) => status),
      [204, 204, 204],
    );
    assert.match(network.logs.join(), /requests are waiting.*raise maxBufferedBytes/);
  });
});
