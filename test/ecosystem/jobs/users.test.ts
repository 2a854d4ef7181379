import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  ACME,
  ADA,
  ADMIN,
  BOB,
  collect,
  FEW_TOGETHER,
  GLOBEX,
  idsOf,
  isAdmin,
  LIMITED,
  range,
  startScene,
  until,
} from './scene.ts';

const NOT_FOUND = { code: 'NOT_FOUND', message: 'There is no such job, or it has expired' };

/** A login with a tenant and no user. */
const GUEST = { ...ACME, user: undefined };

/** Lets a test use the methods of `jobs` as it uses the client of a page. */
function programsOf(jobs) {
  return (caller) => ({
    call(name: string, request = {}) {
      if (name === 'submit') return jobs.submit(request, caller);
      if (name === 'list') return jobs.list({ ...caller, ...request });
      return jobs[name](request.id, caller);
    },
    stream: (_name: string, { id }) => jobs.watch(id, caller),
  });
}

async function assertHidden(client, id: string): Promise<void> {
  for (const name of ['status', 'result', 'cancel', 'retry'])
    await assert.rejects(client.call(name, { id }), NOT_FOUND, name);
  await assert.rejects(collect(client.stream('watch', { id })), NOT_FOUND);
  await assert.rejects(client.call('list', { after: id }), NOT_FOUND);
  assert.ok(!idsOf(await client.call('list')).includes(id));
}

/** Submits a job that succeeds, one that fails and one that keeps running. */
async function submitThree(client) {
  const succeeded = await client.call('submit', { name: 'a' });
  const failed = await client.call('submit', { name: 'b', fails: 'declined' });
  const open = await client.call('submit', { name: 'c', waits: true });
  const states = async () => (await client.call('list')).map(({ state }) => state);
  await until(states, ['running', 'failed', 'succeeded']);
  return { succeeded, failed, open };
}

async function assertUsable(client, { succeeded, failed, open }): Promise<void> {
  assert.deepEqual(idsOf(await client.call('list')), idsOf([open, failed, succeeded]));
  assert.equal((await client.call('status', { id: open.id })).state, 'running');
  assert.equal(await client.call('result', { id: succeeded.id }), 'done a');
  assert.deepEqual(await collect(client.stream('watch', { id: succeeded.id })), ['done a']);
  assert.equal((await client.call('cancel', { id: open.id })).state, 'cancelled');
  assert.equal((await client.call('retry', { id: failed.id })).state, 'waiting');
}

