import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import { readFileSync } from 'node:fs';
import { describe, it } from 'node:test';
import { RpcError } from '../../../src/index.ts';
import { checkAddress, checkOwners } from './address-rules.ts';
import { checkCall } from './call-rules.ts';
import { beginCall } from './caller.ts';
import { checkLength, checkMessage, createMessage } from './contract.ts';
import { type Call, NEVER, type Rule, type Run } from './history.ts';
import type { HardKind, Plan, PlannedCall } from './plan.ts';
import { play, playCalls } from './play.ts';
import { checkAtRest, checkClosed, checkSlotsAreFree } from './rest-rules.ts';
import { checkEjection, checkReadiness, checkRefusals } from './routing-rules.ts';
import { checkSlots, checkWaiting } from './slot-rules.ts';
import { currentView, ownerIn } from './views.ts';
import { World } from './world.ts';

const CALL: PlannedCall = { id: 0, kind: 'unary', by: 'c0', at: 0, items: 1, workMs: 200 };
const PLAN: Plan = {
  seed: 1,
  network: {},
  nodes: [
    { name: 'w0', tier: 'worker', capacity: 1, maxServerCalls: 1 },
    { name: 'c0', tier: 'caller', isOutside: true },
  ],
  faults: [],
  calls: [CALL],
};

/** The history of one call that went well, and ways to falsify it. */
async function cleanRun() {
  const world = new World(PLAN);
  await playCalls(world, PLAN);
  const { history } = world;
  const call = history.calls.get(0)!;
  const run = call.runs[0]!;
  const worker = run.process;
  checkCall(history, call);
  assert.equal(history.violations.size, 0);
  function judge(changes: Partial<Call>, kind?: HardKind): void {
    if (kind) history.faults.push({ kind, process: worker, at: 100, until: 100 });
    checkCall(history, { ...call, ...changes });
  }
  function overfill(changes: Partial<Run>): void {
    worker.runs.add({ ...run, ...changes }).add({ ...run, endedAt: NEVER });
    checkSlots(history, run);
  }
  return {
    world,
    history,
    call,
    run,
    worker,
    caller: call.process,
    judge,
    overfill,
    rest: () => checkAtRest(world, 0),
  };
}

/** A member that calls two workers and a mailer. */
async function meshRun(calls: readonly PlannedCall[], faults: Plan['faults'] = []) {
  const nodes: Plan['nodes'] = [
    { name: 'w0', tier: 'worker' },
    { name: 'w1', tier: 'worker' },
    { name: 'm0', tier: 'mailer' },
    { name: 'c0', tier: 'caller', attemptInterceptor: 'pass' },
  ];
  const plan = { ...PLAN, nodes, calls, faults };
  const world = new World(plan);
  await playCalls(world, plan);
  const { history } = world;
  const call = history.calls.get(0)!;
  checkCall(history, call);
  assert.deepEqual([...history.violations], []);
  return { world, history, call, broken: () => [...history.violations.keys()] };
}

const error = new RpcError('UNAVAILABLE', 'lost');
const refusal = new RpcError('UNAVAILABLE', 'refused', { notTaken: true });

