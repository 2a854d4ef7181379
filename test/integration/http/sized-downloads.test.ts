import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { z } from 'zod';
import { httpClient } from '../../../src/browser.ts';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, stream } from '../../../src/index.ts';

const files = defineService('Files', {
  read: { input: z.object({ sizes: z.array(z.int()) }), output: stream(z.instanceof(Uint8Array)), safe: true },
});

/** Starts a gateway whose download claims `sizeBytes`, while its handler sends chunks of the requested sizes. */
async function start(t: TestContext, sizeBytes: number) {
  const logs: string[] = [];
  const logger = { debug() {}, info() {}, error() {}, warn: (_, { error }) => logs.push(error) };
  const service = files.implement({
    async *read({ sizes }) {
      for (const size of sizes) yield new Uint8Array(size);
    },
  });
  const gateway = new HttpGateway(service, { logger }).route('/read', files.methods.read, { download: { sizeBytes } });
  t.after(() => gateway.close({ graceMs: 0 }));
  const url = `http://${await gateway.listen('127.0.0.1:0')}`;
  const headers = { 'content-type': 'application/json' };
  const read = (sizes: number[]) => fetch(`${url}/read`, { method: 'POST', headers, body: JSON.stringify({ sizes }) });
  return { url, read, logs };
}

describe('a download with sizeBytes', () => {
  for (const sizes of [[], [10], [4, 0, 6, 0], [300_000, 300_000]])
    it(`has that Content-Length, for chunks of [${sizes}] bytes`, async (t) => {
      const total = sizes.reduce((sum, size) => sum + size, 0);
      const { read, logs } = await start(t, total);
      const response = await read(sizes);
      const { byteLength } = await response.arrayBuffer();
      assert.deepEqual([response.headers.get('content-length'), byteLength, logs], [`${total}`, total, []]);
    });

  for (const sizes of [[], [4, 5], [4, 7], [4, 6, 1], [10, 0, 1]])
    it(`never looks complete if its method sends chunks of [${sizes}] bytes instead of 10`, async (t) => {
      const { read, logs } = await start(t, 10);
      const readWhole = async () => {
        const response = await read(sizes);
        await response.arrayBuffer();
        return response.ok;
      };
      assert.equal(await readWhole().catch(() => false), false);
      assert.match(logs.join(), /has sizeBytes 10, but the method has sent (more|only \d)/);
    });

  it('reaches httpClient whole, and has its length in the response to HEAD', async (t) => {
    const { url } = await start(t, 10);
    const lengths = [];
    for await (const chunk of httpClient(url).stream('read', { sizes: [4, 6] })) lengths.push(chunk.length);
    assert.deepEqual(lengths, [4, 6]);
    const { headers } = await fetch(`${url}/read?sizes=4&sizes=6`, { method: 'HEAD' });
    assert.equal(headers.get('content-length'), '10');
  });

  it('is refused for a size that is no count of bytes', async (t) => {
    await assert.rejects(start(t, -1), { code: 'INVALID_ARGUMENT', message: /download\.sizeBytes/ });
  });
});
