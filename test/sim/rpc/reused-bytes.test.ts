import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { createPool, joinCluster } from '../../../src/cluster.ts';
import { Client, intercept } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { seed } from '../../support/seed.ts';
import { Parts, partsService, reuseAtRandom } from '../../support/threaded/reused-bytes.ts';

async function play(runSeed: number, steps: number, wrap = (channel) => channel) {
  const network = new TestNetwork({ seed: runSeed });
  const sleep = (ms) => new Promise((resolve) => network.clock.schedule(ms, resolve));
  const waiting = (next) => (call) => sleep(1).then(() => next(call));
  const retrying = (next) => (call) =>
    next(call).catch((error) => (call.method.upload ? Promise.reject(error) : waiting(next)(call)));
  const seeds = ['w0:1'];
  for (const [nodeId, interceptors] of [
    ['w0', []],
    ['w1', [waiting]],
  ]) {
    const services = [{ ...partsService(sleep), capacity: 12 }];
    const options = {
      nodeId,
      listen: `${nodeId}:1`,
      seeds,
      tags: { role: 'worker' },
      services,
      server: { interceptors },
    };
    await network.run(joinCluster({ ...options, runtime: network.host(nodeId) }));
  }
  const runtime = network.host('caller');
  const hedging = createPool({ seeds, runtime, hedging: true });
  const channels = [
    hedging.workers.channel(),
    hedging.workers.channel(),
    createPool({ seeds, runtime, connection: { interceptors: [(next) => next] } }).workers.channel(),
    new Client('w0:1', { runtime }),
    intercept(new Client('w1:1', { runtime }), [retrying, (next) => next]),
  ];
  const clients = channels.map((channel) => Parts.client(wrap(channel, sleep)));
  const result = await network.run(reuseAtRandom(clients, { random: runtime.random, steps, sleep }), 600_000);
  return { ...result, attempts: hedging.workers.stats().attempts };
}

describe('callers and handlers that reuse requests and buffers at random', () => {
  for (const runSeed of [seed, seed + 1])
    it(`find no wrong byte through queues, retries, hedging and batches: seed ${runSeed}`, async () => {
      const { answered, faults, attempts } = await play(runSeed, 100);
      assert.deepEqual(faults, []);
      assert.ok(answered > 400, `${answered} responses`);
      assert.ok(attempts.retry > 0 && attempts.hedge > 0, JSON.stringify(attempts));
    });

  it('find a channel that reads its requests late', async () => {
    const { faults } = await play(seed, 10, (channel, sleep) => ({
      unary: (...call) => sleep(1).then(() => channel.unary(...call)),
      stream: (...call) => channel.stream(...call),
    }));
    assert.match(faults.join(), /A handler has found a wrong byte/u);
  });

  it('find a channel that reuses the memory of its responses', async () => {
    let previous: Uint8Array | undefined;
    const overwritePrevious = (response) => {
      if (previous?.length) previous[0] ^= 1;
      previous = response.data;
      return response;
    };
    const { faults } = await play(seed, 10, (channel) => ({
      unary: (...call) => channel.unary(...call).then(overwritePrevious),
      stream: (...call) => channel.stream(...call),
    }));
    assert.match(faults.join(), /was overwritten/u);
  });
});
