import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { FrameFlag } from '../../../../src/rpc/wire/frame.ts';
import { CallPair, helloFrame, requestFrame } from '../../../support/call-pair.ts';

describe('a retired connection', () => {
  it('accepts a late request for 30 s, and no new or reused id after that', async () => {
    const method = rawMethod('T.count', 'unary');
    let callCount = 0;
    const handle = () => Buffer.of(++callCount);
    const settings = { keepAliveMs: 600_000, livenessTimeoutMs: 600_000 };
    const pair = new CallPair({ isClientRaw: true, settings, handlers: [{ kind: 'unary', method, handle }] });
    const countAfter = async (callId) => {
      pair.toServer(requestFrame(method, [callId, FrameFlag.DATA]));
      await pair.settle();
      return callCount;
    };
    pair.toServer(helloFrame());
    assert.equal(await countAfter(5), 1);
    pair.server.retire('expired');
    assert.equal(await countAfter(6), 1);
    assert.equal(await countAfter(4), 2);
    pair.wire.pass(31_000);
    assert.equal(await countAfter(4), 2);
    assert.equal(pair.serverClosed, undefined);
  });
});
