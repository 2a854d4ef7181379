import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { CallOptions, Channel } from '../../../../src/rpc/calls/channel.ts';
import { resumedStream } from '../../../../src/rpc/client/resumed-stream.ts';
import { seededRandom } from '../../../../src/testing/fake-clock.ts';
import { TestNetwork } from '../../../../src/testing.ts';
import { isCollected } from '../../../support/collect-garbage.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('a stream of a cluster client', () => {
  for (const [what, options, count] of [
    ['its last item while it waits for the next', {}, 1],
    ['its first item when it has resume', { resume: (request: unknown) => request as Uint8Array }, 3],
  ] as const) {
    it(`lets go of ${what}`, async () => {
      const network = new TestCluster();
      const { cluster } = await network.node('g');
      const { server } = await network.worker('w', ['g:1000']);
      const method = rawMethod('T.feed', 'serverStreaming');
      const handle = async function* (): AsyncGenerator<Uint8Array> {
        for (let sent = 0; ; sent++) yield await network.after(sent < count ? 100 : 60_000, Buffer.alloc(1));
      };
      server.registerMethod({ kind: 'serverStreaming', method, handle });
      await network.advance(2_000);
      const items = new ClusterClient(new WorkerRegistry(cluster)).channel().stream(method, Buffer.alloc(0), options);
      const read = async (): Promise<WeakRef<object>> => new WeakRef((await network.run(items.next())).value);
      const first = await read();
      for (let more = 1; more < count; more++) await read();
      void items.next();
      await network.advance(100);
      assert.ok(await isCollected(first));
      await network.run(Promise.resolve(items.return?.()));
    });
  }
});

describe('a resumed stream', () => {
  it('gives no call a timeout of 0 or less when its deadline passes during a pause', async () => {
    const network = new TestNetwork();
    const timeouts: unknown[] = [];
    const stream = (_method: unknown, _request: unknown, { timeoutMs }: CallOptions): never => {
      timeouts.push(timeoutMs);
      throw new RpcError('UNAVAILABLE', 'The connection was lost');
    };
    const call = {
      method: rawMethod('T.feed', 'serverStreaming'),
      request: Buffer.alloc(0),
      options: { timeoutMs: 50 },
    };
    const items = resumedStream(stream as Channel['stream'], call, { clock: network.clock, random: seededRandom(1) });
    await assert.rejects(network.run(items.next()));
    assert.deepEqual(timeouts, [50, 1]);
  });

  it('ends its call when it is left while it waits for an item', async () => {
    const network = new TestCluster();
    const { cluster } = await network.node('g');
    const { server } = await network.worker('w', ['g:1000']);
    const method = rawMethod('T.feed', 'serverStreaming');
    const handle = async function* (): AsyncGenerator<Uint8Array> {
      yield await network.after(60_000, Buffer.alloc(0));
    };
    server.registerMethod({ kind: 'serverStreaming', method, handle });
    await network.advance(2_000);
    const registry = new WorkerRegistry(cluster);
    const items = new ClusterClient(registry)
      .channel()
      .stream(method, Buffer.alloc(0), { resume: (request) => request });
    const next = items.next();
    await network.advance(100);
    assert.equal(registry.workers()[0]?.callsInFlight, 1);
    await network.run(Promise.resolve(items.return?.()), 100);
    assert.equal((await next).done, true);
    assert.equal(registry.workers()[0]?.callsInFlight, 0);
  });
});
