import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { MalformedBytesError } from '../../../../src/base/util/byte-reader.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import { FrameFlag } from '../../../../src/rpc/wire/frame.ts';
import { CallPair, helloFrame, requestFrame } from '../../../support/call-pair.ts';

describe('a flood of malformed requests from one connection', () => {
  it('yields the event loop after each time slice, so that other connections are read', () => {
    const plain = rawMethod('T.take');
    const decode = (): never => {
      pair.wire.workedMs += 0.1;
      throw new MalformedBytesError('junk');
    };
    const method = { ...plain, request: { ...plain.request, decode } };
    const pair = new CallPair({
      isClientRaw: true,
      handlers: [{ kind: 'unary', method, handle: () => assert.fail('it is malformed') }],
    });
    const { clock } = pair.wire;
    const iterations = [0];
    const noteIteration = (): void => {
      iterations.push(pair.wire.workedMs);
      if (pair.wire.workedMs < 499 && iterations.length < 1_000) clock.afterInput(noteIteration);
    };
    pair.toServer(helloFrame());
    clock.afterInput(noteIteration);
    pair.toServer(
      Buffer.concat(Array.from({ length: 5_000 }, (_, index) => requestFrame(method, [index + 1, FrameFlag.DATA]))),
    );
    pair.wire.pass(1_000);
    const longestMs = Math.max(...iterations.slice(1).map((ms, index) => ms - (iterations[index] as number)));
    assert.ok(longestMs < 15, `${longestMs} ms of work in one iteration`);
    assert.deepEqual([Math.round(pair.wire.workedMs), pair.server.inFlight, pair.serverClosed], [500, 0, undefined]);
  });
});
