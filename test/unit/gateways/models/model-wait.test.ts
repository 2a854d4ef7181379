import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ModelWait } from '../../../../src/gateways/models/gateway/model-wait.ts';
import type { AnyJson } from '../../../support/mock-model-server.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('a request for an unknown model', () => {
  const LOADING = { modelServer: 'gpu:8000', notServing: '*' };

  function setUp() {
    const network = new TestCluster();
    const listeners: AnyJson[] = [];
    const registry = { workers: () => [], subscribe: (listener: AnyJson) => listeners.push(listener) as AnyJson };
    const wait = new ModelWait(registry, network.clock, 10_000);
    const tag = (tags: object, kind = 'workerUpdated') =>
      listeners[0]({ kind, worker: { nodeId: 'a', epoch: 1, tags } });
    async function ask(timeoutMs = 0) {
      const startedAt = network.clock.now();
      const outcome = wait
        .until(async () => false, { signal: new AbortController().signal, timeoutMs })
        .then((isCertain) => `${isCertain ? 404 : 503} after ${network.clock.now() - startedAt}`);
      await network.advance(20_000);
      return outcome;
    }
    return { network, wait, tag, ask };
  }

  it('waits only while the gateway has just started', async () => {
    const { network, wait, ask } = setUp();
    wait.recordStart();
    await network.advance(4_000);
    assert.deepEqual([await ask(), await ask()], ['503 after 6000', '404 after 0']);
  });

  it('waits for a server that has never listed its models, during its first ten minutes', async () => {
    const { network, tag, ask } = setUp();
    tag(LOADING);
    assert.deepEqual([await ask(), await ask(500)], ['503 after 10000', '503 after 500']);
    await network.advance(560_000);
    tag({ ...LOADING, modelServerFault: 'another reason' });
    assert.equal(await ask(), '404 after 0');
  });

  it('stops waiting when that server has listed other models, and does not wait for it again', async () => {
    const { network, tag, ask } = setUp();
    tag(LOADING);
    network.clock.schedule(3_000, () => tag({ modelServer: 'gpu:8000', modelList: '1' }));
    assert.equal(await ask(), '404 after 3000');
    tag(LOADING);
    assert.equal(await ask(), '404 after 0');
  });
});
