import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { Pool, run, times } from '../../../support/pool-setup.ts';

for (const [name, { limit, server }] of Object.entries({
  capacity: { limit: { capacity: 1 }, server: {} },
  maxServerCalls: { limit: {}, server: { maxServerCalls: 1 } },
}))
  describe(`a slot of ${name}`, () => {
    it('lasts as long as the handler of a cancelled call', async () => {
      const pool = new Pool();
      const gateway = await pool.node('g0');
      await pool.worker('w0', { ...limit, server });
      await pool.network.advance(2_000);
      for (let i = 0; i < 6; i++) {
        const caller = new AbortController();
        pool.network.clock.schedule(200, () => caller.abort());
        await assert.rejects(pool.network.run(run(gateway, 3_000, { signal: caller.signal })), { code: 'CANCELLED' });
      }
      assert.equal(pool.runs.length, 1);
      assert.equal(await pool.network.run(run(gateway, 1), 2_500), 'w0');
    });

    it("lasts through a generator's finally", async () => {
      const pool = new Pool();
      const runningAtStart: number[] = [];
      let running = 0;
      async function* handle() {
        runningAtStart.push(++running);
        try {
          for (;;) yield Buffer.alloc(100_000);
        } finally {
          await pool.sleep(1_000);
          running--;
        }
      }
      const gateway = await pool.node('g0');
      await pool.worker('w0', {
        server,
        services: [{ name: 'W', methods: [{ kind: 'serverStreaming', method: READ, handle }], ...limit }],
      });
      await pool.network.run(
        times(6, async () => {
          for await (const _ of gateway.workers.channel().stream(READ, Buffer.alloc(0))) break;
        }),
      );
      assert.deepEqual(runningAtStart, [1, 1, 1, 1, 1, 1]);
    });
  });

const READ = rawMethod('W.read', 'serverStreaming');
