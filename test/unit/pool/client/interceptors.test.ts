import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { Deferred } from '../../../../src/base/util/wait.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClusterClient, type ClusterClientOptions } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { Interceptor } from '../../../../src/rpc/calls/intercepted-call.ts';
import { intercept } from '../../../../src/rpc/client/channel-interceptors.ts';
import type { Metadata } from '../../../../src/rpc/wire/metadata.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

const seeds = ['director:1000'];
const who = rawMethod('W.who');
const EMPTY = Buffer.alloc(0);

describe('interceptors in a cluster', () => {
  it('of the connections see every attempt, those around a caller see every call', async () => {
    const log: string[] = [];
    const { network, client, workers } = await started(2, { connection: { interceptors: [noting('attempt', log)] } });
    let failures = 1;
    for (const { nodeId, server } of workers) {
      server.registerRaw('W.who', () => {
        if (failures-- > 0) throw new RpcError('UNAVAILABLE', 'not now');
        return Buffer.from(nodeId);
      });
    }
    const caller = intercept(client.channel('role=worker'), [noting('call', log)]);
    await network.run(caller.unary(who, EMPTY, { idempotent: true }));
    assert.deepEqual(log, ['call', 'attempt', 'attempt']);
    await network.run(client.callAllWorkers('W.who', EMPTY));
    assert.equal(log.length, 5);
  });

  it('add metadata to calls of workers, and see what these send back', async () => {
    const { network, client, workers } = await started(1, {
      connection: { interceptors: [(next) => (call) => next({ ...call, metadata: { token: 'secret' } })] },
    });
    workers[0]?.server.registerRaw('W.who', (_, context) => {
      context.setResponseMetadata({ seen: context.metadata.token ?? 'nothing' });
      return EMPTY;
    });
    const heard: Metadata[] = [];
    await network.run(
      client.callWorker('W.who', EMPTY, undefined, {
        onResponseMetadata: (metadata) => void heard.push({ ...metadata }),
      }),
    );
    assert.deepEqual(heard, [{ seen: 'secret' }]);
  });

  it('of a server that refuse every call do not keep it out of its cluster', async () => {
    const refuse = (): never => {
      throw new RpcError('UNAUTHENTICATED', 'nobody comes in');
    };
    const network = new TestCluster();
    const interceptors = [() => refuse];
    const director = await network.node('director', {}, { interceptors });
    await network.worker('w0', seeds, { interceptors });
    const registry = new WorkerRegistry(director.cluster);
    await network.advance(1_000);
    assert.equal(registry.workerCount(), 1);
    await assert.rejects(network.run(new ClusterClient(registry).callWorker('W.who', EMPTY)), {
      code: 'UNAUTHENTICATED',
    });
  });
});

describe('a call that waits in an interceptor of its client', () => {
  const places = {
    'of the connections': async (interceptors: Interceptor[]) => {
      const pool = await started(1, { connection: { interceptors } });
      return { ...pool, channel: pool.client.channel() };
    },
    'around the channel': async (interceptors: Interceptor[]) => {
      const pool = await started(1, {});
      return { ...pool, channel: intercept(pool.client.channel(), interceptors) };
    },
  };
  for (const [place, start] of Object.entries(places)) {
    it(`${place} ends with its timeout or signal, and is not sent later`, async () => {
      const token = new Deferred<void>();
      const { network, channel, workers } = await start([
        (next) => (call) => token.promise.then(() => next({ ...call })),
      ]);
      let handled = 0;
      workers[0]?.server.registerRaw('W.who', () => Buffer.alloc(++handled));
      await assert.rejects(network.run(channel.unary(who, EMPTY), 31_000), {
        code: 'DEADLINE_EXCEEDED',
        message: /in an interceptor/,
      });
      const controller = new AbortController();
      const item = channel.stream(rawMethod('W.watch', 'serverStreaming'), EMPTY, { signal: controller.signal }).next();
      await network.advance(60_000);
      controller.abort();
      await assert.rejects(network.run(item), { code: 'CANCELLED' });
      token.resolve();
      await network.run(channel.unary(who, EMPTY));
      assert.equal(handled, 1);
    });
  }
});

function noting(what: string, log: string[]): Interceptor {
  return (next) => (call) => {
    log.push(what);
    return next(call);
  };
}

async function started(
  count: number,
  options: ClusterClientOptions,
): Promise<{ readonly network: TestCluster; readonly client: ClusterClient; readonly workers: readonly TestNode[] }> {
  const network = new TestCluster();
  const director = await network.node('director');
  const workers: TestNode[] = [];
  for (let i = 0; i < count; i++) workers.push(await network.worker(`w${i}`, seeds));
  await network.advance(1_000);
  return { network, client: new ClusterClient(new WorkerRegistry(director.cluster), options), workers };
}
