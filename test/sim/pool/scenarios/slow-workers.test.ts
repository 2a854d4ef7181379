import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { AttemptMonitor } from '../../../../src/pool/attempts/attempt-monitor.ts';
import { ClusterClient, type ClusterClientOptions } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { seededRandom } from '../../../../src/testing/fake-clock.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('a worker whose handshake takes longer than connectTimeoutMs', () => {
  it('is reached in the background', async () => {
    const network = new TestCluster();
    const { cluster } = await network.node('g', { profile: 'wan' });
    const { server } = await network.node('a', { profile: 'wan', seeds: ['g:1000'], tags: { role: 'worker' } });
    server.registerRaw('W.who', () => Buffer.from('a'));
    network.setConditions({ latencyMs: 100 });
    const client = new ClusterClient(new WorkerRegistry(cluster), { connection: { connectTimeoutMs: 150 } });
    assert.equal(String(await network.run(client.callWorker('W.who', Buffer.alloc(0)))), 'a');
  });
});

describe('a call that stays silent although others were quick', () => {
  it('is soon looked after only every few seconds', async (t) => {
    const network = new TestCluster();
    const { cluster } = await network.node('g');
    await network.worker('a', ['g:1000']);
    const client = new ClusterClient(new WorkerRegistry(cluster));
    for (let i = 0; i < 30; i++) await network.run(client.callWorker('W.slow', Buffer.from('1')));
    const { mock } = t.mock.method(AttemptMonitor.prototype, 'onDeadline');
    await network.run(client.callWorker('W.slow', Buffer.from('25000')));
    assert.ok(mock.callCount() < 40, `${mock.callCount()} times`);
  });
});

describe('one of 8 workers', () => {
  it('that is 10 times slower than the others gets under a quarter of its share of the calls', async () => {
    const { leastShare, errors } = await measure({ sickMs: (ms) => 10 * ms });
    assert.ok(leastShare < 1 / 32 && errors === 0, `a share of ${leastShare}, and ${errors} errors`);
  });

  it('that stalls now and then delays few calls with hedging, which makes at most 5 % more calls', async () => {
    const stalls = (ms: number, random: () => number): number => (random() < 0.1 ? 2_000 : ms);
    const plain = await measure({ idempotent: true, sickMs: stalls });
    const hedged = await measure({ idempotent: true, sickMs: stalls, options: { hedging: true } });
    assert.ok(hedged.p999 <= plain.p999 / 3, `${hedged.p999} ms instead of ${plain.p999}`);
    assert.ok(hedged.additional > 0 && hedged.additional <= 0.05, `${hedged.additional}`);
  });
});

describe('workers whose calls take 50 ms or 3 s', () => {
  for (const [title, load] of [
    ['one at a time', { callers: 4, together: 1, longShare: 0.2 }],
    ['many at once', { callers: 1, together: 400, longShare: 0.15 }],
  ] as const) {
    it(`are not ejected, with ${title}`, async () => {
      const pool = await unevenPool(load);
      assert.deepEqual(await pool.ejectedDuring(800), []);
    });
  }

  it('are ejected when they hang', async () => {
    const pool = await unevenPool({ callers: 30, together: 1, longShare: 0.2 });
    pool.hang('w0');
    assert.deepEqual(await pool.ejectedDuring(800), ['w0']);
  });
});

describe('hedging', () => {
  it('spreads its calls evenly, and stays within 5 % when calls differ by nature', async () => {
    const { additional, leastShare, errors } = await measure({
      idempotent: true,
      sickMs: (ms) => ms,
      options: { hedging: true },
    });
    assert.ok(additional > 0.02 && additional <= 0.05, `${additional}`);
    assert.ok(leastShare > 0.09, `${leastShare}`);
    assert.equal(errors, 0);
  });

  it('leaves calls alone that may run only once', async () => {
    const { additional } = await measure({ sickMs: (ms) => 10 * ms, options: { hedging: true }, calls: 500 });
    assert.equal(additional, 0);
  });
});

interface UnevenLoad {
  readonly callers: number;
  /** How many calls each caller makes at once. */
  readonly together: number;
  readonly longShare: number;
}

interface UnevenPool {
  hang(nodeId: string): void;
  /** Makes about so many calls, and returns the workers that were ejected at some time. */
  ejectedDuring(calls: number): Promise<string[]>;
}