const BREACHES: Record<Exclude<Rule, 'uncaught'>, (clean: Awaited<ReturnType<typeof cleanRun>>) => unknown> = {
  atMostOnce: ({ judge, run }) => judge({ runs: [run, run] }),
  hasReason: ({ judge, run }) => judge({ idempotent: true, runs: [{ ...run, hasFailed: true }, run] }),
  notTaken: ({ judge }) => judge({ error: refusal }),
  order: ({ history }) => checkMessage(history, createMessage(0, 1), createMessage(0, 2)),
  truncatedUpload: ({ history, call }) => checkLength(history, call, { side: 'request', items: 0 }),
  truncatedStream: ({ history, call }) => checkLength(history, call, { side: 'response', items: 0 }),
  boundedRuns: ({ judge, run }) => judge({ resume: 'resume', runs: Array(8).fill({ ...run, hasFailed: true }) }),
  maxAttempts: ({ judge, run }) => judge({ idempotent: true, runs: Array(4).fill({ ...run, hasFailed: true }) }),
  losesNothing: ({ judge }) => judge({ error }),
  callerFinishes: ({ judge, caller }) =>
    judge({ error, process: Object.assign(caller, { closingAt: 100, graceMs: 10_000 }) }),
  survivesOneFault: ({ judge }) => judge({ error, idempotent: true }, 'kill'),
  survivesSickWorker: ({ judge }) => judge({ error, idempotent: true }, 'sick'),
  onlyLate: ({ judge }) => judge({ error }, 'freeze'),
  untakenGoesOn: ({ judge }) => judge({ error: refusal, runs: [] }, 'kill'),
  secondWorker({ history, call, run, judge }) {
    for (const id of [1, 2]) history.calls.set(id, { ...call, id, at: 50, runs: [{ ...run, startedAt: 15_000 }] });
    judge({ kind: 'duplex', idempotent: true, endedAt: 20_000 }, 'vanish');
  },
  leavesLostWorker: ({ judge }) => judge({ error, endedAt: 5_000 }, 'kill'),
  streamMoves: ({ judge, worker }) => {
    Object.assign(worker, { capacity: undefined, plan: { name: 'w0', tier: 'worker' } });
    judge({ resume: 'resume', firstItemAt: 0, endedAt: 21_000 }, 'vanish');
  },
  settles: ({ judge }) => judge({ endedAt: NEVER }),
  deadline: ({ judge }) => judge({ timeoutMs: 10 }),
  signal: ({ judge, run }) => judge({ runs: [{ ...run, abortedAt: NEVER, endedAt: 5_000 }] }),
  endsWithCaller({ judge, run, caller }) {
    caller.diedAt = 100;
    judge({ runs: [{ ...run, abortedAt: NEVER, endedAt: 5_000 }] });
  },
  errorClass: ({ judge }) => judge({ error: new TypeError('a bug') }),
  sourceClosed: ({ judge }) => judge({ openSources: 1 }),
  capacity: ({ overfill }) => overfill({ endedAt: NEVER }),
  capacityInFinally: ({ overfill }) => overfill({}),
  maxServerCalls: ({ overfill }) => overfill({}),
  async idleSlot({ world, history, call }) {
    history.calls.set(0, { ...call, runs: [], endedAt: NEVER });
    await world.network.advance(3_000);
    checkWaiting(history);
  },
  notServing({ history, worker, run }) {
    worker.unreadyAt = -5_000;
    checkReadiness(history, run);
  },
  priority({ history, call, run, judge }) {
    for (const id of [1, 2]) history.calls.set(id, { ...call, id, runs: [{ ...run, startedAt: id * 1_000 }] });
    judge({ priority: 1, runs: [{ ...run, startedAt: 5_000 }] });
  },
  fewestRunning({ history, call, run, judge }) {
    for (const id of [1, 2, 3]) {
      const runs = [{ ...run, startedAt: id * 1_000, endedAt: 4_000, abortedAt: NEVER }];
      history.calls.set(id, { ...call, id, tenant: 'a', runs, endedAt: 4_000 });
    }
    history.calls.delete(0);
    judge({ tenant: 'b', runs: [{ ...run, startedAt: 5_000 }], endedAt: 20_000 });
  },
  workerTime({ history, call, run, judge }) {
    for (let id = 1; id <= 9; id++) {
      const runs = [{ ...run, startedAt: id * 1_000, endedAt: id * 1_000 + 1_000, abortedAt: NEVER }];
      history.calls.set(id, { ...call, id, tenant: 'a', runs, endedAt: id * 1_000 + 1_000 });
    }
    judge({ tenant: 'b', runs: [{ ...run, startedAt: 10_000 }], endedAt: 20_000 });
  },
  tenantRunning({ history, call, caller, judge }) {
    Object.assign(caller, { plan: { ...caller.plan, tenantLimits: { maxRunningCalls: 1 } } });
    history.calls.set(1, { ...call, id: 1, tenant: 'free' });
    judge({ tenant: 'free' });
  },
  tenantWaiting({ history, call, caller, judge }) {
    Object.assign(caller, { plan: { ...caller.plan, tenantLimits: { maxRunningCalls: 1, maxWaitingCalls: 1 } } });
    const waiting = { tenant: 'free', runs: [], endedAt: 5_000 };
    for (const id of [1, 2]) history.calls.set(id, { ...call, ...waiting, id });
    judge(waiting);
  },
  async avoidsSickWorker({ world, history, call, run, worker }) {
    await world.network.run(world.start({ name: 'w1', tier: 'worker' }));
    world.find('w1')!.readyAt = 0;
    history.faults.push({ kind: 'sick', process: worker, at: 0, until: 5_000 });
    for (let id = 1; id <= 50; id++)
      history.calls.set(id, { ...call, id, runs: [{ ...run, startedAt: id * 100, wasSick: true }] });
    checkEjection(history);
  },
  lacksService: ({ history, call, run }) =>
    checkAddress(history, { ...run, call: { ...call, toMailer: true, nodeId: 'w0' } }),
  address: ({ history, call, run }) => checkAddress(history, { ...run, call: { ...call, nodeId: 'w1' } }),
  oneOwner({ history, caller }) {
    caller.toldOwners.set('Work', 'w0,w0,w1,w0,w0');
    return checkOwners(history);
  },
  broadcast: ({ judge }) => judge({ broadcasts: true, isComplete: true, parts: [] }),
  idlePool({ caller, rest }) {
    caller.machine.runtime.clock.schedule(1_000, () => undefined);
    return rest();
  },
  joins: ({ world, worker }) => world.network.run(world.start(worker.plan)),
  oneView({ worker, rest }) {
    worker.diedAt = 0;
    return rest();
  },
  async leftOrFailed({ world, worker, rest }) {
    await world.network.run(world.close(worker));
    worker.diedAt = 0;
    return rest();
  },
  closesInTime({ history, worker }) {
    Object.assign(worker, { closingAt: 0, graceMs: 1_000, closedAt: 5_000 });
    checkClosed(history);
  },
  handlerLeft({ worker, run, rest }) {
    worker.runs.add(run);
    return rest();
  },
  slotLeft({ world, history, caller }) {
    beginCall(history, caller, { ...CALL, id: 1, workMs: 5_000 });
    return checkSlotsAreFree(world, 500);
  },
  async gaugeLeft({ world, history, caller, rest }) {
    beginCall(history, caller, { ...CALL, id: 1 });
    await world.network.advance(50);
    return rest();
  },
  timerLeft({ history, worker }) {
    worker.machine.runtime.clock.schedule(1_000, () => undefined);
    checkClosed(history);
  },
};

