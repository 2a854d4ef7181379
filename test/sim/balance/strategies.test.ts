import assert from 'node:assert/strict';
import { test } from 'node:test';
import { percentile } from '../seeds.ts';
import { recordLoads, sharedQueue, WORKERS } from './loads.ts';
import { playLoad } from './play.ts';

test('callers with calls of very different length do nearly as well as with one shared queue', async () => {
  const load = recordLoads(3, 1_000)['heavy-tailed'];
  const { latenciesMs } = await playLoad(load, 'leastConnections', 3);
  const [found, optimum] = [percentile(latenciesMs, 0.99), percentile(sharedQueue(load), 0.99)];
  assert.ok(found <= 1.3 * optimum, `${found} ms, and ${optimum} ms with one queue`);
});

test('calls with a shared prefix find it in the cache of their worker, and no worker has many more calls than the others', async () => {
  const load = recordLoads(1, 3_000)['shared prefixes'];
  const { hits, served } = await playLoad(load, 'affinity', 1);
  // Each of the 100 prefixes is a new conversation at both callers, and then misses once more at the worker of its key.
  assert.ok(hits >= 0.95 * (3_000 - 3 * 100), `${hits} hits`);
  assert.ok(Math.max(...served) <= (1.25 * 3_000) / WORKERS, `${served}`);
});