describe('the owner of a job', FEW_TOGETHER, () => {
  for (const [where, connect] of [
    ['in a program', (_scene, jobs) => programsOf(jobs)],
    ['over HTTP', (scene, jobs) => scene.pagesOf(jobs)],
  ]) {
    const start = async (t) => {
      const scene = await startScene(t);
      await scene.worker();
      return connect(scene, scene.jobs('charge', { keepFailed: true, seesAllJobs: isAdmin }));
    };

    it(`can use it ${where}, while it does not exist for a colleague or a namesake`, LIMITED, async (t) => {
      const clientOf = await start(t);
      const submitted = await submitThree(clientOf(ADA));
      for (const stranger of [BOB, { ...ADA, ...GLOBEX }, { ...ADMIN, ...GLOBEX }])
        for (const id of idsOf(Object.values(submitted))) await assertHidden(clientOf(stranger), id);
      await assertUsable(clientOf(ADA), submitted);
    });

    for (const [fact, owner, caller] of [
      ['shares it with a user who sees all jobs', ADA, ADMIN],
      ['shares it with a guest if it was submitted without a user', ACME, GUEST],
      ['is the whole tenant if it was submitted without a user', ACME, BOB],
    ])
      it(`${fact}, ${where}`, LIMITED, async (t) => {
        const clientOf = await start(t);
        await assertUsable(clientOf(caller), await submitThree(clientOf(owner)));
      });

    it(`keeps it from a guest, whose error names the ways out, ${where}`, LIMITED, async (t) => {
      const clientOf = await start(t);
      const submitted = await submitThree(clientOf(ADA));
      const guest = clientOf(GUEST);
      const refusal = { code: 'PERMISSION_DENIED', message: /leaves out the option user.*seesAllJobs/ };
      await assert.rejects(guest.call('list'), refusal);
      await assert.rejects(guest.call('list', { state: 'failed' }), refusal);
      for (const id of idsOf(Object.values(submitted))) {
        for (const name of ['status', 'result', 'cancel', 'retry', 'remove'])
          await assert.rejects(guest.call(name, { id }), refusal, name);
        await assert.rejects(collect(guest.stream('watch', { id })), refusal);
      }
      await assertUsable(clientOf(ADA), submitted);
    });

    it(`keeps it private although they see all jobs, ${where}`, LIMITED, async (t) => {
      const clientOf = await start(t);
      const { id } = await clientOf(ADMIN).call('submit', { name: 'a' });
      await assertHidden(clientOf(BOB), id);
      const demoted = { ...ACME, user: { id: ADMIN.user.id } };
      assert.deepEqual(idsOf(await clientOf(demoted).call('list')), [id]);
    });
  }

  it("shares it with the server's own code, which leaves out the user", LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const clientOf = programsOf(scene.jobs('charge', { keepFailed: true }));
    await assertUsable(clientOf(ACME), await submitThree(clientOf(ADA)));
  });

  it('is known by the id alone, and a number equals its string', LIMITED, async (t) => {
    const jobs = (await startScene(t)).jobs('charge');
    const { id } = await jobs.submit({ name: 'a' }, { ...ACME, user: { id: 0, plan: 'free' } });
    for (const user of [{ id: 0, plan: 'paid' }, { id: '0' }, { id: 0n }])
      assert.deepEqual(idsOf(await jobs.list({ ...ACME, user })), [id]);
  });

  it('needs an id, and the error names the option that shares jobs', LIMITED, async (t) => {
    const jobs = (await startScene(t)).jobs('charge');
    const { id } = await jobs.submit({ name: 'a' }, ACME);
    const refusal = { code: 'FAILED_PRECONDITION', message: /user\.id.*seesAllJobs/ };
    for (const user of [{ name: 'ada' }, { id: '' }, { id: null }, { id: { value: 1 } }, { id: Number.NaN }]) {
      const client = programsOf(jobs)({ ...ACME, user });
      await assert.rejects(client.call('submit', { name: 'b' }), refusal);
      await assert.rejects(client.call('list'), refusal);
      await assert.rejects(collect(client.stream('watch', { id })), refusal);
      for (const name of ['status', 'result', 'cancel', 'retry'])
        await assert.rejects(client.call(name, { id }), refusal);
    }
    assert.deepEqual(idsOf(await jobs.list(ACME)), [id]);
  });

  it('needs no id if they see all jobs, and their job stays private', LIMITED, async (t) => {
    const jobs = (await startScene(t)).jobs('charge', { seesAllJobs: isAdmin });
    const nameless = { ...ACME, user: { isAdmin: true } };
    const { id } = await jobs.submit({ name: 'a' }, nameless);
    assert.deepEqual(idsOf(await jobs.list(nameless)), [id]);
    for (const user of [BOB.user, { id: 'unknown' }, { id: 'undefined' }])
      await assertHidden(programsOf(jobs)({ ...ACME, user }), id);
  });

  it('is not exposed by a seesAllJobs that returns a promise', LIMITED, async (t) => {
    const jobs = (await startScene(t)).jobs('charge', { seesAllJobs: async () => false });
    await assert.rejects(jobs.list(BOB), { code: 'INVALID_ARGUMENT', message: /seesAllJobs/ });
  });

  it('gets it again for its key, while a colleague gets ALREADY_EXISTS and no second job', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('digest', { seesAllJobs: isAdmin });
    const submit = (caller) => jobs.submit(undefined, { ...caller, key: 'invoice-7', file: new Blob(['text']) });
    const { id } = await submit(ADA);
    for (const caller of [BOB, GUEST]) await assert.rejects(submit(caller), { code: 'ALREADY_EXISTS' });
    for (const caller of [ADA, ADMIN, ACME]) assert.equal((await submit(caller)).id, id);
    assert.deepEqual(idsOf(await jobs.list(ACME)), [id]);
    assert.deepEqual(await jobs.list(BOB), []);
    assert.equal(scene.files().length, 1);
  });

  it('pages through their own jobs and those without a user, newest first', LIMITED, async (t) => {
    const jobs = (await startScene(t)).jobs('charge', { runs: false });
    const visible = [];
    for (const index of range(270)) {
      const caller = [ADA, ADA, ACME, BOB, ADA][index % 5];
      const { id } = await jobs.submit({ name: `${index}` }, caller);
      if (caller !== BOB) visible.unshift(id);
    }
    let after: string | undefined;
    for (const start of [0, 100, 200, 300]) {
      const ids = idsOf(await jobs.list({ ...ADA, after }));
      assert.deepEqual(ids, visible.slice(start, start + 100));
      after = ids.at(-1);
    }
  });

  it('leaves no list in Redis when their jobs have expired', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge', { keepMs: 200 });
    const lists = () => scene.redis.use((client) => client.keys(`${scene.prefix}-jobs:*:all:*`));
    const submitted = await Promise.all([ADA, BOB, ACME].map((caller) => jobs.submit({ name: 'a' }, caller)));
    assert.notDeepEqual(await lists(), []);
    for (const { id } of submitted) await jobs.cancel(id, ACME);
    await until(lists, []);
  });

  it('does not see the job that a colleague submits with the same key after the expiry', LIMITED, async (t) => {
    const jobs = (await startScene(t)).jobs('charge', { keepMs: 200 });
    const { id } = await jobs.submit({ name: 'a' }, { ...ADA, key: 'k' });
    await jobs.cancel(id, ADA);
    const submitAsBob = () => jobs.submit({ name: 'a' }, { ...BOB, key: 'k' });
    await until(async () => (await submitAsBob()).state, 'waiting');
    const next = await submitAsBob();
    await assertHidden(programsOf(jobs)(ADA), next.id);
    assert.deepEqual(idsOf(await jobs.list(BOB)), [next.id]);
  });
});