describe('the excuses for a failed call', () => {
  it('allow only their own codes', async () => {
    const { history, judge } = await cleanRun();
    judge({ error }, 'kill');
    assert.deepEqual([...history.violations.keys()], []);
    judge({ error: new RpcError('INTERNAL', 'a bug') });
    assert.deepEqual([...history.violations.keys()], ['survivesOneFault']);
  });

  it('count no fault at a process that the call has not tried', async () => {
    const { world, history, judge } = await cleanRun();
    history.faults.push({ kind: 'kill', process: world.find('seed')!, at: 100, until: 100 });
    judge({ error });
    assert.deepEqual([...history.violations.keys()], ['survivesOneFault']);
  });

  it('count no fault at a worker of another service, even if the call was sent there', async () => {
    const { history, call, broken } = await meshRun([CALL], [{ at: 100, kind: 'kill', node: 'm0' }]);
    const attempts = [{ worker: 'm0', ms: 100, code: 'UNAVAILABLE' }] as const;
    checkCall(history, { ...call, error: new RpcError('UNAVAILABLE', 'lost', { attempts }) });
    assert.deepEqual(broken(), ['losesNothing']);
  });

  it('let no call give up while its caller knows an owner', async () => {
    const { history, call, broken } = await meshRun([{ ...CALL, ownerOf: 'ada' }]);
    checkCall(history, { ...call, error: refusal, runs: [], withoutWorkerMs: 10_000 });
    assert.deepEqual(broken(), ['losesNothing']);
  });

  it('let a broadcast fail only at the worker that is gone', async () => {
    const { history, call, broken } = await meshRun(
      [{ ...CALL, broadcasts: true }],
      [{ at: 100, kind: 'kill', node: 'w0' }],
    );
    assert.deepEqual(
      call.parts!.map((part) => part.error !== undefined),
      [true, false],
    );
    checkCall(history, { ...call, parts: call.parts!.map((part) => ({ ...part, error })) });
    assert.deepEqual(broken(), ['survivesOneFault']);
  });

  it('do not count brief freezes', async () => {
    const { history, judge } = await cleanRun();
    judge({}, 'freeze');
    judge({ error }, 'freeze');
    assert.deepEqual([...history.violations.keys()], ['onlyLate']);
  });
});

