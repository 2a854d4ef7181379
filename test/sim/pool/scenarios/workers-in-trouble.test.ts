import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import type { Transport } from '../../../../src/base/interfaces/transport.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import type { Strategy, StrategyName } from '../../../../src/pool/routing/strategies.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import type { ServerOptions } from '../../../../src/rpc/server/server-options.ts';
import type { MethodRegistration } from '../../../../src/rpc/services/service.ts';
import { countBytes } from '../../../support/stream-handlers.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('a healthy worker', () => {
  for (const [what, request, options] of [
    ['too little time', '20', { timeoutMs: 5 }],
    ['one affinity key and a request that breaks its handler', 'poison', { affinity: 'mine' }],
  ] as const) {
    it(`is not avoided because of calls with ${what}`, async () => {
      const { network, client, workers, load } = await poolOf(4);
      for (const { server } of workers)
        server.registerRaw('W.slow', (ms) => network.after(JSON.parse(String(ms)), EMPTY));
      await load({ callers: 8, ms: 1_000 });
      const honest = load({ callers: 8, ms: 3_000 });
      const avoided = new Set<string>();
      const attack = async (): Promise<void> => {
        for (let round = 0; round < 20; round++) {
          const call = (): Promise<unknown> => client.callWorker('W.slow', Buffer.from(request), undefined, options);
          await Promise.allSettled(Array.from({ length: round === 0 ? 1 : 10 }, call));
          for (const nodeId of client.stats().ejectedWorkers) avoided.add(nodeId);
          await network.after(100, undefined);
        }
      };
      await Promise.all([honest, attack()]);
      assert.deepEqual([...avoided], []);
    });
  }

  it('gets more calls than slower ones when all answer most calls with an error', async () => {
    const { network, workers, load } = await poolOf(4);
    let [all, atFast] = [0, 0];
    for (const [index, { server }] of workers.entries()) {
      server.registerRaw('W.slow', async () => {
        if (index === 0) atFast++;
        if ((await network.after(index === 0 ? 20 : 60, all++)) % 3 === 0) return EMPTY;
        throw new RpcError('NOT_FOUND', 'not in the cache');
      });
    }
    await load({ callers: 8, ms: 3_000 });
    assert.ok(atFast > 0.4 * all, `${atFast} of ${all} calls`);
  });

  for (const how of ['stall', 'fail', 'are aborted with an error']) {
    it(`is not avoided because of uploads that ${how}`, async () => {
      const { network, client, workers, load } = await poolOf(4);
      const method = rawMethod('W.upload', 'clientStreaming');
      const handle = async (items: AsyncIterable<Uint8Array>): Promise<Uint8Array> =>
        network.after(20, await countBytes(items));
      for (const { server } of workers) server.registerMethod({ kind: 'clientStreaming', method, handle });
      const avoided = new Set<string>();
      const upload = async (
        items: Iterable<Uint8Array> | AsyncIterable<Uint8Array> = [EMPTY],
        options = {},
      ): Promise<string> => {
        for (const nodeId of client.stats().ejectedWorkers) avoided.add(nodeId);
        return String(await client.channel().unary(method, items, { timeoutMs: 500, ...options }));
      };
      let sent = 0;
      const spoil = (): Promise<string> => {
        const controller = new AbortController();
        async function* items(): AsyncGenerator<Uint8Array> {
          yield EMPTY;
          const error = await network.after(
            how === 'stall' ? 600 : 10,
            new RpcError('UNAVAILABLE', 'another server is down'),
          );
          if (how === 'fail') throw error;
          controller.abort(error);
        }
        return upload(items(), { signal: controller.signal, affinity: { prefixOf: `${'x'.repeat(64)}${sent++}` } });
      };
      await load({ callers: 4, ms: 500, call: upload });
      await Promise.all([
        load({ callers: 4, ms: 1_500, call: upload }),
        load({ callers: how === 'stall' ? 40 : 4, ms: 1_500, call: spoil }),
      ]);
      assert.deepEqual([...avoided], []);
    });
  }

  it('is not avoided because of streams that time out after their first item', async () => {
    const { network, client, workers, load } = await poolOf(4);
    const method = rawMethod('W.tokens', 'serverStreaming');
    async function* handle(): AsyncGenerator<Uint8Array> {
      yield EMPTY;
      yield await network.after(400, EMPTY);
    }
    for (const { server } of workers) server.registerMethod({ kind: 'serverStreaming', method, handle });
    const avoided = new Set<string>();
    const read = async (options = {}): Promise<string> => {
      for (const nodeId of client.stats().ejectedWorkers) avoided.add(nodeId);
      for await (const _ of client.channel().stream(method, EMPTY, options));
      return '';
    };
    await load({ callers: 8, ms: 1_500, call: read });
    let sent = 0;
    const hurry = (): Promise<string> => read({ timeoutMs: 150, affinity: { prefixOf: `${'x'.repeat(64)}${sent++}` } });
    await Promise.all([load({ callers: 8, ms: 3_000, call: read }), load({ callers: 3, ms: 3_000, call: hurry })]);
    assert.deepEqual([...avoided], []);
  });
});

