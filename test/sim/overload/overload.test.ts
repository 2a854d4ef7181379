import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../src/index.ts';
import { failures, Mesh, serviceOf } from './mesh.ts';
import { goodput, payBesideMail, SHAPES } from './scenarios.ts';
import {
  batchAfterOutage,
  besideCancellations,
  burst,
  chatsWithStopButton,
  longCalls,
  nestedBatchAfterSlowPeriod,
} from './workloads.ts';

const [Pay, Mail] = ['Pay', 'Mail'].map((name) => serviceOf(name, { idempotent: true }));

async function start(workers = {}) {
  const mesh = new Mesh();
  const front = await mesh.node('seed', { workers });
  await mesh.worker('a', mesh.serve(Pay, { capacity: 2 }));
  return { mesh, front, pay: front.client(Pay), mail: front.client(Mail) };
}

describe('a worker that fails every call at once, with a code that blames the call,', () => {
  // Each of many callers has few calls in flight, so its own calls say little about a worker's load.
  it('gets no more than its share from 16 callers', async () => {
    const Jobs = serviceOf('Jobs');
    const mesh = new Mesh();
    const clients = [(await mesh.node('seed')).client(Jobs)];
    const refuse = () => Promise.reject(new RpcError('PERMISSION_DENIED', 'The token of this worker has expired'));
    for (const nodeId of 'abcd') await mesh.worker(nodeId, mesh.serve(Jobs, nodeId === 'a' ? { run: refuse } : {}));
    while (clients.length < 16) clients.push((await mesh.node(`caller-${clients.length}`)).client(Jobs));
    const call = () => clients[Math.floor(clients.length * mesh.random.next())].run(400);
    const [outcomes] = await mesh.offer(25_000, [80, call]);
    const settled = outcomes.filter(({ at }) => at > 10_000);
    assert.ok(failures(settled) < 0.3 * settled.length, `${failures(settled)} of ${settled.length} calls failed`);
  });
});

describe('at twice the capacity', () => {
  const MANY_CALLERS = 'the same, with 20 callers';

  for (const shape of Object.keys(SHAPES).filter((name) => name !== MANY_CALLERS))
    it(`nine tenths of it succeed: ${shape}`, async () => {
      const share = await goodput(shape, { load: 2, ms: 30_000 });
      assert.ok(share >= 0.9, `${share}`);
    });

  it('88 % of it succeed with 20 callers, each of which learns its limit from few calls', async () => {
    const share = await goodput(MANY_CALLERS, { load: 2, ms: 60_000 });
    assert.ok(share >= 0.88, `${share}`);
  });

  it('and below it, the loss of second calls is enough to show an overload', async () => {
    const share = await goodput('a handler calls a service twice', { load: 1.5, ms: 45_000 });
    assert.ok(share >= 0.9, `${share}`);
  });

  it('maxWaitingCalls does not hide that handlers run out of time after their calls', async () => {
    const share = await goodput('one call, then other work', { load: 2, ms: 30_000, workers: { maxWaitingCalls: 33 } });
    assert.ok(share >= 0.9, `${share}`);
  });

  for (const hasTenants of [false, true])
    it(`a call without a deadline does not starve${hasTenants ? ', if each user is a tenant' : ''}`, async () => {
      const { mesh, pay } = await start();
      const call = (timeoutMs) => (id) => pay.run(200, { timeoutMs, tenant: hasTenants ? `${timeoutMs} ${id}` : '' });
      const [hasty, patient] = await mesh.offer(20_000, [20, call(2_000)], [1, call(0)]);
      assert.ok(failures(hasty) > 100);
      assert.deepEqual(
        patient.filter(({ code, ms }) => code !== 'OK' || ms > 6_000),
        [],
      );
    });
});

for (const by of ['timeout', 'signal'])
  describe(`with callers that give up by a ${by}`, () => {
    for (const batch of [
      { loops: 36, workMs: 200, limitMs: 3_000 },
      { loops: 100, workMs: 700, limitMs: 30_000 },
    ])
      it(`a batch with ${batch.loops} calls in flight recovers within two timeouts after an outage`, async () => {
        const { during, after } = await batchAfterOutage({ ...batch, by });
        assert.ok(during > 0 && after <= 0.01, `${during} failed during the outage, and ${after} afterwards`);
      });

    it('a batch whose handler makes two calls recovers after a slow period', async () => {
      assert.equal(await nestedBatchAfterSlowPeriod({ by }), 0);
    });

    it('at most 20 calls of a burst begin and are then lost', async () => {
      const { succeeded, begunAndLost } = await burst({ by });
      assert.ok(
        succeeded >= 85 && begunAndLost <= 20,
        `${succeeded} succeeded, and ${begunAndLost} were begun and lost`,
      );
    });

    it('calls that take a third of their time use nine tenths of the capacity under overload', async () => {
      const share = await longCalls({ by, limitMs: 3_000, load: 2 });
      assert.ok(share >= 0.9, `${share}`);
    });

    it('frequent cancellations make no other call fail', async () => {
      assert.equal((await besideCancellations({ by })).failed, 0);
    });
  });

