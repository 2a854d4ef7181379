import { systemRandom } from '../../src/base/system/system-clock.ts';
import type { NodeInfo } from '../../src/gossip/swim/node-info.ts';
import type { Affinity } from '../../src/pool/routing/affinity.ts';
import type { NodeSource } from '../../src/pool/routing/node-source.ts';
import type { StrategyName } from '../../src/pool/routing/strategies.ts';
import type { CallToken } from '../../src/pool/routing/worker-loads.ts';
import { KeyOwners } from '../../src/pool/workers/key-owners.ts';
import { WorkerRegistry } from '../../src/pool/workers/worker-registry.ts';

const WORKERS = 1_000;
const CALLS_IN_FLIGHT = 8_000;
const CHOICES = 20_000;
const ROUNDS = 7;
/** No further round begins after this time. */
const MAX_MS = 10_000;

/** Prints how long it takes to choose one of 1,000 workers, with 8,000 calls in flight. */
export function timeChoices(): void {
  for (const strategy of ['leastConnections', 'powerOfTwoChoices', 'roundRobin', 'random'] as const) {
    print(strategy, measure(strategy));
  }
  const text = 'You are a helpful assistant. '.repeat(100);
  print(
    'affinity by key',
    measure('leastConnections', (choice) => `user-${choice % 5_000}`),
  );
  print(
    'affinity by prefix',
    measure('leastConnections', (choice) => ({ prefixOf: `${choice % 100} ${text}${choice}` })),
  );
  print('owner of a key', measureOwners());
}

/** Microseconds of processor time for a choice and the count of its call, in the fastest of several rounds. */
function measure(strategy: StrategyName, affinityOf?: (choice: number) => Affinity): number {
  const registry = new WorkerRegistry(fixedNodes(), strategy);
  const calls: CallToken[] = [];
  const endsAt = performance.now() + MAX_MS;
  let fastestUs = Number.POSITIVE_INFINITY;
  for (let round = 0; round < ROUNDS && performance.now() < endsAt; round++) {
    const before = process.cpuUsage();
    for (let choice = 0; choice < CHOICES; choice++) {
      const { nodeId } = registry.selectWorker(
        'role=worker',
        affinityOf === undefined ? {} : { affinity: affinityOf(choice) },
      );
      const place = choice % CALLS_IN_FLIGHT;
      calls[place]?.release();
      calls[place] = registry.acquire(nodeId);
    }
    fastestUs = Math.min(fastestUs, process.cpuUsage(before).user);
  }
  return fastestUs / CHOICES;
}

/** Microseconds of processor time to find the owner of a key, in the fastest of several rounds. */
function measureOwners(): number {
  const owners = new KeyOwners(new WorkerRegistry(fixedNodes()), 'Cache', 'role=worker');
  let fastestUs = Number.POSITIVE_INFINITY;
  for (let round = 0; round < ROUNDS; round++) {
    const before = process.cpuUsage();
    for (let choice = 0; choice < CHOICES; choice++) owners.ownerOf(`user-${choice}`);
    fastestUs = Math.min(fastestUs, process.cpuUsage(before).user);
  }
  return fastestUs / CHOICES;
}

function fixedNodes(): NodeSource {
  const nodes = Array.from({ length: WORKERS }, (_, index): NodeInfo => {
    const address = `10.0.${index >> 8}.${index & 255}:61000`;
    const state = {
      state: 'alive',
      epoch: 1,
      incarnation: 0,
      load: 0,
      loadAtMs: undefined,
      lastContactMs: undefined,
    } as const;
    return {
      nodeId: `worker-${index}`,
      address,
      gossipAddress: address,
      tags: { role: 'worker' },
      services: ['Cache'],
      hasCurrentTags: true,
      isLocal: false,
      ...state,
    };
  });
  return { runtime: { random: systemRandom }, nodes: () => nodes, subscribe: () => () => undefined };
}

function print(what: string, us: number): void {
  console.log(`${what.padEnd(20)} ${us.toFixed(2)} µs`);
}