describe('a worker that fails', () => {
  for (const strategy of ['leastConnections', 'roundRobin'] as const) {
    it(`at once does not attract the calls of others (${strategy})`, async () => {
      const pool = await poolOf(4, strategy);
      pool.workers[0]?.server.registerRaw('W.slow', () => {
        throw new Error('out of memory');
      });
      const { answers, errors } = await pool.load({ callers: 8, ms: 6_000 });
      assert.ok(errors.length < 0.03 * answers.length, `${errors.length} failed, ${answers.length} answered`);
    });
  }

  for (const [code, failing] of [
    ['RESOURCE_EXHAUSTED', 1],
    ['PERMISSION_DENIED', 1],
    ['CANCELLED', 1],
    ['INTERNAL', 3],
  ] as const) {
    it(`at once and is not ejected gets no more than its share (${code} at ${failing} of 4)`, async () => {
      const pool = await poolOf(4);
      for (const { server } of pool.workers.slice(0, failing))
        server.registerRaw('W.slow', () => Promise.reject(new RpcError(code, 'no luck')));
      const { answers, errors } = await pool.load({ callers: 8, ms: 3_000 });
      const share = errors.length / (errors.length + answers.length);
      assert.ok(share < failing / 4 + 0.03, `${errors.length} failed, ${answers.length} answered`);
    });
  }

  it('at once and is not ejected stays a candidate for a strategy of the application', async () => {
    const pool = await poolOf(4, { name: 'first', pick: ([first]) => first as never });
    pool.workers[0]?.server.registerRaw('W.slow', () => Promise.reject(new RpcError('NOT_FOUND', 'no luck')));
    assert.deepEqual((await pool.load({ callers: 1, ms: 200 })).answers, []);
  });

  for (const kind of ['clientStreaming', 'bidirectional'] as const) {
    it(`by hanging while its caller takes time too gets few calls (${kind})`, async () => {
      const { network, client, workers, load } = await poolOf(4, 'roundRobin');
      const method = rawMethod('W.slowly', kind);
      let hanging = '';
      for (const { server, nodeId } of workers) {
        const answer = (): Promise<Uint8Array> => network.after(nodeId === hanging ? 5_000 : 20, EMPTY);
        const upload = (items: AsyncIterable<Uint8Array>): Promise<Uint8Array> => countBytes(items).then(answer);
        async function* chat(items: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
          for await (const _ of items) yield await answer();
        }
        server.registerMethod({ kind, method, handle: kind === 'bidirectional' ? chat : upload } as MethodRegistration);
      }
      async function* requests(): AsyncGenerator<Uint8Array> {
        yield EMPTY;
        await network.after(kind === 'bidirectional' ? 800 : 400, undefined);
      }
      const call = async (): Promise<string> => {
        if (kind === 'bidirectional')
          for await (const _ of client.channel().stream(method, requests(), { timeoutMs: 700 })) break;
        else await client.channel().unary(method, requests(), { timeoutMs: 700 });
        return '';
      };
      await load({ callers: 8, ms: kind === 'bidirectional' ? 200 : 3_000, call });
      hanging = 'w0';
      const { answers, errors } = await load({ callers: 8, ms: kind === 'bidirectional' ? 4_000 : 15_000, call });
      assert.ok(errors.length < 0.1 * answers.length, `${errors.length} failed, ${answers.length} answered`);
    });
  }

  for (const how of ['error', 'silence', 'slowness']) {
    it(`in the middle of streams gets few of them (${how})`, async () => {
      const pool = await poolOf(4);
      const tokens = rawMethod('W.tokens', 'serverStreaming');
      for (const { server, nodeId } of pool.workers) {
        server.registerMethod({
          kind: 'serverStreaming',
          method: tokens,
          handle: async function* () {
            yield Buffer.from(nodeId);
            if (nodeId === 'w0' && how === 'error') throw new RpcError('UNAVAILABLE', 'the model is gone');
            const pauseMs = how === 'silence' ? 5_000 : 80;
            for (let i = 0; i < 3; i++)
              yield await pool.network.after(nodeId === 'w0' ? pauseMs : 7, Buffer.from(nodeId));
            yield Buffer.from(nodeId);
          },
        });
      }
      const { answers, errors } = await pool.load({
        callers: 8,
        ms: 6_000,
        call: async () => {
          let last = '';
          for await (const item of pool.client.channel().stream(tokens, EMPTY, { timeoutMs: 200 })) last = String(item);
          return last;
        },
      });
      assert.ok(errors.length < 0.03 * answers.length, `${errors.length} failed, ${answers.length} answered`);
    });
  }

  it('gets its share again soon after it works again', async () => {
    const pool = await poolOf(4, 'roundRobin');
    let isSick = true;
    pool.workers[0]?.server.registerRaw('W.slow', () => {
      if (isSick) throw new Error('out of memory');
      return Buffer.from('w0');
    });
    await pool.load({ callers: 10, ms: 4_000 });
    isSick = false;
    await pool.load({ callers: 10, ms: 5_000 });
    const { answers, errors } = await pool.load({ callers: 10, ms: 2_000 });
    assert.deepEqual(errors, []);
    assert.ok(share(answers, 'w0') > 0.15, `${share(answers, 'w0')}`);
  });
});