describe('the rules of the pool', () => {
  for (const [rule, breach] of Object.entries(BREACHES))
    it(`report a history that breaks ${rule}`, async () => {
      const clean = await cleanRun();
      await breach(clean);
      assert.ok(clean.history.violations.has(rule as Rule), `got [${[...clean.history.violations.keys()]}]`);
    });

  it('report a call that is refused although its tenant is below its limit', async () => {
    const { history, caller, judge } = await cleanRun();
    Object.assign(caller, { plan: { ...caller.plan, tenantLimits: { maxRunningCalls: 1, maxWaitingCalls: 1 } } });
    const metadata = { 'rpcnet-tenant-limit': '1' };
    judge({ tenant: 'free', runs: [], error: new RpcError('RESOURCE_EXHAUSTED', 'maxWaitingCalls', { metadata }) });
    assert.deepEqual([...history.violations.keys()], ['tenantWaiting']);
  });

  it('report a call that is sent to a worker that is not ready, although the worker refuses it', async () => {
    const { world, history, worker, caller } = await cleanRun();
    worker.node!.server.health.set('', 'NOT_SERVING');
    worker.unreadyAt = -5_000;
    beginCall(history, caller, { ...CALL, id: 1 });
    await world.network.advance(50);
    checkRefusals(history);
    assert.deepEqual([...history.violations.keys()], ['notServing']);
  });

  it('report an attempt at a node that is known to lack the service, although no handler runs', async () => {
    const { world, history, call, broken } = await meshRun([CALL]);
    const view = currentView(history, call.process);
    call.process.views = [{ ...view, workers: view.workers.map((node) => ({ ...node, services: ['Mail'] })) }];
    beginCall(history, call.process, { ...CALL, id: 1, at: history.now });
    await world.network.advance(0);
    assert.deepEqual([broken(), history.calls.get(1)!.runs], [['lacksService'], []]);
  });

  it("report a call that runs at another worker than the owner in its caller's view", async () => {
    const { world, history, call, broken } = await meshRun([{ ...CALL, ownerOf: 'ada' }]);
    const owner = ownerIn(currentView(history, call.process), 'Work', 'ada');
    checkAddress(history, { ...call.runs[0]!, process: world.find(owner === 'w0' ? 'w1' : 'w0')! });
    assert.deepEqual(broken(), ['address']);
  });

  it('report a plain broadcast that runs twice at one worker', async () => {
    const { history, call, broken } = await meshRun([{ ...CALL, broadcasts: true }]);
    checkCall(history, { ...call, runs: [...call.runs, call.runs[0]!] });
    assert.deepEqual(broken(), ['atMostOnce', 'hasReason']);
  });

  it('report a broadcast with two outcomes of one worker', async () => {
    const { history, call, broken } = await meshRun([{ ...CALL, broadcasts: true }]);
    checkCall(history, { ...call, parts: [...call.parts!, call.parts![0]!] });
    assert.deepEqual(broken(), ['broadcast']);
  });

  it('report an uncaught error', async () => {
    const errors = new EventEmitter();
    const playing = play(PLAN, { errors });
    errors.emit('unhandledRejection', error);
    assert.deepEqual([...(await playing).violations.keys()], ['uncaught']);
  });

  it('are those of the table in docs/internals/simulation.md', () => {
    const page = readFileSync(new URL('../../../docs/internals/simulation.md', import.meta.url), 'utf8');
    const documented = [...page.matchAll(/\| `(\w+)` +\|$/gm)].map(([, rule]) => rule);
    assert.deepEqual(documented.sort(), [...Object.keys(BREACHES), 'uncaught'].sort());
  });
});
