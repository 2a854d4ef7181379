import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { peerError } from '../../../../src/base/errors/rpc-error.ts';
import type { Connection, Lane } from '../../../../src/base/interfaces/transport.ts';
import { ByteWriter } from '../../../../src/base/util/byte-writer.ts';
import { FrameFlag, FrameType } from '../../../../src/rpc/wire/frame.ts';
import { FrameDecoder } from '../../../../src/rpc/wire/frame-decoder.ts';
import { ALPN } from '../../../../src/rpc/wire/hello.ts';
import { writeError } from '../../../../src/rpc/wire/payloads.ts';
import { computeMethods } from '../../../golden/codegen/generated/compute/index.ts';
import { frameOf, helloFrame } from '../../../support/call-pair.ts';
import { FakeRpc } from '../../../support/fake-transport.ts';

describe('a server that takes no call', () => {
  const answers = {
    'says so to each': (callId: number) => frameOf([FrameType.ERROR, FrameFlag.NOT_TAKEN, callId], unavailable()),
    'goes away each time': () => frameOf([FrameType.GOAWAY, 0, 0], Buffer.from([0, 0, 0, 0, 0])),
  };
  for (const [how, answer] of Object.entries(answers)) {
    it(`and ${how} gets it again less and less often`, async () => {
      const rpc = new FakeRpc();
      let requests = 0;
      await serve(rpc, (callId, lane) => {
        requests++;
        lane.write(answer(callId));
      });
      const client = rpc.client();
      const failed = assert.rejects(client.callRaw('T.echo', Buffer.alloc(0), { timeoutMs: 10_000 }), {
        code: 'DEADLINE_EXCEEDED',
      });
      await rpc.pass(10_100);
      await failed;
      assert.ok(requests > 4 && requests < 20, `${requests} requests in 10 s`);
    });
  }
});

describe('a server that goes away again and again', () => {
  it('cannot take back a call that it has accepted', async () => {
    const rpc = new FakeRpc();
    let requests = 0;
    await serve(rpc, (callId, lane) => {
      requests++;
      for (const last of [callId, 0]) lane.write(frameOf([FrameType.GOAWAY, 0, 0], Buffer.from([last, 0, 0, 0, 0])));
    });
    const failed = assert.rejects(rpc.client().callRaw('T.echo', Buffer.alloc(0), { timeoutMs: 1_000 }), {
      code: 'DEADLINE_EXCEEDED',
    });
    await rpc.pass(1_100);
    await failed;
    assert.equal(requests, 1);
  });
});

describe('a server that disconnects whenever it is asked for a layout', () => {
  it('is asked less and less often', async () => {
    const rpc = new FakeRpc();
    let questions = 0;
    await serve(rpc, (_callId, _lane, connection) => {
      if (++questions < 100) connection.close(0, 'no');
    });
    const call = rpc.client().unary({ ...computeMethods.ping, idempotent: false }, undefined, { timeoutMs: 10_000 });
    const failed = assert.rejects(call, { code: 'DEADLINE_EXCEEDED' });
    await rpc.pass(10_100);
    await failed;
    assert.ok(questions > 4 && questions < 40, `${questions} questions in 10 s`);
  });
});

/** Starts a server that answers HELLO and passes each request to `onRequest`. */
async function serve(
  rpc: FakeRpc,
  onRequest: (callId: number, lane: Lane, connection: Connection) => void,
): Promise<void> {
  const onConnection = (connection: Connection): void =>
    connection.setHandler({
      onClose: () => undefined,
      onLane(lane) {
        const decoder = new FrameDecoder(({ type, callId }) => {
          if (type === FrameType.HELLO) lane.write(helloFrame());
          if (type === FrameType.REQUEST) onRequest(callId, lane, connection);
        });
        lane.setHandler({
          onData: (bytes) => void decoder.push(Buffer.from(bytes)),
          onDrain: () => undefined,
          onEnd: () => undefined,
        });
      },
    });
  await rpc.transport.listen({ address: 'server:1', alpn: ALPN, onConnection });
}

function unavailable(): Buffer {
  const writer = new ByteWriter();
  writeError(peerError('UNAVAILABLE', 'not now', { notTaken: true }), undefined, writer);
  return writer.take();
}
