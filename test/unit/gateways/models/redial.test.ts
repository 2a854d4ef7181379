import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import { describe, it } from 'node:test';
import { UNREACHABLE, UpstreamCall } from '../../../../src/gateways/models/upstream/upstream-call.ts';
import { TestNetwork } from '../../../../src/testing.ts';

/** Starts a call whose connections do not open by themselves. */
function start() {
  const network = new TestNetwork();
  const startedAt = network.clock.now();
  const requests = [];
  function send() {
    const request = Object.assign(new EventEmitter(), {
      second: Math.round((network.clock.now() - startedAt) / 1_000),
      socket: { connecting: true, writableLength: 100 },
      destroy: () => Object.assign(request, { destroyed: true }),
    });
    requests.push(request);
    return request;
  }
  return { network, requests, call: new UpstreamCall(send, { onEnd() {} }, network.clock) };
}

describe('a request to a model server', () => {
  it('dials again after 8 s and then every 16 s, and gives up as unsent after two minutes', async () => {
    const { network, requests, call } = start();
    await assert.rejects(network.run(call.next(), 121_000), {
      message: /cannot be reached \(ETIMEDOUT\)/u,
      notTaken: true,
      cause: UNREACHABLE,
    });
    assert.deepEqual(
      requests.map(({ second }) => second),
      [0, 8, 24, 40, 56, 72, 88, 104],
    );
    assert.ok(requests.every(({ destroyed }) => destroyed));
  });

  it('is not sent again once its connection is open, however long the response takes', async () => {
    const { network, requests, call } = start();
    await network.advance(9_000);
    requests[1].socket.connecting = false;
    await network.advance(600_000);
    assert.deepEqual([requests.length, requests[1].destroyed, call.isEnded], [2, undefined, false]);
  });

  it('is not sent again once an interceptor has taken it, although that socket is still connecting', async () => {
    const { network, requests } = start();
    requests[0].socket.writableLength = 0;
    await network.advance(600_000);
    assert.equal(requests.length, 1);
  });

  it('does not dial again after it was cancelled', async () => {
    const { network, requests, call } = start();
    await call.return();
    await network.advance(600_000);
    assert.equal(requests.length, 1);
  });
});
