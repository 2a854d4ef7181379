import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { DrillOptions } from '../../../../src/cluster/admin/drill.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('a drill', () => {
  for (const options of [
    { kind: 'dead', forMs: 40 },
    { kind: 'slow', delayMs: 10, forMs: 40 },
  ] as const) {
    it(`has the process play ${options.kind} for as long as it was told to, and says so in the log`, async () => {
      const network = new TestCluster();
      const { cluster } = await network.node('a');
      const startedAt = performance.now();
      const drill = cluster.drill(options);
      const blockedMs = performance.now() - startedAt;
      assert.ok(blockedMs >= (options.kind === 'dead' ? 40 : 10) - 1, `${blockedMs}`);
      await network.run(drill);
      assert.ok(performance.now() - startedAt >= 39);
      const lines = network.logs.filter((line) => line.includes('DRILL'));
      assert.match(
        lines.join('\n'),
        new RegExp(`^a .*warn.*DRILL: this process plays ${options.kind}.*\n.*DRILL: over`, 'i'),
      );
    });
  }

  it('that is not described well does not begin', async () => {
    const { cluster } = await new TestCluster().node('a');
    const wrong = [
      { kind: 'dead' },
      { kind: 'asleep', forMs: 1 },
      { kind: 'dead', forMs: 1e9 },
      { kind: 'dead', forMs: 1, delayMs: 1 },
      { kind: 'slow', forMs: 1 },
    ];
    for (const options of wrong)
      await assert.rejects(cluster.drill(options as DrillOptions), { code: 'INVALID_ARGUMENT' });
  });
});