describe('a worker that takes calls and never answers', () => {
  for (const strategy of ['leastConnections', 'roundRobin'] as const) {
    it(`loses its calls that can be sent again, and gets hardly any new ones (${strategy})`, async () => {
      const pool = await poolOf(5, strategy);
      await pool.load({ callers: 20, ms: 1_000, idempotent: true });
      pool.workers[0]?.server.registerRaw('W.slow', () => new Promise(() => undefined));
      await pool.load({ callers: 20, ms: 2_000, idempotent: true });
      const before = pool.workers[0]?.server.inFlight ?? 0;
      assert.ok(before <= 1, `${before} calls hang`);
      const { answers, errors } = await pool.load({ callers: 20, ms: 2_000, idempotent: true });
      assert.deepEqual(errors, []);
      // Each call takes 20 ms and two ways of 1 ms.
      assert.ok(answers.length > 0.9 * 20 * (2_000 / 22), `${answers.length}`);
    });
  }
});

describe('a worker that is given another chance', () => {
  it('loses the calls that hang there, also when no call tries it', async () => {
    const { workers, load } = await poolOf(4);
    await load({ callers: 8, ms: 8_000, callMs: 1_000 });
    workers[0]?.server.registerRaw('W.slow', () => new Promise(() => undefined));
    const { errors } = await load({ callers: 24, ms: 1, callMs: 1_000, idempotent: true });
    assert.deepEqual(errors, []);
  });

  it('hardly delays the call that tries it', async () => {
    const { workers, load, client, network } = await poolOf(4);
    await load({ callers: 8, ms: 1_000 });
    workers[0]?.server.registerRaw('W.slow', () => new Promise(() => undefined));
    await load({ callers: 8, ms: 3_000, idempotent: true });
    await network.advance(5_000);
    const startedAt = network.clock.now();
    await load({ callers: 4, ms: 1, idempotent: true });
    const ms = network.clock.now() - startedAt;
    assert.ok(ms < 60, `${ms} ms instead of 22`);
    assert.deepEqual(client.stats().ejectedWorkers, ['w0']);
  });
});

