import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, it } from 'node:test';
import { library } from './installed.ts';
import {
  ACME,
  collect,
  follow,
  GLOBEX,
  hashOf,
  indexesOf,
  LIMITED,
  range,
  run,
  settle,
  startScene,
  statesOf,
  submitAll,
  TOGETHER,
  until,
} from './scene.ts';

const TRACE = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';

describe('the record of a job', TOGETHER, () => {
  it('is returned for the same key, at once or after its end, and runs once', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const both = [scene.jobs('charge'), scene.jobs('charge')];
    const submit = (index: number) => both[index % 2].submit({ name: 'a' }, { ...ACME, key: 'order-1' });
    const ids = new Set((await Promise.all(range(10).map(submit))).map(({ id }) => id));
    assert.equal(ids.size, 1);
    await both[0].result([...ids][0], ACME);
    const { id, state } = await submit(0);
    assert.deepEqual([id, state, scene.starts().length], [...ids, 'succeeded', 1]);
  });

  it('has an id of its own, although its key was used at another method or by an expired job', LIMITED, async (t) => {
    const scene = await startScene(t);
    const charges = scene.jobs('charge', { keepMs: 200 });
    const submit = (jobs) => jobs.submit({ name: 'a' }, { ...ACME, key: 'order-1' });
    const first = await submit(charges);
    const atOtherMethod = await submit(scene.jobs('render'));
    await charges.cancel(first.id, ACME);
    await until(() => scene.redis.call('KEYS', scene.keyOf(library.studio.methods.charge, '*')), []);
    const afterExpiry = await submit(charges);
    assert.equal(new Set([first.id, atOtherMethod.id, afterExpiry.id]).size, 3);
    assert.equal((await submit(charges)).id, afterExpiry.id);
  });

  it('fails with the reason in the log if its upload cannot be read', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('digest');
    const { id } = await jobs.submit(undefined, { ...ACME, file: new Blob(['text']) });
    const path = join(scene.uploads, scene.files()[0]);
    rmSync(path);
    mkdirSync(path);
    await scene.worker();
    await assert.rejects(jobs.result(id, ACME));
    assert.match(scene.log.join('\n'), new RegExp(`a job failed.*${id}.*EISDIR`));
  });

  it('cannot be opened by the hash of its key', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const { id } = await jobs.submit({ name: 'a' }, { ...ACME, key: 'order-1' });
    const keys = await scene.redis.call('KEYS', scene.keyOf(library.studio.methods.charge, '*'));
    const [hash] = keys.map((key) => key.split(':').at(-1)).filter((name) => name !== id);
    for (const name of ['status', 'cancel', 'remove'])
      await assert.rejects(jobs[name](hash, ACME), { code: 'NOT_FOUND' });
  });

  it('refuses its key for another request or file, and keeps only its own file', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('transcribe');
    const submit = (name, text) => jobs.submit({ name, parts: 1 }, { ...ACME, key: 'k', file: new Blob([text]) });
    const { id } = await submit('a', 'one');
    assert.equal((await submit('a', 'one')).id, id);
    await assert.rejects(submit('b', 'one'), { code: 'ALREADY_EXISTS' });
    await assert.rejects(submit('a', 'two'), { code: 'ALREADY_EXISTS' });
    assert.equal(scene.files().length, 1);
    await scene.worker();
    assert.equal((await jobs.result(id, ACME)).text, hashOf('one'));
  });

  it('shares its key with no other tenant, method or prefix', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('charge');
    const results = await Promise.all([
      run(jobs, { name: 'a' }, { key: 'k' }),
      run(jobs, { name: 'b' }, { key: 'k', ...GLOBEX }),
      run(scene.jobs('render'), { name: 'c' }, { key: 'k' }),
      run(scene.jobs('charge', { prefix: `${scene.prefix}-2` }), { name: 'd' }, { key: 'k' }),
    ]);
    assert.deepEqual(results, ['done a', 'done b', 'done c', 'done d']);
  });

  it('does not exist for another tenant, and needs a tenant in every call', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const { id } = await jobs.submit({ name: 'a' }, ACME);
    const calls = [
      (options) => jobs.status(id, options),
      (options) => jobs.result(id, options),
      (options) => collect(jobs.watch(id, options)),
      (options) => jobs.cancel(id, options),
      (options) => jobs.list({ ...options, after: id }),
    ];
    for (const call of calls)
      for (const tenant of ['globex', 'ACME', 'acme:', 'acm*'])
        await assert.rejects(call({ tenant }), { code: 'NOT_FOUND' });
    for (const call of [...calls, (options) => jobs.submit({ name: 'b' }, options)])
      for (const options of [undefined, {}, { tenant: '' }])
        await assert.rejects(call(options), { code: 'UNAUTHENTICATED' });
    assert.deepEqual(await jobs.list(GLOBEX), []);
    assert.deepEqual(await statesOf(jobs, await jobs.list(ACME)), ['waiting']);
    for (const unknown of ['0'.repeat(32), 'meta', '../x'])
      await assert.rejects(jobs.status(unknown, ACME), { code: 'NOT_FOUND' });
  });

  it('belongs to a tenant that is a number, a bigint or any text', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('charge');
    const tenants = [0, 7, 2n ** 70n, 'Größe: {a} b'];
    for (const tenant of tenants) await run(jobs, { name: 'a' }, { tenant });
    assert.deepEqual(
      scene.starts().map(({ tenant }) => tenant),
      tenants.map(String),
    );
    for (const tenant of [7, 7n, '7']) assert.equal((await jobs.list({ tenant })).length, 1);
  });

  it('gives the handler its user, and forgets the user and the request when it ends', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const user = { id: 'ada-lovelace', roles: ['admin'] };
    const submit = () => jobs.submit({ name: 'a', padding: 'private-request' }, { ...ACME, user });
    const [{ id }, cancelled] = [await submit(), await submit()];
    assert.match(await scene.stored(), /ada-lovelace/);
    await jobs.cancel(cancelled.id, ACME);
    await scene.worker();
    await jobs.result(id, ACME);
    assert.deepEqual(
      scene.starts().map(({ tenant, user }) => ({ tenant, user })),
      [{ ...ACME, user }],
    );
    assert.doesNotMatch(await scene.stored(), /ada-lovelace|private-request/);
  });

  it('has the metadata of the program, but no credentials unless storeHeaders names them', LIMITED, async (t) => {
    const scene = await startScene(t);
    const plain = { locale: 'en', traceparent: TRACE };
    const metadata = { ...plain, authorization: 'secret-1', 'proxy-authorization': 'secret-2', cookie: 'secret-3' };
    const [jobs, storing] = [scene.jobs('charge'), scene.jobs('render', { storeHeaders: ['authorization'] })];
    const first = await jobs.submit({ name: 'a' }, { ...ACME, metadata });
    assert.doesNotMatch(await scene.stored(), /secret/);
    const second = await storing.submit({ name: 'b' }, { ...ACME, metadata });
    assert.deepEqual((await scene.stored()).match(/secret-\d/g), ['secret-1']);
    await scene.worker();
    await Promise.all([jobs.result(first.id, ACME), storing.result(second.id, ACME)]);
    assert.deepEqual(scene.starts('a')[0].metadata, plain);
    assert.deepEqual(scene.starts('b')[0].metadata, { ...plain, authorization: 'secret-1' });
  });

  it('expires keepMs after its end, with its items and its key, but never while it is open', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('count', { keepMs: 500 });
    const submit = (name: string) => jobs.submit({ name, parts: 2, padding: 'an-item' }, { ...ACME, key: 'k' });
    const { id } = await submit('a');
    await settle();
    assert.equal((await jobs.status(id, ACME)).state, 'waiting');
    await scene.worker();
    await until(() => jobs.status(id, ACME).catch(({ code }) => code), 'NOT_FOUND');
    assert.deepEqual(await jobs.list(ACME), []);
    await assert.rejects(jobs.list({ ...ACME, after: id }), { code: 'NOT_FOUND' });
    await until(async () => (await scene.stored()).includes('an-item'), false);
    await submit('b');
    await until(() => scene.starts().map(({ name }) => name), ['a', 'b']);
  });

  it("is refused above its tenant's maxOpenJobs, until one of them ends", LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('digest', { maxOpenJobs: 3 });
    const submit = (key, options = ACME) => jobs.submit(undefined, { ...options, key, file: new Blob(['x']) });
    const first = await submit('first');
    const outcomes = await Promise.all(
      range(5).map((key) =>
        submit(`${key}`).then(
          ({ state }) => state,
          ({ code }) => code,
        ),
      ),
    );
    assert.deepEqual(outcomes.sort(), [...Array(3).fill('RESOURCE_EXHAUSTED'), 'waiting', 'waiting']);
    assert.equal(scene.files().length, 3);
    assert.equal((await submit('first')).id, first.id);
    await submit('first', GLOBEX);
    await jobs.cancel(first.id, ACME);
    assert.equal((await submit('last')).state, 'waiting');
  });

  it('takes no request above maxBytes, and fails when its items exceed that', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('count', { maxBytes: 10_000 });
    const exhausted = { code: 'RESOURCE_EXHAUSTED', message: /maxBytes/ };
    await assert.rejects(jobs.submit({ name: 'a', parts: 1, padding: 'x'.repeat(10_001) }, ACME), exhausted);
    const { id } = await jobs.submit({ name: 'b', parts: 9, pauses: [8], padding: 'x'.repeat(3_000) }, ACME);
    await assert.rejects(jobs.result(id, ACME), exhausted);
    const watcher = follow(jobs.watch(id, ACME));
    assert.deepEqual([(await watcher.ended).code, indexesOf(watcher.items)], ['RESOURCE_EXHAUSTED', [0, 1, 2]]);
    await until(() => scene.isAborted('b'));
  });

  it("fails after timeoutMs or the method's timeout, without counting its wait", LIMITED, async (t) => {
    const scene = await startScene(t);
    const both = [scene.jobs('charge', { timeoutMs: 1_000 }), scene.jobs('brief')];
    const submitted = await Promise.all(
      both.map((jobs, index) => jobs.submit({ name: `${index}`, waits: true }, ACME)),
    );
    await settle();
    await scene.worker();
    for (const [index, jobs] of both.entries()) {
      await assert.rejects(jobs.result(submitted[index].id, ACME), { code: 'DEADLINE_EXCEEDED' });
      assert.equal(scene.starts(`${index}`).length, 1);
    }
  });

  it('is neither listed nor watched with a misspelt option, which would repeat what was read', LIMITED, async (t) => {
    const jobs = (await startScene(t)).jobs('charge');
    const { id } = await jobs.submit({ name: 'a' }, ACME);
    const refusal = (name) => ({ code: 'INVALID_ARGUMENT', message: new RegExp(`^Unknown option \`${name}\``) });
    await assert.rejects(jobs.list({ ...ACME, cursor: id }), refusal('cursor'));
    await assert.rejects(jobs.watch(id, { ...ACME, form: 2 }).next(), refusal('form'));
    await assert.rejects(jobs.result(id, { ...ACME, timeout: 1 }), refusal('timeout'));
  });

  it('is listed newest first, in pages of 100', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const ids = (
      await submitAll(
        jobs,
        range(130).map((index) => ({ name: `${index}` })),
      )
    )
      .map(({ id }) => id)
      .reverse();
    const first = await jobs.list(ACME);
    const second = await jobs.list({ ...ACME, after: first.at(-1).id });
    assert.deepEqual(
      [first, second].map((list) => list.map(({ id }) => id)),
      [ids.slice(0, 100), ids.slice(100)],
    );
    assert.deepEqual(first[0], await jobs.status(ids[0], ACME));
    assert.deepEqual(await jobs.list({ ...ACME, after: ids.at(-1) }), []);
    await assert.rejects(jobs.list({ ...ACME, after: '0'.repeat(32) }), { code: 'NOT_FOUND' });
  });

  it("keeps a handler's error as final, after the items, even if the method is idempotent", LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const [render, count] = [scene.jobs('render'), scene.jobs('count')];
    for (const code of ['NOT_FOUND', 'INTERNAL']) {
      const { id } = await render.submit({ name: code, fails: code }, ACME);
      await assert.rejects(render.result(id, ACME), { code, message: `${code} has failed`, retryable: false });
      const status = await render.status(id, ACME);
      assert.deepEqual([status.state, status.code, scene.starts(code).length], ['failed', code, 1]);
    }
    const watcher = follow(
      count.watch((await count.submit({ name: 'a', parts: 2, fails: 'declined' }, ACME)).id, ACME),
    );
    assert.deepEqual(
      [(await watcher.ended).details, indexesOf(watcher.items)],
      [{ kind: 'declined', name: 'a' }, [0, 1]],
    );
  });

  it('never has an error that tells a watcher to try again', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('charge');
    for (const fails of ['UNAVAILABLE', 'CANCELLED']) {
      await assert.rejects(run(jobs, { name: fails, fails }), { code: 'ABORTED', retryable: false });
      assert.equal(scene.starts(fails).length, 1);
    }
  });

  it('can be cancelled while it waits or runs, but not after its end', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker({ capacity: 1 });
    const [jobs, front] = [scene.jobs('render'), scene.jobs('render', { runs: false })];
    const [running, waiting, last] = await submitAll(jobs, [{ name: 'a', waits: true }, { name: 'b' }, { name: 'c' }]);
    await until(() => scene.starts('a').length, 1);
    for (const { id } of [waiting, running]) {
      const watcher = follow(jobs.watch(id, ACME));
      assert.equal((await front.cancel(id, ACME)).state, 'cancelled');
      assert.equal((await watcher.ended).code, 'ABORTED');
      assert.equal((await front.cancel(id, ACME)).state, 'cancelled');
    }
    await until(() => scene.isAborted('a'));
    assert.equal(await jobs.result(last.id, ACME), 'done c');
    assert.equal((await front.cancel(last.id, ACME)).state, 'succeeded');
    assert.deepEqual(
      scene.starts().map(({ name }) => name),
      ['a', 'c'],
    );
  });

  it('runs for a key that was cancelled and has expired', LIMITED, async (t) => {
    const scene = await startScene(t);
    const [brief, jobs] = [scene.jobs('charge', { keepMs: 1_000, runs: false }), scene.jobs('charge')];
    const { id } = await brief.submit({ name: 'a' }, { ...ACME, key: 'k' });
    await brief.cancel(id, ACME);
    await until(() => jobs.status(id, ACME).catch(({ code }) => code), 'NOT_FOUND');
    await scene.worker();
    assert.equal(await run(jobs, { name: 'b' }, { key: 'k' }), 'done b');
  });

  it('has a file until it succeeds, fails or is cancelled', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('transcribe');
    const requests = [{}, { fails: 'declined' }, { waits: true }, {}].map((more, index) => ({
      name: `${index}`,
      parts: 1,
      ...more,
    }));
    const submitted = await submitAll(jobs, requests, { ...ACME, file: new Blob(['text']) });
    assert.deepEqual(
      scene
        .files()
        .map((path) => path.slice(0, path.lastIndexOf('.')))
        .sort(),
      submitted.map(({ id }) => `${scene.prefix}-StudioService.transcribe/${id}`).sort(),
    );
    assert.equal(readFileSync(join(scene.uploads, scene.files()[0]), 'utf8'), 'text');
    await jobs.cancel(submitted[3].id, ACME);
    await scene.worker();
    await until(() => statesOf(jobs, submitted), ['succeeded', 'failed', 'running', 'cancelled']);
    await until(() => scene.files().length, 1);
    await jobs.cancel(submitted[2].id, ACME);
    await until(() => scene.files(), []);
  });

  it('is not created if its upload breaks off', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('digest');
    async function* broken() {
      yield Buffer.alloc(100_000);
      throw new Error('The disk has failed');
    }
    await assert.rejects(jobs.submit(undefined, { ...ACME, file: broken() }));
    assert.deepEqual([await jobs.list(ACME), scene.files()], [[], []]);
  });

  it('fails with DATA_LOSS if the runner lacks its file', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('digest');
    const { id } = await jobs.submit(undefined, { ...ACME, file: new Blob(['text']) });
    rmSync(join(scene.uploads, scene.files()[0]));
    await scene.worker();
    await assert.rejects(jobs.result(id, ACME), { code: 'DATA_LOSS' });
  });

  it('protects its old file at a start, which removes old files without an open job', LIMITED, async (t) => {
    const scene = await startScene(t);
    const { id } = await scene.jobs('digest').submit(undefined, { ...ACME, file: new Blob(['text']) });
    const [own] = scene.files();
    const [duplicate, orphan, recent] = [id, '0'.repeat(32), 'f'.repeat(32)].map(
      (owner) => `${dirname(own)}/${owner}${own.slice(own.lastIndexOf('.')).replace(/\w/g, '0')}`,
    );
    for (const path of [duplicate, orphan, recent]) writeFileSync(join(scene.uploads, path), 'text');
    for (const [path, minutes] of [
      [own, 61],
      [duplicate, 61],
      [orphan, 61],
      [recent, 50],
    ]) {
      const time = new Date(Date.now() - minutes * 60_000);
      utimesSync(join(scene.uploads, path), time, time);
    }
    scene.jobs('digest');
    await until(() => scene.files().length <= 2);
    await settle();
    assert.deepEqual(scene.files().sort(), [own, recent].sort());
  });

  it('has format 1, and one of a newer format is neither read nor run', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    const [{ id }, other] = await submitAll(jobs, [{ name: 'newer' }, { name: 'other' }]);
    const key = `${scene.prefix}-jobs:StudioService.charge:job:${id}`;
    assert.equal(await scene.redis.use((client) => client.hget(key, 'format')), '1');
    await scene.redis.use((client) => client.hset(key, 'format', 2));
    for (const call of ['status', 'result', 'cancel'])
      await assert.rejects(jobs[call](id, ACME), { code: 'FAILED_PRECONDITION', message: /format/ });
    await scene.worker({ capacity: 2 });
    await jobs.result(other.id, ACME);
    await settle();
    assert.deepEqual(scene.starts('newer'), []);
    // The job is still in the queue for a runner that knows its format.
    await scene.redis.use((client) => client.hset(key, 'format', 1));
    await until(() => scene.starts('newer').length, 1);
  });
});
