import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import type { ClusterMembership } from '../../../../src/cluster/cluster-membership.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { Server } from '../../../../src/node/server.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { CallContext } from '../../../../src/rpc/calls/call-context.ts';
import type { RequestOrStream, StreamOptions } from '../../../../src/rpc/calls/channel.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';
import { startPair } from '../../../support/test-pair.ts';

describe('a stream with `resume`', () => {
  it('leaves a silent worker, also with affinity', async () => {
    const { network, client, workers } = await started(3);
    const items = client.channel().stream(count, Buffer.from('990'), { resume, itemTimeoutMs: 500, affinity: 'key' });
    await network.run(items.next());
    const { server } = workers.find((worker) => worker.server.inFlight > 0) ?? assert.fail('no worker has the call');
    await items.return?.();
    serve(network, server, { silentAfter: 0 });
    const again = client.channel().stream(count, Buffer.from('998'), { resume, itemTimeoutMs: 500, affinity: 'key' });
    assert.deepEqual(await network.run(read(again)), [999, 1_000]);
  });

  it('resumes ahead of calls that have not started', async () => {
    const { network, client, workers } = await started(1);
    const begun: string[] = [];
    async function* handle(request: Uint8Array) {
      begun.push(String(request));
      yield await network.after(1_000, request);
      if (begun.length === 1) throw new RpcError('UNAVAILABLE', 'it broke off');
    }
    const method = rawMethod('Model.chat', 'serverStreaming');
    workers[0]?.server.register(
      { name: 'Model', methods: [{ kind: 'serverStreaming', method, handle }] },
      { capacity: 1 },
    );
    workers[0]?.cluster.setTag('capacity.Model', '1');
    await network.advance(1_000);
    await network.run(
      Promise.all(
        [...'1234'].map((text) => read(client.channel().stream(method, Buffer.from(text), { resume: (same) => same }))),
      ),
    );
    assert.deepEqual(begun, [...'12134']);
  });

  it('does so also when less time is left than a whole stream takes', async () => {
    const { network, client, workers } = await started(1);
    const begun: string[] = [];
    async function* handle(request: Uint8Array) {
      begun.push(String(request));
      yield await network.after(begun.length <= 2 ? 1_000 : 100, request);
      if (begun.length === 2) throw new RpcError('UNAVAILABLE', 'it broke off');
    }
    const method = rawMethod('Model.chat', 'serverStreaming');
    workers[0]?.server.register(
      { name: 'Model', methods: [{ kind: 'serverStreaming', method, handle }] },
      { capacity: 1 },
    );
    workers[0]?.cluster.setTag('capacity.Model', '1');
    await network.advance(1_000);
    const chat = (text: string, timeoutMs: number): Promise<unknown> =>
      read(client.channel().stream(method, Buffer.from(text), { resume: (same) => same, timeoutMs }));
    await network.run(chat('0', 2_000));
    await network.run(Promise.all([chat('1', 2_000), ...[...'234'].map((text) => chat(text, 2_900))]));
    assert.deepEqual(begun, [...'012134']);
  });

  it('holds up no other call while it waits for a worker that is not silent', async () => {
    const { network, client, workers } = await started(2);
    const [silent, full] = workers as [TestNode, TestNode];
    serve(network, silent.server, { silentAfter: 0 });
    const channel = client.channel();
    const methods = [
      { kind: 'serverStreaming', method: count, handle: () => new Promise(() => undefined) as never },
    ] as const;
    full.server.register({ name: count.name.split('.')[0] as string, methods }, { capacity: 1 });
    void client.channel('label=w1').stream(count, Buffer.from('0')).next();
    await network.advance(3_000);
    void read(channel.stream(count, Buffer.from('0'), { resume, itemTimeoutMs: 500 })).catch(() => undefined);
    await network.advance(2_000);
    serve(network, silent.server);
    assert.deepEqual(await network.run(read(channel.stream(count, Buffer.from('999'), { timeoutMs: 1_000 }))), [1_000]);
  });

  it('does not claim that no handler ran when only its later calls were refused', async () => {
    const { network, client, workers } = await started(1);
    const items = client.channel().stream(count, Buffer.from('0'), { resume });
    await network.run(items.next());
    network.crash(workers[0]?.nodeId ?? '');
    await assert.rejects(network.run(read(items), 600_000), { code: 'UNAVAILABLE', notTaken: false });
  });

  it('goes on when silent calls break off after a long time', async () => {
    let calls = 0;
    async function* handle(): AsyncGenerator<Uint8Array> {
      await new Promise<void>((resolve) => network.clock.schedule(700_000, resolve));
      if (++calls < 4) throw new RpcError('UNAVAILABLE', 'As planned');
      yield Buffer.from('1');
    }
    const { network, client } = await startPair([{ kind: 'serverStreaming', method: count, handle }]);
    assert.deepEqual(await network.run(read(client.stream(count, Buffer.from('0'), { resume })), 3_000_000), [1]);
  });

  for (const [options, most] of [
    [{}, 12],
    [{ retryAfterMs: 2_000 }, 4],
  ] as const)
    it(`pauses when each call brings an item and fails with ${JSON.stringify(options)}`, async () => {
      let calls = 0;
      async function* handle(): AsyncGenerator<Uint8Array> {
        yield Buffer.from(String(++calls));
        throw new RpcError('UNAVAILABLE', 'As planned', options);
      }
      const { network, client } = await startPair([{ kind: 'serverStreaming', method: count, handle }]);
      const items = client.stream(count, Buffer.from('0'), {
        resume: (request) => (calls > 50 ? assert.fail('no pause') : request),
        timeoutMs: 5_000,
      });
      await assert.rejects(network.run(read(items)), RpcError);
      assert.ok(calls <= most, `${calls} calls`);
    });

  // Leaving a vanished machine early is no crash, and a stream may do so once an hour.
  for (const [fault, expectedWorkers, cause] of [
    ['kill', 2, 'processes die'],
    ['crash', 3, 'machines vanish'],
  ] as const)
    it(`ends after ${expectedWorkers} workers whose ${cause} with it, whatever it has brought`, async () => {
      const { network, client, workers } = await started(4);
      const reader = read(client.channel().stream(count, Buffer.from('0'), { resume }));
      const failed = assert.rejects(reader, { code: 'UNAVAILABLE', message: /2 workers broke down/ });
      const crashed = new Set<TestNode>();
      for (let second = 0; second < 60; second++) {
        await network.advance(1_000);
        const busy = workers.find((worker) => worker.server.inFlight > 0 && !crashed.has(worker));
        if (busy && crashed.add(busy)) network[fault](busy.nodeId);
      }
      await failed;
      assert.equal(crashed.size, expectedWorkers);
    });

  it('waits for a worker only once', async () => {
    const { network, client } = await started(1);
    const items = client.channel('model=none').stream(count, Buffer.from('0'), { resume });
    await assert.rejects(network.run(read(items), 10_500), { code: 'UNAVAILABLE' });
  });

  it('continues from all items so far, with a function that is async', async () => {
    const { network, client, workers } = await started(2);
    let given: number[] = [];
    const resumeFrom = async (_: unknown, items: readonly Uint8Array[]) => {
      given = items.map((item) => Number(String(item)));
      return network.after(500, Buffer.from(String(items.length)));
    };
    const reader = read(client.channel().stream(count, Buffer.from('0'), { resumeFrom }));
    await network.advance(1_000);
    network.crash((workers.find(({ server }) => server.inFlight > 0) as TestNode).nodeId);
    assert.deepEqual(await network.run(reader, 120_000), numbersTo(1_000));
    assert.ok(given.length > 50);
    assert.deepEqual(given, numbersTo(given.length));
  });

  it('ends at its deadline when its function hangs', async () => {
    const { network, client, workers } = await started(1);
    const reader = read(
      client
        .channel()
        .stream(count, Buffer.from('0'), { resume: () => new Promise(() => undefined), timeoutMs: 5_000 }),
    );
    await network.advance(1_000);
    void workers[0]?.server.close({ graceMs: 0 });
    await assert.rejects(network.run(reader), { code: 'DEADLINE_EXCEEDED', message: /resume function/ });
  });

  it('brings each item once and in order when its workers close one after the other', async () => {
    const { network, client, workers } = await started(4);
    const resumedAfter: string[] = [];
    const reader = read(
      client.channel().stream(count, Buffer.from('0'), { resume, onResume: ({ code }) => resumedAfter.push(code) }),
    );
    const living = new Set(workers);
    while (living.size > 1) {
      await network.advance(1_000);
      const busy = [...living].find(({ server }) => server.inFlight > 0);
      if (busy === undefined || living.size + resumedAfter.length < 4) continue;
      living.delete(busy);
      await network.run(busy.server.close({ graceMs: 100 }));
      network.crash(busy.nodeId);
    }
    assert.deepEqual(await network.run(reader, 120_000), numbersTo(1_000));
    assert.ok(resumedAfter.length >= 2 && resumedAfter.every((code) => code === 'UNAVAILABLE'), resumedAfter.join());
  });

  it('goes on when a worker falls silent, with itemTimeoutMs', async () => {
    const { network, client, workers } = await started(2);
    for (const { server } of workers) serve(network, server, { silentAfter: 50 });
    const items = await network.run(
      read(client.channel().stream(count, Buffer.from('0'), { resume, itemTimeoutMs: 500 })),
      120_000,
    );
    assert.deepEqual(items, numbersTo(1_000));
  });

  it('fails when the server refuses the rest, and when it brings nothing three times', async () => {
    const { network, client, workers } = await started(2);
    const codes = ['INVALID_ARGUMENT', 'UNAVAILABLE'] as const;
    for (const code of codes) {
      let calls = 0;
      for (const { server } of workers) {
        server.registerMethod({
          kind: 'serverStreaming',
          method: count,
          handle: async function* (from: Uint8Array) {
            calls++;
            if (String(from) === '0') yield Buffer.from('1');
            throw new RpcError(code, 'no more');
          },
        });
      }
      const items: number[] = [];
      await assert.rejects(network.run(read(client.channel().stream(count, Buffer.from('0'), { resume }), items)), {
        code,
      });
      assert.deepEqual(items, [1]);
      assert.ok(code === 'INVALID_ARGUMENT' ? calls === 1 : calls > 3, `${calls}`);
    }
  });

  it('has one deadline for all its calls', async () => {
    const { network, client, workers } = await started(2);
    for (const { server } of workers) serve(network, server, { silentAfter: 5 });
    const stream = client.channel().stream(count, Buffer.from('0'), { resume, itemTimeoutMs: 500, timeoutMs: 2_000 });
    const startedAt = network.clock.now();
    await assert.rejects(network.run(read(stream)), { code: 'DEADLINE_EXCEEDED' });
    assert.ok(Math.abs(network.clock.now() - startedAt - 2_000) < 100);
  });

  it('lets a caller replay a stream of requests', async () => {
    const { network, client, workers } = await started(2);
    const echo = rawMethod('W.echo', 'bidirectional');
    for (const { server } of workers)
      server.registerMethod({ kind: 'bidirectional', method: echo, handle: (requests) => requests });
    const from = async function* (first: number): AsyncGenerator<Uint8Array> {
      for (let i = first; i <= 500; i++) {
        await network.after(10, undefined);
        yield Buffer.from(String(i));
      }
    };
    const stream = client.channel().stream(echo, from(1), { resume: (_, last) => from(Number(String(last)) + 1) });
    const reader = read(stream);
    await network.advance(2_000);
    network.crash((workers.find(({ server }) => server.inFlight > 0) as TestNode).nodeId);
    assert.deepEqual(await network.run(reader, 120_000), numbersTo(500));
  });

  it('also goes on with a plain client, when its server has restarted', async () => {
    const network = new TestCluster();
    const node = await network.node('server');
    serve(network, node.server);
    const client = new Client('server:1000', { runtime: network.host('caller') });
    const reader = read(client.stream(count, Buffer.from('0'), { resume }));
    await network.advance(1_000);
    await network.run(node.server.close({ graceMs: 0 }));
    serve(network, (await network.node('server')).server);
    assert.deepEqual(await network.run(reader, 120_000), numbersTo(1_000));
  });

  it('moves without waiting when its handler ends as the server closes', async () => {
    const { network, client, workers } = await started(2);
    for (const { server } of workers) {
      server.registerMethod({
        kind: 'serverStreaming',
        method: count,
        handle: async function* (from: Uint8Array, { closing }: CallContext) {
          for (let i = Number(String(from)) + 1; i <= 1_000; i++) {
            await network.after(10, undefined);
            if (closing.aborted) throw new RpcError('UNAVAILABLE', 'moving');
            yield Buffer.from(String(i));
          }
        },
      });
    }
    const times: number[] = [];
    const items = client.channel().stream(count, Buffer.from('0'), { resume });
    const reader = (async () => {
      for await (const _ of items) times.push(network.clock.now());
    })();
    await network.advance(1_000);
    await network.run(
      (workers.find(({ server }) => server.inFlight > 0) as TestNode).server.close({ graceMs: 60_000 }),
    );
    await network.run(reader);
    assert.equal(times.length, 1_000);
    const gaps = times.slice(1).map((time, i) => time - (times[i] as number));
    assert.ok(Math.max(...gaps) < 300, `${Math.max(...gaps)}`);
  });

  it('is left like any other', async () => {
    const { network, client, workers } = await started(2);
    const stream = client.channel().stream(count, Buffer.from('0'), { resume });
    await network.run(stream.next());
    await network.run(stream.return?.() as Promise<unknown>);
    await network.advance(100);
    assert.deepEqual(
      workers.map(({ server }) => server.inFlight),
      [0, 0],
    );
  });
});

