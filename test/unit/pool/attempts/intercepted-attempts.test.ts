import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Deferred } from '../../../../src/base/util/wait.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { Interceptor } from '../../../../src/rpc/calls/intercepted-call.ts';
import { countTo } from '../../../support/stream-handlers.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

const count = rawMethod('T.count', 'serverStreaming');

describe('a call that waits in the interceptor of a connection', () => {
  it('goes to another worker when its own has left meanwhile, also a stream that waits in a generator', async () => {
    const network = new TestCluster();
    const director = await network.node('director');
    const workers = [await network.worker('w0', ['director:1000']), await network.worker('w1', ['director:1000'])];
    for (const { server } of workers)
      server
        .registerRaw('T.echo', (bytes) => bytes)
        .registerMethod({ kind: 'serverStreaming', method: count, handle: countTo });
    await network.advance(1_000);
    const token = new Deferred<void>();
    const authorize: Interceptor = (next) => async (call) => {
      async function* items(): AsyncGenerator<unknown> {
        await token.promise;
        yield* (await next(call)) as AsyncIterable<unknown>;
      }
      return call.method === count ? items() : token.promise.then(() => next(call));
    };
    const client = new ClusterClient(new WorkerRegistry(director.cluster), {
      connection: { interceptors: [authorize] },
    });
    const answers = Promise.all(['a', 'b', 'c', 'd'].map((text) => client.callWorker('T.echo', Buffer.from(text))));
    const other = new ClusterClient(new WorkerRegistry(director.cluster), {
      connection: { interceptors: [authorize] },
    });
    const firsts = Promise.all([1, 2, 3, 4].map(() => other.channel().stream(count, Buffer.from('1')).next()));
    await network.advance(100);
    await network.run(workers[0]?.server.close() ?? assert.fail());
    await network.advance(1_000);
    token.resolve();
    assert.equal((await network.run(answers)).join(), 'a,b,c,d');
    assert.ok((await network.run(firsts)).every(({ done }) => !done));
  });
});