/** Four workers, and a client that has seen how long their calls take. */
async function unevenPool({ callers, together, longShare }: UnevenLoad): Promise<UnevenPool> {
  const network = new TestCluster();
  const { next } = seededRandom(11);
  const { cluster } = await network.node('director');
  const hanging = new Set<string>();
  for (let i = 0; i < 4; i++) {
    const { server, nodeId } = await network.worker(`w${i}`, ['director:1000']);
    server.registerRaw('W.work', (request) =>
      hanging.has(nodeId)
        ? new Promise(() => undefined)
        : network.after((next() < longShare ? 3_000 : 50) * (0.5 + next()), request),
    );
  }
  await network.advance(1_000);
  const client = new ClusterClient(new WorkerRegistry(cluster));
  const ejectedDuring = async (calls: number): Promise<string[]> => {
    const ejected = new Set<string>();
    let made = 0;
    const call = async (): Promise<void> => {
      made++;
      await client.callWorker('W.work', Buffer.of(), undefined, { idempotent: true });
      for (const nodeId of client.stats().ejectedWorkers) ejected.add(nodeId);
    };
    const caller = async (): Promise<void> => {
      while (made < calls) await Promise.all(Array.from({ length: together }, call));
    };
    await network.run(Promise.all(Array.from({ length: callers }, caller)), 600_000);
    return [...ejected];
  };
  // Until a long call has ended, long calls count as hanging, and can get a healthy worker ejected.
  // That worker stays half-open until its next call succeeds, which the second round ensures.
  for (let round = 0; round < 2; round++) await ejectedDuring(200);
  return { hang: (nodeId) => void hanging.add(nodeId), ejectedDuring };
}

interface Load {
  readonly idempotent?: boolean;
  /** Default 2,000. */
  readonly calls?: number;
  /** How long worker `w0` takes for a call that takes others `ms`. */
  readonly sickMs: (ms: number, random: () => number) => number;
  readonly options?: ClusterClientOptions;
}

interface Measured {
  /** Milliseconds that 99 % and 99.9 % of the calls took at most. */
  readonly p99: number;
  readonly p999: number;
  /** Second attempts for each call. */
  readonly additional: number;
  /** The share of the worker with the fewest calls. */
  readonly leastShare: number;
  readonly errors: number;
}

/** Makes 200 calls a second at random times that take 10 to 90 ms. They begin after a second without trouble. */
async function measure({ idempotent = false, sickMs, options, calls = 2_000 }: Load): Promise<Measured> {
  const network = new TestCluster();
  const { next } = seededRandom(11);
  const { cluster } = await network.node('director');
  const handled = new Map<string, number>();
  let isWarm = false;
  for (let i = 0; i < 8; i++) {
    const { server, nodeId } = await network.worker(`w${i}`, ['director:1000']);
    server.registerRaw('W.work', (request) => {
      const ms = Number(String(request));
      if (isWarm) handled.set(nodeId, (handled.get(nodeId) ?? 0) + 1);
      return network.after(isWarm && i === 0 ? sickMs(ms, next) : ms, request);
    });
  }
  await network.advance(1_000);
  const client = new ClusterClient(new WorkerRegistry(cluster), options);
  const times: number[] = [];
  let errors = 0;
  const load = async (count: number): Promise<void> => {
    const running: Promise<void>[] = [];
    for (let i = 0; i < count; i++) {
      const startedAt = network.clock.now();
      const call = client.callWorker('W.work', Buffer.from(String(10 + 80 * next())), undefined, { idempotent });
      const note = (): void => void times.push(network.clock.now() - startedAt);
      running.push(call.then(note, () => void errors++));
      await network.after(10 * next(), undefined);
    }
    await Promise.all(running);
  };
  await network.run(load(200), 60_000);
  isWarm = true;
  times.length = 0;
  await network.run(load(calls), 60_000);
  times.sort((a, b) => a - b);
  const total = [...handled.values()].reduce((sum, count) => sum + count, 0);
  const at = (share: number): number => Math.round(times[Math.floor(share * times.length)] ?? Number.NaN);
  return {
    p99: at(0.99),
    p999: at(0.999),
    additional: total / calls - 1,
    leastShare: Math.min(...handled.values()) / total,
    errors,
  };
}