describe('calls at a worker that is expelled', () => {
  async function atW0<T>(begin: (client: ClusterClient) => Promise<T>) {
    const { network, client, workers } = await started(1);
    const outcome = begin(client);
    outcome.catch(() => undefined);
    const other = await network.worker('other', ['director:1000']);
    serve(network, other.server);
    await network.advance(1_000);
    const director = client.registry.source as ClusterMembership;
    return {
      network,
      outcome,
      director,
      w0: workers[0] as TestNode,
      expel: () => network.run(director.security.expel('w0')),
    };
  }
  const EXPELLED = { code: 'UNAVAILABLE', message: /"w0" was expelled/, notTaken: false };

  it('fail and say why', async () => {
    const { network, outcome, w0, expel } = await atW0((client) =>
      read(client.channel().stream(count, Buffer.from('0'))),
    );
    await expel();
    await assert.rejects(network.run(outcome, 100), EXPELLED);
    await network.advance(100);
    assert.equal(w0.server.inFlight, 0);
  });

  it('fail although it left before and was forgotten', async () => {
    const { network, outcome, director, w0, expel } = await atW0((client) =>
      client.callWorker('W.slow', Buffer.from('1e9'), undefined, { timeoutMs: 0 }),
    );
    await network.run(w0.cluster.leave());
    await network.advance(70_000);
    assert.equal(director.node('w0'), undefined);
    await expel();
    await assert.rejects(network.run(outcome, 100), EXPELLED);
  });

  it('go on elsewhere if they are idempotent', async () => {
    const { network, outcome, expel } = await atW0((client) =>
      client.callWorker('W.slow', Buffer.from('1900'), undefined, { idempotent: true }),
    );
    await expel();
    assert.equal(String(await network.run(outcome)), 'other');
  });

  it('go on elsewhere if they can be resumed', async () => {
    const codes: string[] = [];
    const options = { resume, onResume: ({ code }: RpcError) => codes.push(code) };
    const { network, outcome, expel } = await atW0((client) =>
      read(client.channel().stream(count, Buffer.from('0'), options)),
    );
    await expel();
    assert.deepEqual([await network.run(outcome), codes], [numbersTo(1_000), ['UNAVAILABLE']]);
  });
});

