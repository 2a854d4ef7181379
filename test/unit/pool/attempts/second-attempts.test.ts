// When an idempotent call may get a second attempt, and when it must not.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { waitFor } from '../../../../src/base/util/wait.ts';
import { defineService, RpcError, stream } from '../../../../src/index.ts';
import { collect, Mesh } from '../../../support/mesh.ts';

const Jobs = defineService('Jobs', {
  run: { input: z.string(), output: z.string(), idempotent: true },
  upload: { input: stream(z.string()), output: z.string(), idempotent: true },
});

/** Starts the workers `a` and `b`. `handle` gets the request, the worker's id and the signal. */
async function start(handle, { workers, capacity } = {}) {
  const mesh = new Mesh();
  const caller = await mesh.node('seed', { workers });
  for (const nodeId of 'ab') {
    const handler = (request, { signal }) => {
      mesh.runs.push(nodeId);
      return handle(request, nodeId, signal);
    };
    const services = [{ ...Jobs.implement({ run: handler, upload: handler }), capacity }];
    await mesh.node(nodeId, { services, tags: { role: 'worker' } });
  }
  const sleep = (ms, signal) => waitFor(undefined, { clock: mesh.network.clock, ms, signal });
  return { mesh, sleep, network: mesh.network, jobs: caller.client(Jobs) };
}

describe('an idempotent upload from a generator', () => {
  it('stays at a worker that was declared failed, because another worker would get only its rest', async () => {
    const { mesh, sleep, network, jobs } = await start(async (parts) => (await collect(parts)).join(''));
    async function* parts() {
      for (const part of 'abcdefghijklmnop') yield await sleep(1_000).then(() => part);
    }
    const response = jobs.upload(parts());
    await network.advance(2_500);
    network.freeze(mesh.runs[0]);
    await network.advance(10_000);
    network.thaw(mesh.runs[0]);
    assert.deepEqual([await network.run(response), mesh.runs.length], ['abcdefghijklmnop', 1]);
  });

  it('is not retried after a handler has failed, even if that handler has read nothing', async () => {
    const { mesh, jobs } = await start(() => {
      throw new RpcError('UNAVAILABLE', 'The disk is gone');
    });
    async function* parts() {
      await new Promise((done) => mesh.network.clock.schedule(100, done));
      yield* 'abc';
    }
    assert.deepEqual([(await mesh.failure(jobs.upload(parts()))).code, mesh.runs.length], ['UNAVAILABLE', 1]);
  });
});

describe('with hedging', () => {
  it('a slow upload is not sent to a second worker', async () => {
    const handle = async (parts) => {
      const [text] = await collect(parts);
      await sleep(text === 'slow' ? 2_000 : 10);
      return text;
    };
    const { mesh, sleep, network, jobs } = await start(handle, { workers: { hedging: true } });
    for (let i = 0; i < 200; i++) await network.run(jobs.upload(['quick']));
    mesh.runs.length = 0;
    assert.deepEqual([await network.run(jobs.upload(['slow'])), mesh.runs.length], ['slow', 1]);
  });

  it("the second worker's verdict on the request ends the call, although the first worker hangs", async () => {
    const handle = async (request, _nodeId, signal) => {
      if (request === 'unknown' && mesh.runs.length > 1) throw new RpcError('NOT_FOUND', 'No such job');
      await sleep(request === 'unknown' ? 3_600_000 : 10, signal);
      return request;
    };
    const { mesh, sleep, network, jobs } = await start(handle, { workers: { hedging: true } });
    for (let i = 0; i < 200; i++) await network.run(jobs.run('known'));
    mesh.runs.length = 0;
    const { code } = await mesh.failure(jobs.run('unknown'));
    assert.deepEqual([code, mesh.runs.length], ['NOT_FOUND', 2]);
  });
});

describe('the second attempt of a call whose worker was declared failed', () => {
  it('gets the next free slot of a worker that other callers keep full', async () => {
    const handle = async (_request, nodeId) => {
      await sleep(mesh.runs.length === 1 ? 3_600_000 : 200);
      return nodeId;
    };
    const { mesh, sleep, network, jobs } = await start(handle, { capacity: 1 });
    const otherCaller = (await mesh.node('other')).client(Jobs);
    const response = jobs.run('mine');
    await network.advance(100);
    const [frozenId, healthyId] = mesh.runs[0] === 'a' ? 'ab' : 'ba';
    network.freeze(frozenId);
    // These calls take 20 s, and the frozen worker is declared failed after about 5 s.
    const otherCalls = (async () => {
      for (let i = 0; i < 100; i++) await otherCaller.run('other', { nodeId: healthyId });
    })();
    assert.equal(await network.run(response), healthyId);
    assert.ok(mesh.runs.length < 50, `The call waited for ${mesh.runs.length} others`);
    await network.run(otherCalls);
  });
});
