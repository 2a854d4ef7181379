import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { expectHeadline, openPage } from '../dashboard-page.ts';
import { needs } from '../shell.ts';
import { ACME, run, until } from './scene.ts';
import { addressOf, replacePrimary, startPair, startSentinel, waitForReplica } from './sentinel.ts';

const FAILED_SUBMISSIONS = /[\d.]+ % of the submissions of StudioService\.charge failed in [^:]*: Redis failed/.source;

describe('the dashboard, when Sentinel replaces the primary', {
  skip: needs('redis-server').skip || needs('chromium').skip,
}, () => {
  it('names the failed submissions, and is green again after good ones', async (t) => {
    const pair = await startPair(t);
    const { scene, primary } = pair;
    const sentinel = await startSentinel(t, pair);
    await scene.worker();
    const jobs = scene.jobs('charge', { redis: addressOf(sentinel) });
    const { address } = await scene.node.server.enableAdmin({ address: '127.0.0.1:0' });
    const page = await openPage(t, `http://${address}/`);
    await expectHeadline(page, /^alive: /);
    await run(jobs, { name: 'before' });
    await waitForReplica(primary);

    await primary.kill();
    await assert.rejects(jobs.submit({ name: 'during' }, ACME), { code: 'UNAVAILABLE' });
    await expectHeadline(page, new RegExp(`^failing: Redis .*, ${FAILED_SUBMISSIONS}$`));

    await replacePrimary(sentinel, pair);
    await until(() => jobs.list(ACME).then(() => true));
    // The outage is over, but the latest submission has still failed.
    await expectHeadline(page, new RegExp(`^failing: ${FAILED_SUBMISSIONS}$`));

    await expectHeadline(page, /^alive: 2 nodes, all alive/, () => run(jobs, { name: 'after' }));
  });
});
