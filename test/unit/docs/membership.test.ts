import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { CLUSTER_OPTIONS, resolveClusterOptions, TUNING_OPTIONS } from '../../../src/cluster/settings/options.ts';
import type { MembershipEvent } from '../../../src/gossip/swim/effects.ts';
import { OWN_OPTIONS } from '../../../src/node/join-cluster.ts';
import type { Server } from '../../../src/node/server.ts';
import { readDocument, sectionOf, tableRows } from './markdown.ts';

const document = readDocument('docs/reference/membership.md');

describe('docs/reference/membership.md', () => {
  test('lists the options of joinCluster, and in a second table those of enableCluster', () => {
    const [, ...rows] = tableRows(sectionOf(document, 'Options'));
    const names = rows.map(([name = '']) => name.replaceAll('`', ''));
    const [, ...shared] = names.splice(names.indexOf('option'));
    assert.deepEqual(names, Object.keys(OWN_OPTIONS));
    assert.deepEqual(shared.sort(), Object.keys(CLUSTER_OPTIONS).sort());
  });

  test('lists every setting of `tuning` with the defaults of each profile', () => {
    const [, ...rows] = tableRows(sectionOf(document, 'Tuning'));
    const profiles = (['lan', 'wan', 'local'] as const).map((profile) => tuningOf(profile));
    const expected = Object.keys(profiles[0] ?? {}).map((name) => [
      `\`${name}\``,
      ...profiles.map((tuning) => String(tuning[name])),
    ]);
    assert.deepEqual(rows.map((row) => row.slice(0, 4)).sort(), expected.sort());
    for (const name of Object.keys(TUNING_OPTIONS))
      assert.ok(
        rows.some(([first = '']) => first.startsWith(`\`${name}`)),
        name,
      );
  });

  test('lists every event', () => {
    const kinds: Record<MembershipEvent['kind'], true> = {
      nodeJoined: true,
      nodeLeft: true,
      nodeFailed: true,
      nodeSuspect: true,
      nodeRecovered: true,
      nodeRestarted: true,
      nodeTagsUpdated: true,
      nodeExpelled: true,
      nodeReaped: true,
      nameConflict: true,
      localHealth: true,
      snapshot: true,
      partitionSuspected: true,
      partitionDetected: true,
      partitionHealed: true,
      eventsDropped: true,
    };
    const listed = tableRows(sectionOf(document, 'Events'))
      .slice(1)
      .map(([kind = '']) => kind.replaceAll('`', ''));
    assert.deepEqual(listed.sort(), Object.keys(kinds).sort());
  });
});

/** The defaults by their names under `tuning`. */
function tuningOf(profile: 'lan' | 'wan' | 'local'): Record<string, unknown> {
  const server = {
    address: 'a:1',
    settings: { clientAuth: 'require' },
    registry: { capacities: new Map() },
    health: { notServing: [] },
  } as unknown as Server;
  const { swim, phi, partition, keyRotationIntervalMs, eventCoalesceMs } = resolveClusterOptions(server, { profile });
  return {
    ...swim,
    ...Object.fromEntries(Object.entries(phi).map(([name, value]) => [`phi.${name}`, value])),
    partitionThreshold: partition.threshold,
    partitionGraceMs: partition.graceMs,
    keyRotationIntervalMs,
    eventCoalesceMs,
  };
}
