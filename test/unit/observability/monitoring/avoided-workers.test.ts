import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { activityBetween } from '../../../../src/observability/monitoring/node-activity.ts';
import { overviewOf } from '../../../../src/observability/monitoring/overview.ts';
import { readAvoidedFor } from '../../../../src/rpc/meters/outside-demand.ts';
import { OutsideCluster, work } from '../../../support/outside-cluster.ts';

describe('a worker that fails every call', () => {
  for (const caller of ['a node', 'an outside caller'])
    it(`is shown as avoided by ${caller}, without its slots, until a call succeeds`, async () => {
      const cluster = new OutsideCluster();
      const { network } = cluster;
      const seed = await cluster.node('seed', { seeds: [], workers: { strategy: 'roundRobin' } });
      let isSick = true;
      const service = work.implement({
        run: async () => (isSick ? Promise.reject(new RpcError('UNAVAILABLE', 'out of memory')) : 'sick'),
        async *count() {},
      });
      const { inspector } = (await cluster.worker('well', { capacity: 4 })).cluster;
      await cluster.worker('sick', { services: [{ ...service, capacity: 4 }] });
      const client = caller === 'a node' ? work.client(seed.workers.channel()) : cluster.caller().client;
      const callAndLook = async (): Promise<unknown> => {
        for (let i = 0; i < 10; i++)
          await network.run(Promise.allSettled([10, 10, 10, 10].map((ms) => client.run(ms))));
        // Long enough for the worker to be due for a trial.
        await network.advance(3_000);
        const status = await network.run(inspector.status());
        const reports = await network.run(Promise.all(status.nodes.map(({ nodeId }) => inspector.report(nodeId))));
        const { nodes, services } = overviewOf(
          status,
          new Map(reports.map((one) => [one.nodeId, activityBetween(one, one)])),
          new Set(),
        );
        return {
          avoided: nodes
            .filter(({ avoidedBy }) => avoidedBy > 0)
            .map(({ nodeId, avoidedFor }) => `${nodeId}: ${avoidedFor.map(({ reason }) => reason)}`),
          slots: services[0]?.capacity,
        };
      };
      assert.deepEqual(await callAndLook(), { avoided: ['sick: calls_fail'], slots: 4 });
      isSick = false;
      assert.deepEqual(await callAndLook(), { avoided: [], slots: 8 });
    });
});

describe("the reasons in a peer's report", () => {
  it('are unknown if they are missing, of a later version, or no reasons at all', () => {
    assert.deepEqual(readAvoidedFor(undefined, 9), []);
    assert.deepEqual(readAvoidedFor('calls_fail', 9), []);
    assert.deepEqual(readAvoidedFor(['calls_slow', 'new', 'toString', {}, 'calls_fail'], 4), [
      'calls_slow',
      null,
      null,
      null,
    ]);
  });
});
