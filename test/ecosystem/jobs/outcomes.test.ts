import assert from 'node:assert/strict';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { library } from './installed.ts';
import { ACME, FEW_TOGETHER, LIMITED, startScene, until } from './scene.ts';

const { HttpGateway, metricsText, RpcError } = library;

/** Returns the outcomes that the scene's node reports for a row such as `job:StudioService.charge`. */
function outcomesOf(scene, row: string) {
  return scene.node.server.serviceMeters.demand().find(({ name }) => name === row)?.outcomes;
}

const oneFault = (cause: string) => ({ ended: 1, faults: 1, causes: [[cause, 1]] });

async function post(url: string, body: object): Promise<number> {
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(url, { method: 'POST', headers, body: JSON.stringify(body) });
  await response.text();
  return response.status;
}

describe('the outcomes of submissions', FEW_TOGETHER, () => {
  for (const host of ['node', 'pool'])
    it(`of a ${host} name a Redis that is unfit, and have a metric of their own`, LIMITED, async (t) => {
      const scene = await startScene(t, { redis: ['--appendonly', 'no'] });
      const jobs = scene.jobs('charge', { target: host === 'pool' ? scene.pool() : scene.node });
      await assert.rejects(jobs.submit({ name: 'a' }, ACME));
      await until(
        () => outcomesOf(scene, 'submit:StudioService.charge'),
        oneFault('Redis is unfit, as the log explains'),
      );
      const metrics = metricsText(scene.node.server);
      assert.match(
        metrics,
        /^rpcnet_jobs_operations_total\{rpc_method="StudioService.charge",operation="submission",error_type="fault"\} 1$/m,
      );
      assert.doesNotMatch(metrics, /submit:/);
    });

  it("include a fault in the route's function, but not one in the login", LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge');
    let isLoginDown = false;
    const authenticate = () => (isLoginDown ? Promise.reject(new Error('The login is down')) : ACME);
    const gateway = new HttpGateway(scene.node, { authenticate, logger: scene.logger });
    gateway.routes('/jobs', jobs.methods, { submit: () => Promise.reject(new RpcError('UNAVAILABLE', 'No quota')) });
    const url = `${await scene.listen(gateway)}/jobs/submit`;
    assert.equal(await post(url, { name: 'a' }), 503);
    isLoginDown = true;
    assert.equal(await post(url, { name: 'a' }), 500);
    assert.deepEqual(outcomesOf(scene, 'submit:StudioService.charge'), oneFault('error UNAVAILABLE at the gateway'));
    assert.match(metricsText(scene.node.server), /^rpcnet_jobs_failed_submissions_total\{.*\} 1$/m);
    await until(() => outcomesOf(scene, 'http:')?.causes, [['error INTERNAL at the gateway', 1]]);
  });

  it("have no fault for the caller's own mistakes and limits", LIMITED, async (t) => {
    const scene = await startScene(t);
    const jobs = scene.jobs('charge', { runs: false, maxOpenJobs: 1, maxBytes: 2_000 });
    await jobs.submit({ name: 'a' }, ACME);
    for (const request of [{ name: 'b' }, { name: 1 }, { name: 'x'.repeat(3_000) }])
      await assert.rejects(jobs.submit(request, ACME));
    assert.deepEqual(outcomesOf(scene, 'submit:StudioService.charge'), { ended: 4, faults: 0 });
  });
});

describe('the outcomes of jobs', FEW_TOGETHER, () => {
  it('count a bug as a fault, a typed error as none, and a cancelled job not at all', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('charge');
    const { id } = await jobs.submit({ name: 'cancelled', waits: true }, ACME);
    await until(() => scene.starts('cancelled').length, 1);
    await jobs.cancel(id, ACME);
    await until(() => scene.isAborted('cancelled'));
    for (const fails of [undefined, 'declined', 'INTERNAL'])
      await jobs.result((await jobs.submit({ name: 'a', fails }, ACME)).id, ACME).catch(() => undefined);
    await jobs.close();
    assert.deepEqual(outcomesOf(scene, 'job:StudioService.charge'), { ...oneFault('error INTERNAL'), ended: 3 });
  });

  it('name a missing upload, for which no call is made', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    await scene.jobs('digest', { runs: false }).submit(undefined, { ...ACME, file: new Blob(['text']) });
    scene.jobs('digest', { files: join(scene.folder, 'elsewhere') });
    await until(
      () => outcomesOf(scene, 'job:StudioService.digest'),
      oneFault('a runner does not find the uploaded files'),
    );
  });

  it('name a definition that has changed since the submission', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const { charge } = library.studio.methods;
    const former = { ...charge, fingerprint: 'a'.repeat(16), schema: { ...charge.schema, request: 'string' } };
    await scene.jobs(former, { runs: false }).submit({ name: 'a' }, ACME);
    scene.jobs({ ...charge, fingerprint: 'b'.repeat(16) });
    await until(
      () => outcomesOf(scene, 'job:StudioService.charge'),
      oneFault('jobs were stored with another definition'),
    );
  });

  it('name a worker that has crashed', LIMITED, async (t) => {
    const scene = await startScene(t);
    const worker = await scene.spawn('worker');
    await scene.jobs('charge').submit({ name: 'a', waits: true }, ACME);
    await until(() => scene.starts('a').length, 1);
    await worker.kill();
    await until(() => outcomesOf(scene, 'job:StudioService.charge'), oneFault('worker or runner lost'));
  });

  it('do not grow when a page reads the error of a failed job', LIMITED, async (t) => {
    const scene = await startScene(t);
    await scene.worker();
    const jobs = scene.jobs('charge');
    const { id } = await jobs.submit({ name: 'a', fails: 'DATA_LOSS' }, ACME);
    const gateway = new HttpGateway(scene.node, { authenticate: () => ACME, logger: scene.logger });
    gateway.routes('/jobs', jobs.methods, { result: true });
    assert.equal(await post(`${await scene.listen(gateway)}/jobs/result`, { id }), 500);
    await jobs.close();
    assert.deepEqual(outcomesOf(scene, 'job:StudioService.charge'), oneFault('error DATA_LOSS'));
    await until(() => outcomesOf(scene, 'http:')?.ended > 0);
    assert.doesNotMatch(`${outcomesOf(scene, 'http:').causes}`, /DATA_LOSS/);
  });
});