describe('the limit that an overload has taught a queue', () => {
  it('is not kept low by users who press stop early', async () => {
    const share = await chatsWithStopButton({ stopped: 0.5 });
    assert.ok(share <= 0.12, `${share}`);
  });

  for (const own of [{ priority: 1 }, { tenant: 'quick' }])
    it(`does not harm calls with a short timeout that have their own ${Object.keys(own)}`, async () => {
      const { mesh, pay } = await start();
      const [, quick] = await mesh.offer(
        90_000,
        [4, () => pay.run(1_000, { timeoutMs: 30_000 })],
        [0.3, () => pay.run(1_000, { timeoutMs: 5_000, ...own })],
      );
      assert.deepEqual([quick.length > 15, failures(quick)], [true, 0]);
    });

  it('does not harm a healthy batch a minute later', async () => {
    const { mesh, pay } = await start();
    await mesh.offer(45_000, [2, () => pay.run(2_000, { timeoutMs: 3_000 })]);
    await mesh.network.advance(60_000);
    assert.equal(failures(await mesh.loops(20, 20_000, () => pay.run(200, { timeoutMs: 3_000 }))), 0);
  });

  it('does not harm a more patient tenant', async () => {
    const { mesh, pay } = await start();
    const batch = [];
    const loop = async () => {
      for (const endsAt = mesh.now + 40_000; mesh.now < endsAt; )
        batch.push(await pay.run(200, { tenant: 'batch', timeoutMs: 3_000 }).catch(() => 'lost'));
    };
    for (let count = 0; count < 11; count++) void loop();
    const [flood] = await mesh.offer(45_000, [15, () => pay.run(200, { tenant: 'flood', timeoutMs: 2_000 })]);
    assert.deepEqual([failures(flood) > 300, new Set(batch)], [true, new Set(['done'])]);
  });
});

describe('maxWaitingCalls', () => {
  for (const hasTenants of [false, true])
    it(`sheds no call without a deadline for having been passed over${hasTenants ? ', if each user is a tenant' : ''}`, async () => {
      const { mesh, pay } = await start({ maxWaitingCalls: 25 });
      const call = (timeoutMs) => (id) => pay.run(200, { timeoutMs, tenant: hasTenants ? `${timeoutMs} ${id}` : '' });
      const [, patient] = await mesh.offer(30_000, [20, call(2_000)], [2, call(0)]);
      const shed = patient.filter(({ code }) => code !== 'OK');
      assert.ok(shed.length > 0 && patient.some(({ ms }) => ms > 2_800), 'the queue must be full, and pass calls over');
      assert.deepEqual(
        shed.filter(({ ms }) => ms > 0),
        [],
      );
    });

  for (const [what, flood, wanted] of [
    ['of a service without workers, whatever their priority', ({ mail }) => mail.run(1, { priority: 9 }), {}],
    ['of a lower priority', ({ pay }) => pay.run(200), { priority: 1 }],
    ['of a lower priority in another queue', ({ pay }) => pay.run(200), { priority: 1, nodeId: 'a' }],
    ['of the largest tenant', ({ pay }) => pay.run(200, { tenant: 'batch' }), { tenant: 'shop' }],
  ])
    it(`stays a total, and sheds the calls ${what}`, async () => {
      const scene = await start({ maxWaitingCalls: 20 });
      let most = 0;
      const burst = () => {
        const calls = [1, 2, 3].map(() => scene.pay.run(200, wanted));
        most = Math.max(most, scene.front.workers.stats().waitingCalls);
        return Promise.all(calls);
      };
      const [flooded, others] = await scene.mesh.offer(8_000, [25, () => flood(scene)], [0.7, burst]);
      assert.deepEqual(
        [most, failures(others), flooded.some(({ code }) => code === 'RESOURCE_EXHAUSTED')],
        [20, 0, true],
      );
    });

  it('sheds no call that has a worker for a lower priority of another service', async () => {
    const { mesh, pay, mail } = await start({ maxWaitingCalls: 20 });
    const calls = Promise.all(Array.from({ length: 18 }, () => pay.run(200, { priority: 9 })));
    const flood = Promise.allSettled(Array.from({ length: 10 }, () => mail.run(1)));
    assert.equal((await mesh.network.run(calls)).length, 18);
    assert.ok((await mesh.network.run(flood)).some(({ reason }) => reason.code === 'RESOURCE_EXHAUSTED'));
  });
});

describe('the trouble of one service', () => {
  for (const [callers, arePools] of [
    [1, false],
    [8, false],
    [8, true],
  ])
    it(`leaves the balance of another alone, with ${callers} ${arePools ? 'pools' : 'nodes'} as callers`, async () => {
      const { failed, largestShare } = await payBesideMail({ callers, arePools, mailMs: 10_000, ms: 12_000 });
      assert.ok(failed === 0 && largestShare < 0.5, `${failed} failed, and one worker got ${largestShare}`);
    });

  it('does not hide what other callers do in the called one', async () => {
    const mesh = new Mesh();
    const front = await mesh.node('seed');
    for (const name of 'ab')
      await mesh.worker(name, mesh.serve(Pay, { run: (ms) => mesh.sleep(ms).then(() => name) }), mesh.serve(Mail));
    const other = mesh.pool('other');
    for (let call = 0; call < 20; call++) void other.client(Mail).run(20_000, { nodeId: 'b' });
    for (let call = 0; call < 6; call++) void other.client(Pay).run(20_000, { nodeId: 'a' });
    const [outcomes] = await mesh.offer(8_000, [5, () => front.client(Pay).run(1)]);
    assert.deepEqual(new Set(outcomes.filter(({ at }) => at > 3_000).map(({ value }) => value)), new Set('b'));
  });

  it('spends no retries of another', async () => {
    const mesh = new Mesh();
    const front = await mesh.node('seed');
    const fail = () => Promise.reject(new RpcError('UNAVAILABLE', 'no database'));
    const seen = new Set();
    await mesh.worker(
      'a',
      mesh.serve(Mail, { run: fail }),
      mesh.serve(Pay, { run: (id) => (seen.has(id) ? 'done' : seen.add(id) && fail()) }),
    );
    const [, payments] = await mesh.offer(
      6_000,
      [30, () => front.client(Mail).run(0)],
      [3, (id) => front.client(Pay).run(id)],
    );
    assert.deepEqual([failures(payments), front.workers.stats().retriesLeft], [0, 0]);
  });
});
