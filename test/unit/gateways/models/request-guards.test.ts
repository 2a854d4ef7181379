import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { SERVER_GONE_TAG } from '../../../../src/cluster/admin/model-tags.ts';
import { RequestRecord } from '../../../../src/gateways/models/gateway/request-record.ts';
import { SilentServerFailover } from '../../../../src/gateways/models/gateway/silent-server-failover.ts';
import { ModelServer } from '../../../../src/gateways/models/upstream/model-server.ts';
import { FakeClock } from '../../../../src/testing.ts';

describe("a client's x-request-id", () => {
  const idOf = (given) => new RequestRecord({ clock: new FakeClock() }, given).id;

  it('is kept if it is short, plain text', () => assert.equal(idOf('job-7:a.b'), 'job-7:a.b'));

  it('is replaced otherwise, because it is echoed and logged', () => {
    for (const given of ['a b=c', '<script>', '\u001b[2J', 'x'.repeat(101), '', ['a']])
      assert.match(idOf(given), /^[\da-f-]{36}$/);
  });
});

describe("a sidecar's status of Ollama", () => {
  it('is read only from the listed paths', async (t) => {
    const server = new ModelServer('http://127.0.0.1:1', {});
    t.mock.method(server.upstream, 'get', async (path) => ({ status: 200, body: path }));
    const read = async (path) => String(await server.ollamaStatus(Buffer.from(path)));
    assert.equal(await read('/api/ps'), '"/api/ps"');
    for (const path of ['/slots', '/api/ps/../../slots', '/api/ps?a']) assert.equal(await read(path), '');
  });
});

describe('the failover from a silent server', () => {
  it('forgets a request that has ended', (t) => {
    const clock = new FakeClock();
    const registry = {
      workers: () => [{ nodeId: 'gone', tags: { [SERVER_GONE_TAG]: '' } }],
      poolOf: () => ({ healthy: [{ nodeId: 'other', tags: {} }] }),
    };
    const failover = new SilentServerFailover(registry, clock, 0);
    const [running, ended] = [0, 1].map(() => ({ nodeId: 'gone', policy: {}, abandon: t.mock.fn() }));
    for (const request of [running, ended]) failover.add(request);
    failover.delete(ended);
    clock.advance(1_500);
    assert.deepEqual([running.abandon.mock.callCount(), ended.abandon.mock.callCount()], [1, 0]);
  });
});