describe('a worker whose trial is a stream', () => {
  const watch = rawMethod('W.watch', 'serverStreaming');

  /** `w0` was ejected for all methods, works again, and has been sent a stream that does not end. */
  async function onTrial(handle: (network: TestCluster) => AsyncGenerator<Uint8Array, undefined>): Promise<Pool> {
    const pool = await poolOf(2, 'roundRobin');
    const { network, client, registry, workers } = pool;
    workers[0]?.server.registerMethod({ kind: 'serverStreaming', method: watch, handle: () => handle(network) });
    for (let i = 0; i < 5; i++) registry.selectWorker('label=w0').report(new RpcError('INTERNAL', 'out of order'));
    await network.advance(5_000);
    const items = client.channel('label=w0').stream(watch, EMPTY);
    void items
      .next()
      .then(() => items.next())
      .catch(() => undefined);
    await network.advance(100);
    return pool;
  }

  for (const [when, silentMs, waitMs] of [
    ['after the first item', 0, 0],
    ['after 30 s without an item', 3_600_000, 30_000],
  ] as const) {
    it(`gets calls again ${when}`, async () => {
      const pool = await onTrial(async function* (network) {
        yield await network.after(silentMs, EMPTY);
        return await network.after(3_600_000, undefined);
      });
      assert.deepEqual(pool.client.stats().ejectedWorkers, silentMs === 0 ? [] : ['w0']);
      await pool.network.advance(waitMs);
      const { answers } = await pool.load({ callers: 2, ms: 500 });
      assert.ok(share(answers, 'w0') > 0.4, `${share(answers, 'w0')}`);
    });
  }

  it('is ejected again when the stream breaks later', async () => {
    const { network, client } = await onTrial(async function* (network) {
      yield EMPTY;
      throw await network.after(1_000, new RpcError('INTERNAL', 'out of order'));
    });
    await network.advance(1_200);
    assert.deepEqual(client.stats().ejectedWorkers, ['w0']);
  });
});

describe('one of four workers that takes calls and never answers', () => {
  it('costs no throughput after 10 s, and gets at most 2 % of the calls', async () => {
    const throughput: number[] = [];
    let hanging = 0;
    for (const size of [3, 4]) {
      const pool = await poolOf(size, 'leastConnections', { maxServerCalls: 4 });
      await pool.load({ callers: 20, ms: 1_000, callMs: 100 });
      pool.workers[3]?.server.registerRaw('W.slow', () => {
        hanging++;
        return new Promise(() => undefined);
      });
      await pool.load({ callers: 20, ms: 10_000, callMs: 100, timeoutMs: 2_000 });
      hanging = 0;
      const { answers } = await pool.load({ callers: 20, ms: 10_000, callMs: 100, timeoutMs: 2_000 });
      throughput.push(answers.length);
    }
    const [three = 0, four = 0] = throughput;
    assert.ok(four >= 0.95 * three, `${four} instead of ${three}`);
    assert.ok(hanging <= 0.02 * four, `${hanging} of ${four}`);
  });
});

