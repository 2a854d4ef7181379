import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rateRows, serviceRows } from '../../../../src/cli/operator/cluster-text.ts';
import { tableLines } from '../../../../src/cli/terminal/screen.ts';
import type { CallReport } from '../../../../src/cluster/admin/admin-protocol.ts';
import { JOB_QUEUE_FIELDS, numbersOf } from '../../../../src/rpc/meters/job-stats.ts';
import { ScriptedDashboard } from '../../../support/scripted-dashboard.ts';

describe('the figures of a node are unknown', () => {
  const longNames = Array.from({ length: 8 }, (_, index) => `A.${'x'.repeat(1_000_000)}${index}`);
  const methods = longNames.map((name) => ({ name, active: 0, failed: 0, faults: 0, durations: [] }));
  const cases: [string, (report: CallReport) => Promise<CallReport>, string][] = [
    ['while it is silent', () => new Promise(() => {}), 'silent: no answer from w0'],
    [
      'while it refuses to report',
      () => Promise.reject(new RpcError('RESOURCE_EXHAUSTED', 'too many requests')),
      'unknown: no recent figures from w0',
    ],
    ['while its report is truncated', async (report) => ({ ...report, methods }), 'unknown: too many figures from w0'],
  ];
  for (const [name, respond, headline] of cases)
    it(name, async () => {
      const page = await ScriptedDashboard.open(['w0']);
      const call = (): void => page.call('w0', 'Llm.ask', { ok: 100 });
      page.change('w0', { services: ['Llm'] });
      await page.wait(3, call);
      page.intercept = async (report) => (report.nodeId === 'w0' ? respond(report) : report);
      await page.wait(8, call);
      const { nodes, services, isPartial } = page.latest;
      assert.equal(page.headline(), headline);
      assert.deepEqual([nodes[1]?.callsPerSecond, nodes[1]?.inFlight, isPartial], [undefined, undefined, true]);
      assert.deepEqual([services[0]?.workers, services[0]?.unreportedWorkers], [1, 1]);
    });

  it('until its second report', async () => {
    const page = await ScriptedDashboard.open([]);
    page.restart('new');
    await page.wait(1);
    const [, node] = page.latest.nodes;
    assert.equal(page.headline(), 'unknown: no figures yet from new');
    assert.deepEqual([node?.callsPerSecond, node?.process?.busyShare], [undefined, undefined]);
    await page.wait(1);
    assert.deepEqual([page.states()[1], page.latest.nodes[1]?.callsPerSecond], ['new alive', 0]);
  });
});

describe('a queue of jobs that no process reports', () => {
  const row = { method: 'Llm.ask', failedSubmissions: 0 };
  const emptyQueue = numbersOf(JOB_QUEUE_FIELDS, () => 0);
  const backlog = [{ ...row, queue: { ...emptyQueue, waiting: 30 } }];
  const noBacklog = [{ ...row, queue: emptyQueue }];

  /** Returns the page after the gateway has reported each list of jobs in turn. */
  async function pageAfter(...steps: readonly CallReport['jobs'][]): Promise<ScriptedDashboard> {
    const page = await ScriptedDashboard.open(['w0']);
    page.call('w0', 'Llm.ask', { ok: 1 });
    for (const jobs of steps) {
      page.intercept = async (report) => (report.nodeId === 'gateway' ? { ...report, jobs } : report);
      await page.wait(2);
    }
    return page;
  }

  const cases = { 'until another process takes over': [row], 'after the last process has closed': [] };
  for (const [name, jobs] of Object.entries(cases))
    it(`makes the waiting calls of its service unknown ${name}`, async () => {
      const page = await pageAfter(backlog, jobs);
      assert.equal(page.headline(), 'unknown: the jobs of Llm.ask are unknown');
      assert.deepEqual([page.latest.jobs, page.latest.services[0]?.isWaitingUnknown], [[row], true]);
    });

  it('leaves the page if it was empty when it was last reported', async () => {
    const page = await pageAfter(backlog, noBacklog, []);
    assert.equal(page.headline(), 'alive: 2 nodes, all alive');
    assert.deepEqual(page.latest.jobs, []);
  });
});

describe('a model server that does not respond', () => {
  it('adds no slots to its model', async () => {
    const page = await ScriptedDashboard.open(['w0', 'w1']);
    const tags = { modelServer: 'gpu:8000', 'path:/predict': '', capacity: '4' };
    for (const nodeId of ['w0', 'w1']) page.call(nodeId, 'ModelServer.send', { ok: 1 });
    page.change('w0', { tags });
    page.change('w1', { tags: { ...tags, notResponding: '' } });
    await page.wait(1);
    assert.deepEqual(
      page.latest.services.map(({ name, workers, capacity }) => [name, workers, capacity]),
      [['path:/predict', 2, 4]],
    );
  });
});

describe('rpcnet cluster stat', () => {
  it('shows sums that lack a node as lower bounds', () => {
    const idle = { name: 'Log', workers: 1, usedSlots: 0, waitingCalls: 0, longestWaitMs: 0, itemsPerSecond: 0 };
    const busy = { ...idle, name: 'Chat', unreportedWorkers: 1, usedSlots: 2, waitingCalls: 4, longestWaitMs: 90 };
    assert.deepEqual(tableLines(serviceRows([busy, idle], true)), [
      'SERVICE   WORKERS   SLOTS   WAITING   LONGEST WAIT   FIRST ITEM P50   P99   ITEMS/S',
      'Chat            1    >= 2      >= 4       >= 90 ms                -     -         ?',
      'Log             1       0         ?              ?                -     -         ?',
    ]);
  });

  it('shows no share without ended calls, and no rate without two reports', () => {
    const running = { method: 'A.b', nodeId: 'n1', inFlight: 3 };
    assert.deepEqual(rateRows([{ ...running, callsPerSecond: 0 }, running]).slice(1), [
      ['A.b', 'n1', '0.0', '-', '-', '-', '3'],
      ['A.b', 'n1', '?', '-', '-', '-', '3'],
    ]);
  });
});
