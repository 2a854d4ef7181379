import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { Client, defineService, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { garbageCollector } from '../../support/collect-garbage.ts';

const rows = defineService('Rows', { save: { input: z.object({ id: z.int(), text: z.string() }), output: z.int() } });

describe('the calls in flight of a connected client', () => {
  it('hold under 30 MB for 10,000 requests of 1.1 KB', async () => {
    const network = new TestNetwork();
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
    await network.run(server.register(rows.implement({ save: ({ id }) => id })).listen('server:1'));
    const client = rows.client(new Client('server:1', { runtime: network.host('client') }));
    const text = 'x'.repeat(1_100);
    await network.run(client.save({ id: 0, text }));
    const before = bufferBytes();
    const ids = Array.from({ length: 10_000 }, (_, id) => id);
    const calls = ids.map((id) => client.save({ id, text }));
    const heldBytes = bufferBytes() - before;
    assert.deepEqual(await network.run(Promise.all(calls)), ids);
    assert.ok(heldBytes < 30e6, `${heldBytes} bytes`);
  });
});

/** V8 frees the memory of buffers in the background, and finishes that before the next collection. */
function bufferBytes() {
  garbageCollector()();
  garbageCollector()();
  return process.memoryUsage().arrayBuffers;
}