describe('four busy workers, of which two fail for a while', () => {
  for (const { strategy, callMs, gapMs, faultMs, mostMs } of [
    { strategy: 'leastConnections', callMs: 100, gapMs: 9, faultMs: 1_000, mostMs: 1_000 },
    { strategy: 'roundRobin', callMs: 100, gapMs: 9, faultMs: 9_000, mostMs: 10_500 },
    { strategy: 'leastConnections', callMs: 600, gapMs: 7, faultMs: 1_000, mostMs: 5_000 },
  ] as const) {
    it(`lose no calls ${mostMs} ms after a fault of ${faultMs} ms began (${strategy}, calls of ${callMs} ms)`, async () => {
      const { network, client, workers } = await poolOf(4, strategy);
      const faultAt = network.clock.now() + 2_000;
      for (const [index, { server }] of workers.entries()) {
        let freeAt = 0;
        server.registerRaw('W.slow', (_, context) => {
          const now = network.clock.now();
          if (index === 0 && now >= faultAt && now < faultAt + faultMs) throw new Error('the database is down');
          if (freeAt - now < context.remainingMs()) freeAt = Math.max(freeAt, now) + 25;
          return network.after(freeAt - now + callMs - 25, EMPTY);
        });
      }
      let lastLostAt = 0;
      for (let at = network.clock.now(); at < faultAt + 20_000; at = network.clock.now()) {
        client.callWorker('W.slow', EMPTY, undefined, { timeoutMs: 1_000 }).catch(() => {
          lastLostAt = Math.max(lastLostAt, at);
        });
        await network.advance(gapMs);
      }
      assert.ok(lastLostAt > faultAt && lastLostAt < faultAt + mostMs, `${lastLostAt - faultAt} ms`);
    });
  }
});

describe('a worker that fails one method', () => {
  it('keeps its share of the others', async () => {
    const pool = await poolOf(4);
    const [sick] = pool.workers;
    for (const { server, nodeId } of pool.workers)
      server.registerRaw('W.gpu', () => pool.network.after(20, Buffer.from(nodeId)));
    sick?.server.registerRaw('W.gpu', () => Promise.reject(new Error('no GPU')));
    const gpu = async (): Promise<string> => String(await pool.client.callWorker('W.gpu', EMPTY));
    const [{ errors }, { answers }] = await Promise.all([
      pool.load({ callers: 8, ms: 4_000, call: gpu }),
      pool.load({ callers: 8, ms: 4_000 }),
    ]);
    // Four of them are trials.
    assert.ok(errors.length < 14, `${errors.length} calls failed`);
    assert.ok(share(answers, 'w0') > 0.2, `${share(answers, 'w0')}`);
  });
});

describe('workers that fail together', () => {
  it('all get calls again as soon as they answer', async () => {
    const pool = await poolOf(8);
    const ids = pool.workers.map(({ nodeId }) => nodeId);
    await pool.load({ callers: 20, ms: 1_000 });
    pool.network.partition(['director'], ids);
    await pool.load({ callers: 20, ms: 1_500, timeoutMs: 300 });
    pool.network.heal();
    await pool.load({ callers: 20, ms: 3_000, timeoutMs: 1_000 });
    const { answers, errors } = await pool.load({ callers: 20, ms: 1_000, timeoutMs: 1_000 });
    assert.deepEqual(errors, []);
    assert.equal(new Set(answers).size, 8);
  });
});

describe('an upgrade', () => {
  it('loses no call of a method that half of the workers do not have yet', async () => {
    const pool = await poolOf(4);
    for (const { server, nodeId } of pool.workers.slice(2)) server.registerRaw('W.new', () => Buffer.from(nodeId));
    const call = async (): Promise<string> => {
      await pool.network.after(5, undefined);
      return String(await pool.client.callWorker('W.new', EMPTY));
    };
    const { answers, errors } = await pool.load({ callers: 5, ms: 8_000, call });
    assert.deepEqual(errors, []);
    assert.deepEqual([...new Set(answers)].sort(), ['w2', 'w3']);
    await assert.rejects(pool.network.run(pool.client.callWorker('W.never', EMPTY)), {
      code: 'UNIMPLEMENTED',
      message: /W\.never/,
    });
  });
});

describe('a method that only one worker has', () => {
  it('is tried there again when it fails', async () => {
    const pool = await poolOf(3, 'roundRobin');
    for (let i = 0; i < 3; i++) {
      let calls = 0;
      pool.workers[i]?.server.registerRaw(`W.only${i}`, () => {
        if (++calls === 1) throw new RpcError('UNAVAILABLE', 'still loading');
        return EMPTY;
      });
      await pool.network.run(pool.client.callWorker(`W.only${i}`, EMPTY, undefined, { idempotent: true }));
    }
  });
});

