import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { LiveOverview } from '../../../src/observability/monitoring/live-overview.ts';
import type { Overview } from '../../../src/observability/monitoring/overview.ts';
import { IncidentCluster } from '../../support/incident-cluster.ts';

describe('the events of the dashboard', () => {
  it('tell when a worker was not ready, although the page was closed', async () => {
    const { cluster, look } = await startCluster();
    const { health } = cluster.workers[0].server;
    const changes = [
      ['', 'NOT_SERVING'],
      ['', 'SERVING'],
      ['Mail', 'NOT_SERVING'],
      ['Mail', 'SERVING'],
    ] as const;
    for (const [service, status] of changes) {
      health.set(service, status);
      await cluster.network.advance(3_000);
    }
    assert.deepEqual(
      (await look(2)).map(({ kind, text }) => `${kind}: ${text}`),
      [
        'workerNotReady: well not ready',
        'workerReady: well ready',
        'workerNotReady: well not ready for Mail',
        'workerReady: well ready',
      ],
    );
  });

  it('keep the time at which a worker was avoided when the page is opened again', async () => {
    const { cluster, look } = await startCluster();
    const events = await look(10);
    assert.deepEqual(
      events.map(({ text, isEarlier }) => [text, isEarlier]),
      [['sick avoided for Mail.send', undefined]],
    );
    await cluster.load(5, cluster.callBoth);
    assert.deepEqual(await look(3), events);
  });

  it('do not claim a time for what changed while the page was closed', async () => {
    const { cluster, look } = await startCluster();
    await cluster.load(10, cluster.callBoth);
    await look(2);
    cluster.isSick = false;
    await cluster.load(30, cluster.callBoth);
    assert.deepEqual(
      (await look(2)).map(({ text, isEarlier }) => [text, isEarlier]),
      [
        ['sick avoided for Mail.send', true],
        ['sick no longer avoided for Mail.send', true],
      ],
    );
  });
});

async function startCluster() {
  const cluster = await new IncidentCluster().start();
  const liveOverview = new LiveOverview(cluster.gateway.cluster.inspector, cluster.network.clock);
  /** Opens the page, makes calls from its second second on, and returns the events on workers. */
  const look = async (seconds: number) => {
    let latest: Overview | undefined;
    const close = liveOverview.watch((message) => {
      latest = message as Overview;
    });
    await cluster.network.advance(1_000);
    await cluster.load(seconds - 2, cluster.callBoth);
    close();
    return latest.events.filter(({ kind }) => kind.startsWith('worker'));
  };
  return { cluster, look };
}
