// Needs its own process, because it replaces the global `gc`.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ModelPool, SERVER_KINDS, until } from '../../integration/models/pool.ts';

describe('a process that has exposed gc', () => {
  for (const kind of SERVER_KINDS)
    it(`runs minor collections after large responses of ${kind} servers, and none after small ones`, async (t) => {
      const collections = [];
      const ownGc = globalThis.gc;
      globalThis.gc = (options) => void collections.push(options);
      t.after(() => {
        globalThis.gc = ownGc;
      });
      const pool = new ModelPool(t, kind);
      await pool.gateway();
      const server = await pool.server('a');
      async function embed(numbers: number): Promise<void> {
        const text = JSON.stringify({ data: [{ embedding: Array(numbers).fill(0.25) }] });
        server.override = (response) => response.writeHead(200, { 'content-type': 'application/json' }).end(text);
        const response = await pool.post('/v1/embeddings', { model: 'smol', input: 'a' });
        assert.ok((await response.text()) === text);
      }

      for (let left = 20; left > 0; left--) await embed(1_000);
      assert.deepEqual(collections, []);
      // The limit is an eighth of the heap, which the other tests of this process may have grown.
      for (let bytes = 0; bytes <= process.memoryUsage().heapUsed / 4; bytes += 2_000_000) await embed(400_000);
      await until(() => collections.length > 0);
      assert.deepEqual(collections[0], { type: 'minor' });
    });
});
