import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { Server } from '../../../src/node/server.ts';
import type { CallContext } from '../../../src/rpc/calls/call-context.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { Dice } from '../../fuzz/dice.ts';

const MIB = 2 ** 20;
const echo = rawMethod('T.echo');
const feed = rawMethod('T.feed', 'serverStreaming');
const chat = rawMethod('T.chat', 'bidirectional');

describe('streams that hold all credit of their connection', () => {
  it('hold up no other call in either direction, and lose nothing', async () => {
    const { network, connect } = await started();
    const client = connect('client');
    const unread = Array.from({ length: 40 }, () => client.stream(chat, items(100, 10_000)));
    await network.advance(3_000);
    assert.equal(await network.run(countItems(client.stream(chat, items(20, 500_000)))), 20);
    assert.equal((await network.run(client.unary(echo, Buffer.alloc(3 * MIB)))).length, 3 * MIB);
    assert.deepEqual(await network.run(Promise.all(unread.map(countItems))), new Array(40).fill(100));
  });

  it('do not hold up a reader that was waiting before', async () => {
    const { network, connect } = await started();
    const client = connect('client');
    async function* late(): AsyncGenerator<Uint8Array> {
      await new Promise<void>((resolve) => network.clock.schedule(2_000, resolve));
      yield* items(1, 16_384);
    }
    const counted = countItems(client.stream(chat, late()));
    await network.advance(500);
    for (let i = 0; i < 40; i++) client.stream(chat, items(100, 10_000));
    assert.equal(await network.run(counted), 1);
  });

  it('do not cost a round trip for each small item of other streams', async () => {
    const { network, connect } = await started();
    const client = connect('client');
    for (let i = 0; i < 40; i++) client.stream(feed, order(100, 10_000));
    await network.advance(3_000);
    const begin = network.clock.now();
    assert.equal(await network.run(countItems(client.stream(feed, order(5_000, 10)))), 5_000);
    assert.ok(network.clock.now() - begin < 100, `${network.clock.now() - begin} ms at 2 ms for a round trip`);
    assert.equal(await network.run(countItems(client.stream(feed, order(300, 20_000)))), 300);
    assert.ok(network.clock.now() - begin < 400, `${network.clock.now() - begin} ms for 300 more`);
  });

  for (const seed of [1, 2, 3]) {
    it(`let all readers finish, whatever the sizes and pauses (seed ${seed})`, async () => {
      const dice = new Dice(seed);
      const { network, connect } = await started({
        tuning: { callCreditBytes: 65_536, connectionCreditBytes: 131_072 },
      });
      const client = connect('client');
      const read = async (): Promise<void> => {
        const pause = (): Promise<void> => new Promise((resolve) => network.clock.schedule(dice.below(50), resolve));
        const sizes = Array.from({ length: 12 }, () => dice.pick([4, 300, 16_384, 16_385, 40_000, 200_000]));
        const sent = sizes.map((size, index) => Buffer.alloc(size, index));
        const stallsAt = dice.below(20);
        let index = 0;
        await pause();
        const stream = client.stream(chat, sent);
        for (; index !== stallsAt && index < sent.length; index++) {
          assert.deepEqual((await stream.next()).value, sent[index]);
          if (dice.chance(0.3)) await pause();
        }
        if (dice.chance(0.3)) await stream.return?.();
        assert.equal((await client.unary(echo, Buffer.alloc(100_000))).length, 100_000);
      };
      await network.run(Promise.all(Array.from({ length: 60 }, read)));
    });
  }
});

