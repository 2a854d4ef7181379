import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { describe, it } from 'node:test';
import type { GreetingHandler } from '../../../../examples/greeting/generated/greeting/index.ts';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { onAbort } from '../../../../src/base/util/abort.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { Client } from '../../../../src/rpc/client/client.ts';
import { type BatchHandler, batched } from '../../../../src/rpc/server/batched.ts';
import { startPair, type TestPair } from '../../../support/test-pair.ts';

describe('batched calls', () => {
  it('that come within the wait are handled together, each with its own answer', async () => {
    const { network, client, batches } = await embedding((texts) => texts.map((text) => text.toUpperCase()));
    const answers = Promise.all(['a', 'b'].map((text) => embed(client, text)));
    await network.advance(3);
    const late = embed(client, 'c');
    assert.deepEqual(await network.run(answers), ['A', 'B']);
    await network.run(late);
    assert.deepEqual(batches, [['a', 'b', 'c']]);
    await network.run(embed(client, 'd'));
    assert.deepEqual(batches[1], ['d']);
  });

  it('begin at once when the batch is full', async () => {
    const { network, client, batches } = await embedding((texts) => texts);
    const startedAt = network.clock.now();
    await network.run(Promise.all(['a', 'b', 'c', 'd'].map((text) => embed(client, text))));
    assert.deepEqual(batches, [['a', 'b', 'c', 'd']]);
    assert.ok(network.clock.now() - startedAt < 10);
  });

  for (const [concurrency, expected] of [
    [undefined, ['a', 'bcde', 'fg']],
    [2, ['a', 'b', 'cdef', 'g']],
  ] as const) {
    it(`fill the next batch while ${concurrency ?? 'by default 1'} run`, async () => {
      let [running, most] = [0, 0];
      const { network, client, batches } = await embedding(async (texts) => {
        most = Math.max(most, ++running);
        await new Promise<void>((resolve) => network.clock.schedule(200, resolve));
        running--;
        return texts;
      }, concurrency);
      const calls: Promise<string>[] = [];
      for (const text of 'abcdefg') {
        calls.push(embed(client, text));
        await network.advance(20);
      }
      assert.deepEqual(await network.run(Promise.all(calls)), [...'abcdefg']);
      assert.deepEqual(
        batches.map((texts) => texts.join('')),
        expected,
      );
      assert.equal(most, concurrency ?? 1);
    });
  }

  it('end at once when they are cancelled behind a batch that runs', async () => {
    const handle = batched<string, string>({ maxItems: 1, maxWaitMs: 0 }, () => new Promise(() => undefined));
    const ended: string[] = [];
    const { network, client } = await serving((text, context) => handle(text, context).finally(() => ended.push(text)));
    const cancel = new AbortController();
    const calls = ['runs', 'waits'].map((text) =>
      assert.rejects(embed(client, text, cancel.signal), { code: 'CANCELLED' }),
    );
    await network.advance(50);
    cancel.abort();
    await network.advance(50);
    await Promise.all(calls);
    assert.deepEqual(ended, ['waits']);
  });

  it('go on 10 s after the last caller has left a batch that never ends, which is logged', async () => {
    const { network, client, batches } = await embedding((texts) =>
      texts.includes('hang') ? new Promise(() => undefined) : texts,
    );
    const [first, second] = [new AbortController(), new AbortController()];
    const left = [first, second].map(({ signal }) =>
      assert.rejects(embed(client, 'hang', signal), { code: 'CANCELLED' }),
    );
    await network.advance(50);
    first.abort();
    await network.advance(15_000);
    const later = embed(client, 'later');
    second.abort();
    await network.advance(9_900);
    assert.deepEqual([batches.length, network.logs.filter((line) => line.includes('stuck'))], [1, []]);
    await network.advance(200);
    assert.deepEqual(batches[1], ['later']);
    assert.equal(await network.run(later), 'later');
    assert.match(network.logs.join(), /a batch is stuck .*Model\.embed/);
    await Promise.all(left);
  });

  for (const order of [
    [2, 1, 0],
    [0, 2, 1],
    [1, 0, 2],
  ])
    it(`count as stuck only after all callers have left, in the order ${order}`, async () => {
      const { network, client } = await embedding(() => new Promise(() => undefined));
      const callers = order.map(() => new AbortController());
      const left = callers.map(({ signal }) =>
        client.callRaw('Model.embed', Buffer.from('a'), { signal, timeoutMs: 0 }),
      );
      const settled = Promise.allSettled(left);
      await network.advance(50);
      const stuckCounts: number[] = [];
      for (const index of order) {
        callers[index].abort();
        await network.advance(11_000);
        stuckCounts.push(network.logs.filter((line) => line.includes('a batch is stuck')).length);
      }
      assert.deepEqual(stuckCounts, [0, 0, 1]);
      await settled;
    });

  for (const [how, withSignal] of Object.entries({
    'a new context': ({ clock }, signal) => ({ clock, signal }),
    'a property of the context': (context, signal) => Object.defineProperty(context, 'signal', { value: signal }),
    'a proxy': (context, signal) => new Proxy(context, { get: (own, key) => (key === 'signal' ? signal : own[key]) }),
  }))
    it(`follow a signal that was replaced through ${how}`, async () => {
      const cancel = new AbortController();
      const handle = batched<string, string>({ maxItems: 2, maxWaitMs: 100 }, (texts) => texts);
      const { network, client } = await serving((text, context) => handle(text, withSignal(context, cancel.signal)));
      const failed = assert.rejects(embed(client, 'a'), { code: 'ABORTED' });
      await network.advance(50);
      cancel.abort(new RpcError('ABORTED', 'The interceptor gave up'));
      await network.run(failed);
    });

  it("log no failure when one call's signal ends a batch that all callers have left", async () => {
    const { network, client } = await embedding(
      (_, contexts) =>
        new Promise((_, reject) => contexts[1].signal.addEventListener('abort', () => reject(new Error('stopped')))),
    );
    const cancel = new AbortController();
    const left = Promise.allSettled(['a', 'b'].map((text) => embed(client, text, cancel.signal)));
    await network.advance(50);
    cancel.abort();
    await network.advance(50);
    await left;
    assert.doesNotMatch(network.logs.join(), /stopped/);
  });

  it('keep their order when a listener of a cancelled call fills its batch', async () => {
    const batches: string[] = [];
    const handle = batched<string, string>({ maxItems: 2, maxWaitMs: 60_000 }, (texts) => {
      batches.push(texts.join(''));
      return texts;
    });
    const cancel = new AbortController();
    const { network, client } = await serving(async (text, context) => {
      const later: Promise<string>[] = [];
      const other = { clock: context.clock, signal: new AbortController().signal };
      onAbort(cancel.signal, () => later.push(...[...'bc'].map((one) => handle(one, other))));
      handle(text, { ...other, signal: cancel.signal }).catch(() => undefined);
      cancel.abort();
      return (await Promise.all([...later, handle('d', other)])).join('');
    });
    assert.equal(await network.run(embed(client, 'a')), 'bcd');
    assert.deepEqual(batches, ['ab', 'cd']);
  });

  it('go on when one of them is cancelled, before or after they began', async () => {
    const aborted: boolean[][] = [];
    const { network, client, batches } = await embedding(async (texts, contexts) => {
      await new Promise<void>((resolve) => network.clock.schedule(100, resolve));
      aborted.push(contexts.map(({ signal }) => signal.aborted));
      return texts;
    });
    const [early, late] = [new AbortController(), new AbortController()];
    const cancelled = [early, late].map(({ signal }, index) =>
      assert.rejects(embed(client, `x${index}`, signal), { code: 'CANCELLED' }),
    );
    const kept = embed(client, 'kept');
    await network.advance(5);
    early.abort();
    await network.advance(50);
    late.abort();
    assert.equal(await network.run(kept), 'kept');
    await Promise.all(cancelled);
    assert.deepEqual(batches, [['x1', 'kept']]);
    assert.deepEqual(aborted, [[true, false]]);
  });

  it('fail one by one, or all when the handler throws or forgets an answer', async () => {
    const { network, client } = await embedding((texts) => {
      if (texts.includes('throw')) throw new RpcError('UNAVAILABLE', 'no model');
      if (texts.includes('forget')) return [];
      return texts.map((text) => (text === 'bad' ? new RpcError('INVALID_ARGUMENT', 'bad text') : text));
    });
    const codes = async (...texts: string[]): Promise<string[]> =>
      network.run(Promise.all(texts.map((text) => embed(client, text).catch(({ code }: RpcError) => code))));
    assert.deepEqual(await codes('a', 'bad', 'b'), ['a', 'INVALID_ARGUMENT', 'b']);
    assert.deepEqual(await codes('a', 'throw'), ['UNAVAILABLE', 'UNAVAILABLE']);
    assert.deepEqual(await codes('a', 'forget'), ['INTERNAL', 'INTERNAL']);
  });

  it('do not run in the async context of one of them, or of an earlier batch', async () => {
    const storage = new AsyncLocalStorage<string>();
    const seen: unknown[] = [];
    const handle = batched({ maxItems: 1, maxWaitMs: 0 }, (texts: readonly string[]) => {
      seen.push(storage.getStore());
      storage.enterWith('batch');
      return texts;
    });
    const { network, client } = await serving((text, context) => storage.run(text, () => handle(text, context)));
    await network.run(embed(client, 'a'));
    await network.run(embed(client, 'b'));
    assert.deepEqual(seen, [undefined, undefined]);
  });

  it('fit the interface of a generated server', () => {
    const handler: GreetingHandler = {
      greet: batched({ maxItems: 8, maxWaitMs: 2 }, (names) => names.map((name) => `Hello ${name}`)),
    };
    assert.equal(typeof handler.greet, 'function');
    assert.throws(() => batched({ maxItems: 0, maxWaitMs: 2 }, () => []), {
      code: 'INVALID_ARGUMENT',
      message: /maxItems/,
    });
    assert.throws(() => batched({ maxItems: 1, maxWaitMs: 2, concurrency: 0 }, () => []), { message: /concurrency/ });
  });
});

type Embed = (text: string, context: Parameters<GreetingHandler['greet']>[1]) => Promise<string>;

async function embedding(
  handler: BatchHandler<string, string>,
  concurrency?: number,
): Promise<TestPair & { batches: (readonly string[])[] }> {
  const batches: (readonly string[])[] = [];
  const embedAll = batched<string, string>(
    { maxItems: 4, maxWaitMs: 10, ...(concurrency && { concurrency }) },
    (texts, contexts) => {
      batches.push(texts);
      return handler(texts, contexts);
    },
  );
  return { ...(await serving(embedAll)), batches };
}

function serving(handle: Embed): Promise<TestPair> {
  const answer = async (request: Uint8Array, context: Parameters<Embed>[1]): Promise<Uint8Array> =>
    Buffer.from(await handle(String(request), context));
  return startPair([{ kind: 'unary', method: rawMethod('Model.embed'), handle: answer }]);
}

async function embed(client: Client, text: string, signal?: AbortSignal): Promise<string> {
  return String(Buffer.from(await client.callRaw('Model.embed', Buffer.from(text), { signal })));
}
