import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../src/errors/rpc-error.ts';
import type { CallOptions, Channel } from '../../../src/rpc/channel.ts';
import { resumedStream } from '../../../src/rpc/resumed-stream.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { rawMethod } from '../../../src/wire/method.ts';

describe('a resumed stream', () => {
  it('gives no call a timeout of 0 or less when its deadline passes during a pause', async () => {
    const network = new TestNetwork();
    const timeouts: unknown[] = [];
    const stream = (_method: unknown, _request: unknown, { timeoutMs }: CallOptions): never => {
      timeouts.push(timeoutMs);
      throw new RpcError('UNAVAILABLE', 'The connection was lost');
    };
    const call = { method: rawMethod('T.feed', 'serverStreaming'), request: Buffer.alloc(0), options: { timeoutMs: 50 } };
    const items = resumedStream(stream as Channel['stream'], call, { clock: network.clock, random: seededRandom(1) });
    await assert.rejects(network.run(items.next()));
    assert.deepEqual(timeouts, [50, 1]);
  });
});
