import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { joinCluster } from '../../../src/cluster.ts';
import { Client, createDevelopmentCertificates, Server, threaded } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { startScenario } from '../../support/child-scenario.ts';
import { Parts, reuseAtRandom } from '../../support/threaded/reused-bytes.ts';

const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };

describe('callers and threads that reuse requests and buffers at random', () => {
  const seed = Number(process.env.SEED ?? 1);
  for (const [what, interceptors] of [
    ['without interceptors', []],
    ['behind an interceptor that reads every message', [(next) => (call) => next({ ...call })]],
  ])
    it(`find no wrong byte, ${what}: seed ${seed}`, async (t) => {
      const server = new Server({ ...identity, interceptors });
      server.register(
        threaded(Parts, new URL('../../support/threaded/reused-bytes.js', import.meta.url), { threads: 2 }),
      );
      const address = await server.listen('127.0.0.1:0');
      const clients = ['auto', 'tls'].map((transport) => new Client(address, { ...identity, transport }));
      t.after(() => Promise.all([...clients.map((client) => client.close()), server.close({ graceMs: 0 })]));
      const { random } = new TestNetwork({ seed }).host('caller');
      const callers = clients.map((client) => Parts.client(client));
      const { answered, faults } = await reuseAtRandom(callers, { random, steps: 30, sleep });
      assert.deepEqual(faults, []);
      assert.ok(answered > 20, `${answered} responses`);
    });
});

describe('a member of a cluster that queues large calls in one long loop', () => {
  it('is not declared failed', async (t) => {
    const options = { identity, listen: '127.0.0.1:0' };
    const seed = await joinCluster(options);
    t.after(() => seed.close());
    const states = new Set();
    const timer = setInterval(
      () => states.add(seed.cluster.nodes().find(({ nodeId }) => nodeId === 'caller')?.state),
      50,
    );
    t.after(() => clearInterval(timer));
    const input = { options: { ...options, seeds: [seed.server.address] }, blockMs: 9_000 };
    const caller = startScenario('queueing-process.ts', input);
    t.after(() => caller.process.kill('SIGKILL'));
    await caller.nextMessage(90_000);
    assert.deepEqual([states.has('alive'), states.has('failed')], [true, false]);
  });
});
