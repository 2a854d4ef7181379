import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { EventHub, expectCoalesceMs } from '../../../../src/cluster/events/event-hub.ts';
import { checkOptionsTogether } from '../../../../src/cluster/settings/options.ts';
import { resolveSwimSettings } from '../../../../src/gossip/swim/settings.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('options of a cluster that do not fit its membership', () => {
  const partition = { threshold: 0.5, graceMs: 30_000 };
  const defaults = { joinTimeoutMs: 30_000, partition, readOnlyWithoutQuorum: false, swim: resolveSwimSettings() };

  test('are accepted when they do', () => {
    checkOptionsTogether({ ...defaults, joinTimeoutMs: 501, partition: { threshold: 0.99, graceMs: 4000 } });
    for (const profile of ['lan', 'wan', 'local'] as const)
      checkOptionsTogether({ ...defaults, swim: resolveSwimSettings({ profile }) });
  });

  for (const [options, message] of [
    [
      { joinTimeoutMs: 500 },
      'Expected joinTimeoutMs to be above probeTimeoutMs (500), which a seed may spend on checking that the name is free: raise it, got 500',
    ],
    [
      { partition: { ...partition, threshold: 1 } },
      'Expected tuning.partitionThreshold to be below 1: every failure would be a partition, got 1',
    ],
    [
      { partition: { ...partition, threshold: -1 } },
      'Expected tuning.partitionThreshold to be a number of at least 0, got -1',
    ],
    [
      { partition: { ...partition, graceMs: 3999 } },
      'Expected tuning.partitionGraceMs to be at least 4000 (the shortest suspicion), because the nodes behind a partition fail one after the other: raise it or lower suspicionMult, got 3999',
    ],
  ] as const) {
    test(`are refused: ${message}`, () => {
      assert.throws(() => checkOptionsTogether({ ...defaults, ...options }), {
        code: 'INVALID_ARGUMENT',
        message,
      });
    });
  }
});

test('times to collect events above a minute, and queues of no length or a very great one, are refused', () => {
  expectCoalesceMs('coalesceMs', 60_000);
  const hub = new EventHub(new TestCluster().host('here'), () => ({ nodes: [], version: 0 }));
  hub.events({ capacity: 1_000_000 });
  assert.throws(
    () => expectCoalesceMs('coalesceMs', 60_001),
    /Expected coalesceMs to be at most 60000, so that no change is held back for long, got 60001/,
  );
  assert.throws(() => expectCoalesceMs('coalesceMs', '5'), { code: 'INVALID_ARGUMENT' });
  assert.throws(() => hub.events({ capacity: 0 }), { code: 'INVALID_ARGUMENT' });
  assert.throws(() => hub.events({ capacity: 1_000_001 }), /at most 1000000/);
});