describe('streams that handlers pass on for strangers', () => {
  for (const relays of [1, 2]) {
    it(`hold up no other caller if they are not read, and lose nothing (${relays} in between)`, async () => {
      const { network, connect } = await started({ relays });
      const stranger = connect('stranger');
      const unread = Array.from({ length: 40 }, () => stranger.stream(chat, items(100, 10_000)));
      await network.advance(3_000);
      assert.equal(await network.run(countItems(connect('other').stream(chat, items(30, 50_000)))), 30);
      assert.deepEqual(await network.run(Promise.all(unread.map(countItems))), new Array(40).fill(100));
    });

    it(`take limited memory if they are short and end unread (${relays} in between)`, async () => {
      const { network, connect, made } = await started({
        relays,
        tuning: { callCreditBytes: 65_536, connectionCreditBytes: 65_536 },
      });
      const stranger = connect('stranger');
      for (let i = 0; i < 200; i++) {
        stranger.stream(feed, order(20, 10_000));
        await network.advance(20);
      }
      assert.ok(made.bytes < relays * 14 * MIB, `${made.bytes} bytes were sent`);
    });
  }

  it('also fail if they have credit of their own, and wait for that of the connection', async () => {
    const { network, connect } = await started({ relays: 1, tuning: { maxBufferedBytes: 64 * MIB } });
    const strangers = Array.from({ length: 10 }, (_, index) => connect(`stranger${index}`));
    for (const stranger of strangers) {
      for (let i = 0; i < 60; i++) stranger.stream(feed, order(100, 16_000));
      await network.advance(2_000);
    }
    assert.equal(await network.run(countItems(connect('other').stream(feed, order(3, 10)))), 3);
  });

  it('do not fail while they are read, however much waits', async () => {
    const { network, connect } = await started({ relays: 1, tuning: { maxBufferedBytes: 64 * MIB } });
    const readSlowly = async (_: unknown, index: number): Promise<void> => {
      for await (const _ of connect(`reader${index}`).stream(feed, order(5, MIB)))
        await new Promise<void>((resolve) => network.clock.schedule(3_000, resolve));
    };
    await network.run(Promise.all(Array.from({ length: 10 }, readSlowly)));
  });

  it('also fail to make room for large requests of a relay without a certificate', async () => {
    const { network, connect } = await started({ tuning: { maxBufferedBytes: 64 * MIB } });
    const relay = connect('relay');
    for (let i = 0; i < 6; i++) relay.stream(feed, order(3, 1_000_000), { isRelaying: () => true });
    await network.advance(10_000);
    await network.run(Promise.all(Array.from({ length: 3 }, () => relay.unary(echo, Buffer.alloc(MIB)))));
  });

  it('do not have a large request received ahead', async () => {
    const { network, connect } = await started();
    let taken = 0;
    function* requests(): Generator<Uint8Array> {
      for (; ; taken++) yield Buffer.alloc(MIB);
    }
    connect('client').stream(chat, requests(), { isRelaying: () => true });
    await network.advance(3_000);
    assert.equal(taken, 1);
  });

  it('give back their credit if a handler has dropped them unread', async () => {
    const { network, connect, made } = await started();
    const client = connect('client');
    let isThere = true;
    for (let i = 0; i < 40; i++) {
      client.stream(feed, order(20, 10_000), { isRelaying: () => isThere });
      await network.advance(20);
    }
    const before = made.bytes;
    isThere = false;
    await network.advance(5_000);
    assert.ok(made.bytes > before + 2 * MIB, `${made.bytes - before} more bytes were sent`);
  });
});

interface Setup {
  /** How many servers pass the calls on. The first one takes clients without a certificate. */
  readonly relays?: number;
  readonly tuning?: Partial<Record<'callCreditBytes' | 'connectionCreditBytes' | 'maxBufferedBytes', number>>;
}

async function started({ relays = 0, tuning = {} }: Setup = {}) {
  const network = new TestNetwork({ latencyMs: 1 });
  const { maxBufferedBytes: _, ...credits } = tuning;
  const made = { bytes: 0 };
  const listen = async (hop: number): Promise<Server> => {
    const identity = { cert: 'cert', key: 'key', ...(hop === 0 ? {} : { ca: 'ca' }) };
    const server = new Server({ ...identity, runtime: network.host(`hop${hop}`), tuning });
    await network.run(server.listen(`hop${hop}:1`));
    return server;
  };
  for (let hop = 0; hop < relays; hop++) {
    const inner = new Client(`hop${hop + 1}:1`, { runtime: network.host(`hop${hop}`) });
    const server = await listen(hop);
    for (const method of [feed, chat]) {
      const handle = (input: never, context: CallContext): AsyncIterable<Uint8Array> =>
        inner.stream(method, input, context.callOptions());
      server.registerMethod({ kind: method.kind, method, handle } as never);
    }
  }
  const last = await listen(relays);
  last.registerMethod({ kind: 'unary', method: echo, handle: (request: Uint8Array) => request });
  last.registerMethod({
    kind: 'bidirectional',
    method: chat,
    handle: (requests: AsyncIterable<Uint8Array>) => requests,
  });
  last.registerMethod({
    kind: 'serverStreaming',
    method: feed,
    async *handle(request: Uint8Array) {
      for (const item of items(...(JSON.parse(String(request)) as [number, number]))) {
        made.bytes += item.length;
        yield item;
      }
    },
  });
  return {
    network,
    made,
    connect: (host: string) => new Client('hop0:1', { runtime: network.host(host), tuning: credits }),
  };
}

function order(count: number, itemBytes: number): Buffer {
  return Buffer.from(JSON.stringify([count, itemBytes]));
}

function items(count: number, itemBytes: number): Uint8Array[] {
  return new Array<Uint8Array>(count).fill(Buffer.alloc(itemBytes));
}

async function countItems(stream: AsyncIterable<Uint8Array>): Promise<number> {
  let count = 0;
  for await (const _ of stream) count++;
  return count;
}
