import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../src/errors/rpc-error.ts';
import { Deferred } from '../../../src/util/wait.ts';
import { FrameFlag } from '../../../src/wire/frame.ts';
import type { Hello } from '../../../src/wire/hello.ts';
import { rawMethod } from '../../../src/wire/method.ts';
import { CallPair, helloFrame, requestFrame } from '../../support/call-pair.ts';

describe('thousands of calls of an anonymous client whose handlers answer later', () => {
  it('leave less than 64 MB of answers when it reads none', async () => {
    const { pair, send, answer } = start();
    pair.wire.laneRoom = 1_000;
    for (const lane of pair.wire.server.lanes) lane.deliver = () => false;
    await send(10_000);
    for (let round = 0; round < 3; round++) await answer(16_000);
    assert.ok(pair.load.memory.bytes < 64_000_000, `${pair.load.memory.bytes} bytes are held`);
    assert.equal(pair.serverClosed, undefined);
  });

  for (const [count, earlierBytes] of [
    [10_000, 100],
    [400, 20_000],
  ] as const) {
    it(`run ${count} at once after an answer of ${earlierBytes} bytes`, async () => {
      const { send, answer, running } = start();
      await send(1);
      await answer(earlierBytes);
      await send(count);
      assert.equal(running.length, count);
    });
  }

  it('count in full when it reads all but their last frames', async () => {
    const { pair, send, answer } = start({ callCreditBytes: 980_000, connectionCreditBytes: 2 ** 30 });
    await send(4);
    await answer(1_000_000);
    assert.ok(pair.load.memory.bytes >= 4_000_000, `${pair.load.memory.bytes} bytes are counted`);
  });

  it('are not kept in memory by the small parts of them that wait in the transport', async (t) => {
    const { pair, send, answer } = start({ callCreditBytes: 65_536 });
    await send(1);
    const write = t.mock.method(pair.wire.server.lanes[0]!, 'write');
    await answer(4_000_000);
    const kept = write.mock.calls.map(({ arguments: [bytes] }) => bytes.buffer.byteLength);
    assert.ok(kept.length > 1 && Math.max(...kept) < 1_000_000, `${kept} bytes are kept`);
  });

  it('start no handler while their connection is being closed', async () => {
    const { pair, send, running } = start();
    await send(2_000);
    const started = running.length;
    for (let id = 1; id <= 100; id++) pair.server.find(id)?.cancel(new RpcError('CANCELLED', 'This makes room'));
    pair.server.close('the test is over');
    assert.equal(running.length, started);
  });

  it('begin 32 at first, because their answers may all have to be encoded in one turn', async () => {
    const { send, running } = start();
    await send(100);
    assert.equal(running.length, 32);
  });

  it('all run within five seconds when none of them answers', async () => {
    const { pair, send, running } = start();
    await send(10_000);
    for (let second = 0; second < 5; second++) {
      assert.ok(running.length < 10_000, `${running.length} run`);
      pair.wire.clock.advance(1_000);
      await pair.settle(60);
    }
    assert.equal(running.length, 10_000);
  });
});

function start(hello: Partial<Hello> = {}) {
  const method = rawMethod('Test.page');
  const running: Deferred<Uint8Array>[] = [];
  const handle = (): Promise<Uint8Array> => (running[running.push(new Deferred()) - 1] as Deferred<Uint8Array>).promise;
  const pair = new CallPair({ isClientRaw: true, handlers: [{ kind: 'unary', method, handle }] });
  pair.toServer(helloFrame(hello));
  let id = 0;
  const send = async (count: number): Promise<void> => {
    pair.toServer(Buffer.concat(Array.from({ length: count }, () => requestFrame(method, [++id, FrameFlag.DATA]))));
    await pair.settle(60);
  };
  const answer = async (bytes: number): Promise<void> => {
    const page = Buffer.alloc(bytes);
    for (const { resolve } of running.splice(0)) resolve(page);
    await pair.settle(60);
  };
  return { pair, send, answer, running };
}
