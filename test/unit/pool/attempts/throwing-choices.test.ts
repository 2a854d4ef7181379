import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { LogFields } from '../../../../src/base/interfaces/environment.ts';
import type { Tags } from '../../../../src/gossip/swim/node-info.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import type { Strategy } from '../../../../src/pool/routing/strategies.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';

describe('a filter that throws for a worker', () => {
  it('leaves that worker out, with one warning a minute', async () => {
    const { network, client, warnings } = await started();
    const call = async (): Promise<string> =>
      String(await network.run(client.callWorker('W.who', EMPTY, (tags) => hasModel(tags))));
    assert.deepEqual([await call(), await call(), client.registry.workers(hasModel).length], ['w0', 'w0', 1]);
    assert.deepEqual(
      warnings.map(({ node }) => node),
      ['w1'],
    );
    await network.advance(60_000);
    await call();
    assert.equal(warnings.length, 2);
  });

  it('is named in the error when no worker matches', async () => {
    const { network, client, worker } = await started();
    await network.run(worker.cluster.leave());
    await network.advance(1_000);
    const message = /the function hasModel: 1 worker is known, but none matches. The filter threw for w1: .*includes/;
    await assert.rejects(network.run(client.callWorker('W.who', EMPTY, hasModel)), { code: 'UNAVAILABLE', message });
  });

  it('does not disturb a call whose worker leaves', async () => {
    const { network, client, worker } = await started();
    const call = client.callWorker('W.slow', Buffer.from('5000'), hasModel, { idempotent: true });
    await network.advance(100);
    void worker.cluster.leave();
    assert.equal(String(await network.run(call)), 'w0');
  });
});

describe('a strategy that throws when a second worker is to try a call', () => {
  it('is logged, and the call goes on', async () => {
    let picks = 0;
    const strategy: Strategy = {
      name: 'once',
      pick: ([first]) => (picks++ === 0 && first ? first : assert.fail('no choice')),
    };
    const { network, client, worker, warnings } = await started(strategy);
    const call = client.callWorker('W.slow', Buffer.from('20000'), undefined, { idempotent: true });
    await network.advance(100);
    void worker.cluster.close();
    assert.equal(String(await network.run(call)), 'w0');
    assert.deepEqual(
      warnings.map(({ reason }) => reason),
      ['no choice'],
    );
  });
});

const EMPTY = Buffer.alloc(0);

function hasModel(tags: Tags): boolean {
  return (tags.models as string).includes('x');
}

/** Two workers. The one that is returned has the tag `models`. */
async function started(
  strategy?: Strategy,
): Promise<{ network: TestCluster; client: ClusterClient; worker: TestNode; warnings: LogFields[] }> {
  const network = new TestCluster();
  const warnings: LogFields[] = [];
  const ignore = (): void => undefined;
  const logger = {
    debug: ignore,
    info: ignore,
    error: ignore,
    warn: (_: string, fields: LogFields = {}) => void warnings.push(fields),
  };
  const { cluster } = await network.node('g', {}, { logger });
  const worker = await network.worker('w0', ['g:1000']);
  await network.worker('w1', ['g:1000']);
  worker.cluster.setTag('models', 'x,y');
  await network.advance(2_000);
  warnings.length = 0;
  return { network, client: new ClusterClient(new WorkerRegistry(cluster, strategy)), worker, warnings };
}