/** Counts from the number after the request to 1,000, one every 10 ms. */
const count = rawMethod('W.count', 'serverStreaming');
type Resume = NonNullable<StreamOptions<RequestOrStream<Uint8Array>, Uint8Array>['resume']>;
const resume: Resume = (_, last) => Buffer.from(last);

function serve(network: TestCluster, server: Server, { silentAfter = Number.POSITIVE_INFINITY } = {}): void {
  server.registerMethod({
    kind: 'serverStreaming',
    method: count,
    handle: async function* (from: Uint8Array) {
      for (let i = Number(String(from)) + 1, sent = 0; i <= 1_000; i++, sent++) {
        await network.after(sent < silentAfter ? 10 : 1_000_000, undefined);
        yield Buffer.from(String(i));
      }
    },
  });
}

async function started(
  size: number,
): Promise<{ network: TestCluster; client: ClusterClient; workers: readonly TestNode[] }> {
  const network = new TestCluster();
  const director = await network.node('director', { tuning: { leftRetentionMs: 54_000 } });
  const workers: TestNode[] = [];
  for (let i = 0; i < size; i++) workers.push(await network.worker(`w${i}`, ['director:1000']));
  for (const { server } of workers) serve(network, server);
  await network.advance(1_000);
  return { network, client: new ClusterClient(new WorkerRegistry(director.cluster)), workers };
}

async function read(stream: AsyncIterable<Uint8Array>, items: number[] = []): Promise<number[]> {
  for await (const item of stream) items.push(Number(String(item)));
  return items;
}

function numbersTo(end: number): number[] {
  return Array.from({ length: end }, (_, i) => i + 1);
}