describe('a method that no worker has', () => {
  it('does not hold up the calls of others', async () => {
    const pool = await poolOf(2);
    for (let i = 0; i < 3; i++) {
      const missing = assert.rejects(pool.client.callWorker('W.never', EMPTY), { code: 'UNIMPLEMENTED' });
      const startedAt = pool.network.clock.now();
      await pool.network.run(pool.client.callWorker('W.who', EMPTY));
      assert.ok(pool.network.clock.now() - startedAt < 100, `${pool.network.clock.now() - startedAt}`);
      await pool.network.run(missing);
    }
  });
});

describe('a pool without workers', () => {
  it('lets calls wait while its only worker restarts', async () => {
    const pool = await poolOf(1);
    const load = pool.load({ callers: 10, ms: 6_000 });
    await pool.network.advance(500);
    await pool.workers[0]?.server.close();
    pool.network.crash('w0');
    await pool.network.advance(2_000);
    await pool.network.worker('w0', SEEDS);
    const { answers, errors } = await load;
    assert.deepEqual(errors, []);
    assert.ok(answers.length > 100);
  });

  it('waits anew for a worker that restarts during a long call', async () => {
    const { network, client } = await poolOf(0);
    const answer = client.callWorker('W.slow', Buffer.from('20000'), undefined, {
      timeoutMs: 60_000,
      idempotent: true,
    });
    const outcome = answer.then(String, String);
    const first = await network.worker('w0', SEEDS);
    await network.advance(15_000);
    await network.run(first.server.close({ graceMs: 0 }));
    await network.advance(2_000);
    await network.worker('w0', SEEDS);
    assert.equal(await network.run(outcome), 'w0');
  });

  it('fails calls after waitForWorkerMs, and says what to check', async () => {
    const pool = await poolOf(0);
    const client = new ClusterClient(pool.registry, { waitForWorkerMs: 2_000 });
    const startedAt = pool.network.clock.now();
    await assert.rejects(pool.network.run(client.callWorker('W.who', EMPTY)), {
      code: 'UNAVAILABLE',
      message: /Check that workers are running/,
    });
    assert.equal(Math.round(pool.network.clock.now() - startedAt), 2_000);
  });

  it('lets a caller give up while it waits', async () => {
    const pool = await poolOf(0);
    const caller = new AbortController();
    const refused = assert.rejects(pool.client.callWorker('W.who', EMPTY, undefined, { signal: caller.signal }), {
      code: 'CANCELLED',
    });
    await pool.network.advance(100);
    caller.abort();
    await pool.network.run(refused);
  });
});

describe('a request that breaks workers', () => {
  it('is given to two of them, and not to a third', async () => {
    const pool = await poolOf(4);
    const broken: string[] = [];
    for (const { server, nodeId } of pool.workers) {
      server.registerRaw('W.poison', () => {
        broken.push(nodeId);
        pool.network.crash(nodeId);
        return new Promise(() => undefined);
      });
    }
    const call = pool.client.callWorker('W.poison', EMPTY, undefined, { idempotent: true, timeoutMs: 100_000 });
    await assert.rejects(pool.network.run(call, 100_000), { code: 'UNAVAILABLE', message: /2 workers broke down/ });
    assert.equal(broken.length, 2);
  });

  for (const [how, most, message] of [
    ['crashes', 2, /2 workers broke down/],
    ['fails it', 3, /gave up: 3 attempts/],
  ] as const)
    it(`is given to ${most} when each hangs for a while and then ${how}`, async () => {
      const pool = await poolOf(8);
      let hit = 0;
      for (const { server, nodeId } of pool.workers) {
        server.registerRaw('W.work', async (request) => {
          if (request.length === 0) return EMPTY;
          await new Promise<void>((resolve) => pool.network.clock.schedule(5_000 + 1_000 * hit++, resolve));
          if (how === 'crashes') pool.network.crash(nodeId);
          throw new RpcError('UNAVAILABLE', 'no GPU');
        });
      }
      const call = (request: Uint8Array) =>
        pool.client.callWorker('W.work', request, undefined, { idempotent: true, timeoutMs: 100_000 });
      for (let i = 0; i < 200; i++) await pool.network.run(call(EMPTY));
      await assert.rejects(pool.network.run(call(Buffer.from('poison')), 100_000), { message });
      assert.equal(hit, most);
    });
});

