import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { CallOptions } from '../../../../src/rpc/calls/channel.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('a worker that throws', () => {
  it('gets few calls after its fifth failure', async () => {
    const { callsAt, work, call } = await twoWorkers();
    work.w0 = () => Promise.reject(new RpcError('UNAVAILABLE', 'no GPU'));
    await call(60, { idempotent: true });
    assert.ok(callsAt.w0 >= 5 && callsAt.w0 <= 10, `${callsAt.w0} of 60 calls`);
  });

  it('gets three attempts of a call, together with the other one that throws', async () => {
    const { callsAt, work, call } = await twoWorkers();
    work.w0 = work.w1 = () => Promise.reject(new RpcError('UNAVAILABLE', 'no GPU'));
    await assert.rejects(call(1, { idempotent: true }), { code: 'UNAVAILABLE' });
    assert.equal(callsAt.w0 + callsAt.w1, 3);
  });
});

describe('a worker that asks for a pause', () => {
  it('is not asked by the next calls, and gets calls again after the pause', async () => {
    const { network, client, workers, callsAt, call } = await twoWorkers();
    workers[0].server.admission.setReadOnly('it has no quorum');
    await call(10);
    assert.equal(client.stats().attempts.failover, 1);
    workers[0].server.admission.setReadOnly(undefined);
    await network.advance(10_000);
    await call(10);
    assert.equal(callsAt.w0, 5);
  });
});

describe('a worker whose calls are all overdue', () => {
  it('is avoided although it responds to each', async () => {
    const { network, callsAt, work, call } = await twoWorkers();
    await call(30);
    work.w0 = () => network.after(150, EMPTY);
    callsAt.w0 = 0;
    await call(60);
    assert.ok(callsAt.w0 <= 10, `${callsAt.w0} of 60 calls`);
  });

  it('is excused ten times if another worker took as long lately, and then avoided', async () => {
    const { network, callsAt, work, call } = await twoWorkers();
    await call(30);
    const usual = work.w1;
    work.w1 = () => network.after(200, EMPTY);
    await call(2);
    work.w1 = usual;
    work.w0 = () => network.after(150, EMPTY);
    callsAt.w0 = 0;
    await call(80);
    assert.ok(callsAt.w0 >= 15 && callsAt.w0 <= 22, `${callsAt.w0} of 80 calls`);
  });
});

describe('a worker at which resumed streams are quiet', () => {
  it('is not avoided', async () => {
    const { network, client, workers } = await twoWorkers();
    const watch = rawMethod('W.watch', 'serverStreaming');
    for (const { server, nodeId } of workers) {
      async function* handle(request: Uint8Array): AsyncGenerator<Uint8Array> {
        yield await network.after(String(request) === 'rest' ? 5_000 : 10, EMPTY);
        if (String(request) === 'all' && nodeId === 'w0') throw new RpcError('UNAVAILABLE', 'the source is gone');
      }
      server.registerMethod({ kind: 'serverStreaming', method: watch, handle });
    }
    let items = 0;
    async function read(request: string): Promise<void> {
      for await (const _ of client.channel().stream(watch, Buffer.from(request), { resume: () => Buffer.from('rest') }))
        items++;
    }
    for (let i = 0; i < 30; i++) await network.run(read('one'));
    items = 0;
    const reading = Promise.all([read('all'), read('all')]);
    for (let ms = 0; ms < 5_000; ms += 50) {
      await network.advance(50);
      assert.deepEqual(client.stats().ejectedWorkers, [], `after ${ms} ms`);
    }
    await network.run(reading);
    assert.equal(items, 3);
  });
});

/** Two workers that get calls in turn. A call takes 10 ms, until a test changes the worker's `work`. */
async function twoWorkers() {
  const network = new TestCluster();
  const director = await network.node('director');
  const workers = [
    await network.worker('w0', ['director:1000']),
    await network.worker('w1', ['director:1000']),
  ] as const;
  const work = { w0: () => network.after(10, EMPTY), w1: () => network.after(10, EMPTY) };
  const callsAt = { w0: 0, w1: 0 };
  for (const [index, nodeId] of (['w0', 'w1'] as const).entries())
    workers[index]?.server.registerRaw('W.work', () => {
      callsAt[nodeId]++;
      return work[nodeId]();
    });
  await network.advance(1_000);
  const client = new ClusterClient(new WorkerRegistry(director.cluster, 'roundRobin'));
  /** Makes calls one after the other. */
  async function call(count: number, options?: CallOptions): Promise<void> {
    for (let i = 0; i < count; i++) await network.run(client.callWorker('W.work', EMPTY, undefined, options));
  }
  return { network, client, workers, work, callsAt, call };
}

const EMPTY = Buffer.alloc(0);
