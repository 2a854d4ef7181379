import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { ClientCall } from '../../../../src/rpc/engine/client-calls.ts';
import { NO_METADATA } from '../../../../src/rpc/wire/metadata.ts';
import { CallPair, type CallPairOptions, frameOf } from '../../../support/call-pair.ts';
import type { FakeLane } from '../../../support/fake-wire.ts';

const wait = rawMethod('T.wait');
const echo = rawMethod('T.echo');
const feed = rawMethod('T.feed', 'serverStreaming');

describe('a connection with a call in flight', () => {
  it('outlasts 18 s in which nothing gets through, as when the server computes or the network is away', async () => {
    const { pair, call } = await calling();
    pair.wire.isCut = true;
    pair.wire.pass(18_000);
    pair.wire.isCut = false;
    pair.wire.pass(60_000);
    assert.deepEqual([pair.clientClosed, pair.serverClosed, call.error], [undefined, undefined, undefined]);
  });

  it('asks again every 2 s while there is no answer, so that QUIC notices soon when the network is back', async () => {
    const { pair } = await calling();
    pair.wire.isCut = true;
    const lane = pair.wire.client.lanes[0] as FakeLane;
    const before = lane.writtenBytes;
    pair.wire.pass(18_000);
    assert.equal(lane.writtenBytes - before, 9 * PING_BYTES);
  });

  it('is given up by both sides when the other is gone, and the error names the option', async () => {
    const { pair, call } = await calling();
    pair.wire.isCut = true;
    pair.wire.pass(20_000);
    assert.equal(pair.clientClosed, undefined);
    pair.wire.pass(12_000);
    assert.equal(call.error?.code, 'UNAVAILABLE');
    assert.match(
      call.error.message,
      /server:1 stopped answering: no sign of life for 20000 ms after a ping \(livenessTimeoutMs\)/,
    );
    assert.match(pair.serverClosed?.reason ?? '', /livenessTimeoutMs/);
  });

  it('is given up in time also when new calls keep asking whether it works', async () => {
    const { pair } = await calling();
    pair.wire.isCut = true;
    for (let second = 0; second < 22 && pair.client.isUsable; second++) {
      pair.client.connection.liveness.ask();
      pair.wire.pass(1_000);
    }
    assert.match(pair.clientClosed?.reason ?? '', /livenessTimeoutMs/);
  });

  it('is kept when this process was blocked for a minute', async () => {
    const { pair, call } = await calling();
    const { clock } = pair.wire;
    const now = clock.now.bind(clock);
    let blockedMs = 0;
    clock.now = () => now() + blockedMs;
    for (let i = 0; i < 5; i++) {
      pair.wire.isCut = true;
      clock.advance(4_000);
      blockedMs += 60_000;
      clock.advance(1_000);
      pair.wire.isCut = false;
      pair.wire.run();
    }
    assert.deepEqual([pair.clientClosed, pair.serverClosed, call.error], [undefined, undefined, undefined]);
  });

  it('is given up when one lane is silent, although the others are not', async () => {
    const { pair } = await calling();
    for (let i = 0; i < 2; i++) start(pair, new WaitingCall(feed));
    await pair.settle();
    const [, second] = pair.wire.server.lanes;
    assert.ok(second, 'the streams have two lanes');
    second.inject = () => undefined;
    pair.wire.pass(40_000);
    assert.match(pair.clientClosed?.reason ?? '', /no sign of life/);
  });

  it('gives a silent lane the whole time while another is busy', async () => {
    const { pair } = await calling();
    for (let i = 0; i < 2; i++) start(pair, new WaitingCall(feed));
    await pair.settle();
    const second = pair.wire.server.lanes[1];
    assert.ok(second, 'the streams have two lanes');
    second.inject = () => undefined;
    for (let i = 0; i < 50; i++) {
      start(pair, new WaitingCall(echo));
      await pair.settle();
      pair.wire.pass(300);
    }
    assert.equal(pair.clientClosed, undefined);
  });

  it('costs few pings while it has nothing to say', async () => {
    const { pair } = await calling();
    pair.wire.pass(10_000);
    const before = bytesSent(pair);
    pair.wire.pass(60_000);
    assert.equal(
      bytesSent(pair) - before,
      12 * 2 * 2 * PING_BYTES,
      'a ping and its answer every 5 s, on the first lane and the bulk lane',
    );
  });
});

describe('a connection on a slow link, where pings wait behind data', () => {
  const cases = [
    ['client', 20_000, 20_000],
    ['server', 20_000, 20_000],
    ['client', 4_000, 600_000],
    ['server', 600_000, 4_000],
  ] as const;

  for (const [sender, clientMs, serverMs] of cases)
    it(`is kept while bytes of the ${sender} arrive, with timeouts of ${clientMs} and ${serverMs} ms`, async () => {
      const { pair } = await calling({
        settings: { livenessTimeoutMs: serverMs },
        clientSettings: { livenessTimeoutMs: clientMs },
      });
      const lane = pair.wire[sender].lanes[0] as FakeLane;
      lane.deliver = () => false;
      for (let ms = 0; ms < 60_000; ms += 250) {
        lane.other.inject(frameOf([UNKNOWN_TYPE, 0, 0], Buffer.alloc(1_000)));
        pair.wire.pass(250);
      }
      assert.deepEqual([pair.clientClosed, pair.serverClosed], [undefined, undefined]);
      pair.wire.pass(32_000);
      assert.match(pair.clientClosed?.reason ?? '', /no sign of life/);
    });

  it('costs at most a PONG a second', async () => {
    const { pair } = await calling();
    const lane = pair.wire.client.lanes[0] as FakeLane;
    const before = lane.writtenBytes;
    for (let ms = 0; ms < 9_000; ms += 10) {
      lane.inject(frameOf([UNKNOWN_TYPE, 0, 0], Buffer.alloc(5_000)));
      pair.wire.pass(10);
    }
    assert.equal(lane.writtenBytes - before, 8 * PING_BYTES);
  });
});

describe('an idle connection', () => {
  it('is given up too when the server is gone', async () => {
    const pair = new CallPair();
    await pair.settle();
    pair.wire.isCut = true;
    pair.wire.pass(55_000);
    assert.match(pair.clientClosed?.reason ?? '', /no sign of life/);
  });
});

async function calling(options: CallPairOptions = {}): Promise<{ pair: CallPair; call: WaitingCall }> {
  const pair = new CallPair({
    ...options,
    handlers: [
      { kind: 'unary', method: wait, handle: () => new Promise<never>(() => undefined) },
      { kind: 'unary', method: echo, handle: (bytes: Uint8Array) => bytes },
      {
        kind: 'serverStreaming',
        method: feed,
        handle: () => ({ [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => undefined) }) }),
      },
    ],
  });
  await pair.settle();
  const call = start(pair, new WaitingCall(wait));
  await pair.settle();
  return { pair, call };
}

function start(pair: CallPair, call: WaitingCall): WaitingCall {
  pair.client.start(call, { request: Buffer.alloc(0), metadata: NO_METADATA, timeoutMs: 0 });
  return call;
}

function bytesSent({ wire }: CallPair): number {
  return [...wire.client.lanes, ...wire.server.lanes].reduce((sum, lane) => sum + lane.writtenBytes, 0);
}

class WaitingCall extends ClientCall {
  error: RpcError | undefined;

  override onResponse(): void {}

  override onEnded(error: RpcError | undefined): void {
    this.error = error;
  }
}

/** Header and stamp. */
const PING_BYTES = 16;
const UNKNOWN_TYPE = 200;