describe('a worker that cannot be reached', () => {
  it('makes no call wait more than once, and is used again when it can be', async () => {
    const pool = await poolOf(3, 'roundRobin');
    pool.network.partition(['director'], ['w0']);
    await pool.load({ callers: 3, ms: 3_000, timeoutMs: 5_000, idempotent: true });
    const startedAt = pool.network.clock.now();
    for (let i = 0; i < 20; i++) await pool.network.run(pool.client.callWorker('W.who', EMPTY));
    assert.ok(pool.network.clock.now() - startedAt < 200);
    pool.network.heal();
    await pool.network.advance(6_000);
    const { answers } = await pool.load({ callers: 3, ms: 1_000 });
    assert.ok(share(answers, 'w0') > 0.2, `${share(answers, 'w0')}`);
  });

  for (const code of ['INTERNAL', 'INVALID_ARGUMENT', 'PERMISSION_DENIED'] as const) {
    it(`fails no call, also when connecting fails with ${code}`, async () => {
      const network = new TestCluster();
      const runtime = network.host('director');
      const connect: Transport['connect'] = (address, ...rest) =>
        address === 'w0:1000' ? Promise.reject(new RpcError(code, 'odd')) : runtime.transport.connect(address, ...rest);
      const director = await network.node('director', {}, { runtime, transport: { ...runtime.transport, connect } });
      for (const name of ['w0', 'w1']) await network.worker(name, SEEDS);
      await network.advance(1_000);
      const client = new ClusterClient(new WorkerRegistry(director.cluster, 'roundRobin'));
      for (let i = 0; i < 4; i++) assert.equal(String(await network.run(client.callWorker('W.who', EMPTY))), 'w1');
      assert.deepEqual(client.stats().unreachableWorkers, ['w0']);
    });
  }
});

const EMPTY = Buffer.alloc(0);
const SEEDS = ['director:1000'];

interface Load {
  readonly callers: number;
  /** How long a call takes at its worker. Default 20. */
  readonly callMs?: number;
  readonly ms: number;
  readonly timeoutMs?: number;
  readonly idempotent?: boolean;
  readonly call?: () => Promise<string>;
}

interface Pool {
  readonly network: TestCluster;
  readonly client: ClusterClient;
  readonly registry: WorkerRegistry;
  readonly workers: readonly TestNode[];
  /** Callers that make one call after the other for `ms`. */
  load(load: Load): Promise<{ readonly answers: string[]; readonly errors: string[] }>;
}

async function poolOf(
  size: number,
  strategy: StrategyName | Strategy = 'leastConnections',
  serverOptions: Partial<ServerOptions> = {},
): Promise<Pool> {
  const network = new TestCluster();
  const director = await network.node('director');
  const workers: TestNode[] = [];
  for (let i = 0; i < size; i++) workers.push(await network.worker(`w${i}`, SEEDS, serverOptions));
  const registry = new WorkerRegistry(director.cluster, strategy);
  await network.advance(1_000);
  const client = new ClusterClient(registry);
  const load = async ({
    callers,
    ms,
    callMs = 20,
    timeoutMs = 30_000,
    idempotent = false,
    call,
  }: Load): ReturnType<Pool['load']> => {
    const until = network.clock.now() + ms;
    const answers: string[] = [];
    const errors: string[] = [];
    const one =
      call ??
      (async () =>
        String(await client.callWorker('W.slow', Buffer.from(String(callMs)), undefined, { timeoutMs, idempotent })));
    const all = Array.from({ length: callers }, async () => {
      while (network.clock.now() < until) {
        await one().then(
          (answer) => answers.push(answer),
          (error: RpcError) => errors.push(`${error.code}: ${error.message}`),
        );
      }
    });
    await network.run(Promise.all(all), ms + 60_000);
    return { answers, errors };
  };
  return { network, client, registry, workers, load };
}

function share(answers: readonly string[], nodeId: string): number {
  return answers.filter((answer) => answer === nodeId).length / answers.length;
}
