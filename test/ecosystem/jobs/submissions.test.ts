import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { describe, it, type TestContext } from 'node:test';
import { ACME, FEW_TOGETHER, hashOf, idsOf, LIMITED, page, settle, startScene, until } from './scene.ts';

const TASK = { name: 'a', parts: 1 };
const file = new Blob(['text']);
const TRANSCRIPT = { index: 0, text: hashOf('text') };

/** Starts a proxy in front of the scene's Redis, which can lose the reply to the command that stores a job. */
async function startLossyProxy(t: TestContext, scene) {
  const proxy = { url: '', losesNextReply: false, staysDownAfterLoss: false, isDown: false };
  const sockets = new Set<Socket>();
  const server = createServer((client) => {
    client.on('error', () => undefined);
    if (proxy.isDown) {
      client.destroy();
      return;
    }
    const redis = connect(Number(new URL(scene.redis.url).port), '127.0.0.1');
    sockets.add(client);
    redis.on('error', () => client.destroy()).pipe(client);
    client.on('close', () => redis.resume().end());
    client.on('data', (bytes) => {
      redis.write(bytes);
      if (!proxy.losesNextReply || !bytes.includes('\r\ncreate\r\n')) return;
      proxy.losesNextReply = false;
      proxy.isDown = proxy.staysDownAfterLoss;
      client.destroy();
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  proxy.url = `redis://127.0.0.1:${server.address().port}`;
  return proxy;
}

/** After this, a submission neither checks the settings of Redis nor stores the method's definition. */
async function warmUp(jobs): Promise<void> {
  const other = { tenant: 'other' };
  await jobs.cancel((await jobs.submit(TASK, { ...other, file })).id, other);
}

/** `jobs` loses the reply to its next submission, and `direct` reaches Redis without the proxy. */
async function startWithLoss(t: TestContext, { staysDown = false, ...options } = {}) {
  const scene = await startScene(t);
  const proxy = await startLossyProxy(t, scene);
  const jobs = scene.jobs('transcribe', { redis: proxy.url, runs: false, ...options });
  await warmUp(jobs);
  proxy.losesNextReply = true;
  proxy.staysDownAfterLoss = staysDown;
  return { scene, proxy, jobs, direct: scene.jobs('transcribe') };
}

async function assertRunsOnce(scene, jobs, id: string): Promise<void> {
  assert.deepEqual(idsOf(await jobs.list(ACME)), [id]);
  assert.equal(scene.files().length, 1);
  await scene.worker();
  assert.deepEqual(await jobs.result(id, ACME), TRANSCRIPT);
  assert.equal(scene.starts().length, 1);
}

/** A page whose browser sends each request to `first`, drops the response, and sends it again to `second`. */
function repeatingPage(first: string, second: string) {
  async function sendTwice(url: string, init: RequestInit): Promise<Response> {
    const dropped = await fetch(url, init);
    assert.ok(dropped.ok, await dropped.text());
    return fetch(url.replace(first, second), init);
  }
  return page(first, 'acme', { fetch: sendTwice });
}

describe('one submission', FEW_TOGETHER, () => {
  it('makes one job, which has its file, if the reply of Redis is lost', LIMITED, async (t) => {
    const { scene, proxy, jobs, direct } = await startWithLoss(t);
    const { id } = await jobs.submit(TASK, { ...ACME, file });
    assert.equal(proxy.losesNextReply, false);
    await assertRunsOnce(scene, direct, id);
  });

  it('with a key throws UNAVAILABLE after a lost reply, and can be repeated', LIMITED, async (t) => {
    const { scene, jobs, direct } = await startWithLoss(t);
    const options = { ...ACME, key: 'k', file };
    await assert.rejects(jobs.submit(TASK, options), { code: 'UNAVAILABLE', retryable: true });
    await assertRunsOnce(scene, direct, (await direct.submit(TASK, options)).id);
  });

  it('throws UNKNOWN with the id of its job if Redis never answers', LIMITED, async (t) => {
    const { scene, jobs, direct } = await startWithLoss(t, { staysDown: true, keepMs: 1_000 });
    const { code, retryable, message } = await jobs.submit(TASK, { ...ACME, file }).catch((error) => error);
    assert.deepEqual({ code, retryable }, { code: 'UNKNOWN', retryable: false });
    await assertRunsOnce(scene, direct, /[\da-f]{32}/.exec(message)[0]);
  });

  it('throws UNKNOWN if its signal aborts while the reply of Redis is missing', LIMITED, async (t) => {
    const { proxy, jobs } = await startWithLoss(t, { staysDown: true });
    const caller = new AbortController();
    const outcome = jobs.submit(TASK, { ...ACME, file, signal: caller.signal }).catch((error) => error);
    await until(() => proxy.isDown);
    caller.abort();
    proxy.isDown = false;
    assert.equal((await outcome).code, 'UNKNOWN');
  });

  it('throws UNAVAILABLE and leaves nothing if Redis hangs before it', LIMITED, async (t) => {
    const scene = await startScene(t, { redis: [] });
    const jobs = scene.jobs('transcribe', { runs: false });
    await warmUp(jobs);
    scene.redis.freeze();
    await assert.rejects(jobs.submit(TASK, { ...ACME, file }), { code: 'UNAVAILABLE', retryable: true });
    await scene.redis.start();
    await until(() => jobs.list(ACME), []);
    assert.deepEqual(scene.files(), []);
  });

  for (const [where, secondIndex] of [
    ['the same gateway', 0],
    ['another gateway', 1],
  ]) {
    const start = async (t, name: string) => {
      const scene = await startScene(t);
      const jobs = scene.jobs(name);
      const urls = [await scene.gateway({ jobs }), await scene.gateway({ jobs: scene.jobs(name) })];
      return { scene, jobs, api: repeatingPage(`${urls[0]}/jobs`, `${urls[secondIndex]}/jobs`) };
    };

    it(`makes one job if the browser repeats it at ${where}, and an equal one makes another`, LIMITED, async (t) => {
      const { jobs, api } = await start(t, 'charge');
      const first = await api.call('submit', { name: 'a' });
      const second = await api.call('submit', { name: 'a' });
      assert.deepEqual(idsOf(await jobs.list(ACME)), [second.id, first.id]);
    });

    it(`makes one job and one file if the browser repeats its upload at ${where}`, LIMITED, async (t) => {
      const { scene, jobs, api } = await start(t, 'transcribe');
      await assertRunsOnce(scene, jobs, (await api.call('submit', TASK, { file })).id);
    });
  }

  it('leaves no job and no file if its signal aborts before the job is stored', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('transcribe');
    await assert.rejects(jobs.submit(TASK, { ...ACME, file, signal: AbortSignal.abort() }), { code: 'CANCELLED' });
    const caller = new AbortController();
    async function* abortAtTheEnd() {
      yield Buffer.from('text');
      caller.abort();
    }
    const submission = jobs.submit(TASK, { ...ACME, file: abortAtTheEnd(), signal: caller.signal });
    await assert.rejects(submission, { code: 'CANCELLED' });
    assert.deepEqual(await jobs.list(ACME), []);
    assert.deepEqual(scene.files(), []);
  });

  it('keeps its job if its signal aborts afterwards', LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('transcribe');
    const caller = new AbortController();
    const { id } = await jobs.submit(TASK, { ...ACME, file, signal: caller.signal });
    caller.abort();
    await assertRunsOnce(scene, jobs, id);
  });

  it('is refused if its signal is not an AbortSignal', LIMITED, async (t) => {
    const jobs = (await startScene(t)).jobs('charge');
    const submission = jobs.submit({ name: 'a' }, { ...ACME, signal: new AbortController() });
    await assert.rejects(submission, { code: 'INVALID_ARGUMENT', message: /signal/ });
  });

  it('leaves no job and no file if its page has gone before the job is stored', LIMITED, async (t) => {
    const scene = await startScene(t, { redis: [] });
    const jobs = scene.jobs('transcribe', { runs: false });
    const api = page(`${await scene.gateway({ jobs })}/jobs`);
    await warmUp(jobs);
    scene.redis.freeze();
    const tab = new AbortController();
    const outcome = api.call('submit', TASK, { file, signal: tab.signal }).catch((error) => error);
    await until(() => scene.files().length, 1);
    tab.abort();
    await outcome;
    await settle();
    await scene.redis.start();
    await until(() => scene.files(), []);
    await until(() => jobs.list(ACME), []);
  });
});
