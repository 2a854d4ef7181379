import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { ClusterClientOptions, StrategyName, WorkerEvent, WorkerRegistryOptions } from '../../../src/cluster.ts';
import { readDocument, sectionOf, tableRows } from './markdown.ts';

const document = ['pool', 'worker-registry'].map((name) => readDocument(`docs/reference/${name}.md`)).join('\n');

describe('the reference of the worker pool', () => {
  test('lists every strategy', () => {
    const names: Record<StrategyName, true> = {
      leastConnections: true,
      powerOfTwoChoices: true,
      roundRobin: true,
      random: true,
    };
    assert.deepEqual(firstCells('Strategies'), Object.keys(names));
  });

  test('lists every option of a registry and of a client', () => {
    const registry: Record<keyof WorkerRegistryOptions, true> = {
      workerFilter: true,
      includeLocal: true,
      zone: true,
      prefer: true,
    };
    const client: Record<keyof ClusterClientOptions, true> = {
      maxAttempts: true,
      defaultTimeoutMs: true,
      waitForWorkerMs: true,
      maxWaitingCalls: true,
      tenantLimits: true,
      ejectWorkers: true,
      hedging: true,
      idleConnectionMs: true,
      connection: true,
    };
    assert.deepEqual(firstCells('Options'), ['strategy', ...Object.keys(registry), ...Object.keys(client)]);
  });

  test('lists every event of a registry', () => {
    const kinds: Record<WorkerEvent['kind'], true> = {
      workerJoined: true,
      workerUpdated: true,
      workerLeft: true,
      workerFailed: true,
    };
    assert.deepEqual(firstCells('Watching workers'), Object.keys(kinds));
  });
});

function firstCells(heading: string): string[] {
  const [, ...rows] = tableRows(sectionOf(document, heading));
  return rows.map(([cell = '']) => cell.replaceAll('`', ''));
}
