import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { ClusterNode } from '../../../../src/node/join-cluster.ts';
import { seededRandom } from '../../../../src/testing/fake-clock.ts';
import { Pool, run, times } from '../../../support/pool-setup.ts';

const WORKERS = ['w0', 'w1', 'w2', 'w3'];

describe('calls with an affinity', () => {
  for (const [
    name,
    { gateways = 1, shared = 0, capacity = 0, zone = '', thinkMs = 400, users = 24, turns = 12, tenants = 1 },
  ] of Object.entries({
    'behind a shared system prompt': { shared: 4_200 },
    'behind a very long one': { shared: 60_000, turns: 8 },
    'through several gateways': { gateways: 3, shared: 200 },
    'while they wait for slots': { capacity: 2, shared: 200, thinkMs: 0, users: 16, turns: 30 },
    'while they wait as different tenants': { capacity: 2, thinkMs: 0, turns: 20, tenants: 24 },
    'with a preferred zone that is busy': { zone: 'eu', shared: 200 },
  } as Record<string, Scenario>))
    it(`meet their cache ${name}`, async () => {
      const pool = new Pool();
      const random = seededRandom(3);
      const text = (length: number) =>
        Array.from({ length }, () => String.fromCharCode(97 + 26 * random.next())).join('');
      const callers: ClusterNode[] = [];
      for (let i = 0; i < gateways; i++) callers.push(await pool.node(`g${i}`, zone ? { workers: { zone } } : {}));
      for (const nodeId of WORKERS)
        await pool.worker(nodeId, { capacity, tags: { zone: nodeId < 'w2' ? 'eu' : 'us' } });
      await pool.network.advance(1_000);
      const system = text(shared);
      let hits = 0;
      const talk = async (user: number) => {
        for (let turn = 0, prompt = system, last = ''; turn <= turns; turn++) {
          await pool.sleep(thinkMs * random.next());
          prompt += text(300);
          const gateway = callers[Math.floor(gateways * random.next())] as ClusterNode;
          const worker = await run(gateway, 200 + 200 * random.next(), {
            tenant: `${user % tenants}`,
            affinity: { prefixOf: `${prompt}\nAssistant:` },
          });
          if (worker === last) hits++;
          last = worker;
        }
      };
      await pool.network.run(times(users, talk));
      const fullest = 4 * Math.max(...WORKERS.map((nodeId) => pool.share(nodeId)));
      assert.ok(hits >= 0.8 * users * turns, `${hits} of ${users * turns}`);
      // Only concurrent calls are balanced, so a worker can keep 9 of 24 users. A preferred zone takes
      // twice as much as the other.
      assert.ok(fullest <= (zone ? 1.25 * (4 / 3) : 1.5), `${fullest}`);
    });

  it('stay in the preferred zone while it has little to do', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0', { workers: { zone: 'eu' } });
    for (const nodeId of WORKERS) await pool.worker(nodeId, { tags: { zone: nodeId < 'w2' ? 'eu' : 'us' } });
    await pool.play(1, 1_000, () => run(gateway, 10, { affinity: `user-${pool.runs.length}` }));
    assert.equal(pool.share('w0', 'w1'), 1);
  });

  it('do not all go to one worker when a few users have one key', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    for (const nodeId of WORKERS) await pool.worker(nodeId);
    await pool.play(4, 8_000, () => run(gateway, 150, { affinity: 'popular' }));
    for (const nodeId of WORKERS) assert.ok(pool.share(nodeId) <= 1.3 / 4, `${pool.share(nodeId)}`);
  });

  it('do not wait without end for a worker that stays full', async () => {
    const pool = new Pool();
    const gateway = await pool.node('g0');
    for (const nodeId of ['a', 'b']) await pool.worker(nodeId, { capacity: 1 });
    await pool.network.advance(1_000);
    const long = run(gateway, 20_000, { affinity: 'key' });
    const others = times(50, () => run(gateway, 100).then(() => undefined));
    const second = run(gateway, 100, { affinity: 'key' });
    const later = times(50, () => run(gateway, 100));
    await pool.network.run(second, 6_500);
    await pool.network.run(Promise.all([long, others, later]));
  });
});

type Scenario = Partial<
  Record<'gateways' | 'shared' | 'capacity' | 'thinkMs' | 'users' | 'turns' | 'tenants', number> & { zone: string }
>;
