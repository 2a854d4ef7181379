// Records every call during a seed's faults, and compares the record with the database at the end.
import type { StateStore } from '../../../src/cluster.ts';
import { seededRandom } from '../../../src/testing/fake-clock.ts';
import { memoryStore } from '../../../src/testing.ts';
import { FAULTS_END_MS, pick, ROUND_MS, scheduleFaults } from './faults.ts';
import { type ListsClient, World } from './world.ts';

/** Each of these counts must be 0. */
export interface Violations {
  /** Acknowledged writes that the database lacks. */
  lost: number;
  /** Writes that the database has twice, acknowledged or not. */
  doubled: number;
  /** Reads that lack a write which was acknowledged before they began. */
  outdatedReads: number;
  /** Second runs of a period's work. */
  repeatedPeriods: number;
  /** Keys that take no write long after the last fault. */
  stuckKeys: number;
}

export interface Outcome {
  readonly workers: number;
  readonly story: readonly string[];
  readonly writes: number;
  readonly acknowledged: number;
  readonly conflicts: number;
  readonly violations: Violations;
}

/** Plays one seed, which also chooses two, three or five workers, and two or eight keys. */
export async function playLedger(seed: number, store: StateStore = memoryStore()): Promise<Outcome> {
  const workers = [2, 3, 5][seed % 3]!;
  const hosts = Array.from({ length: workers }, (_, index) => `n${index + 1}`);
  const keys = Array.from({ length: seed % 2 === 0 ? 2 : 8 }, (_, index) => `key-${index}`);
  const world = new World(seed, store);
  const { network } = world;
  for (const host of hosts) await network.run(world.start(host));
  await network.advance(10_000 - network.clock.now());

  const random = seededRandom(seed);
  const story = scheduleFaults(world, hosts, random);
  const ledger = new Ledger(keys);
  while (network.clock.now() < FAULTS_END_MS + 25_000) {
    // Three callers use one key at once, so that writes share a batch, or meet in the database.
    const key = pick(keys, random);
    const clients = world.clients();
    for (let count = 0; count < 3; count++) {
      const client = pick(clients, random);
      const draw = random.next();
      if (draw < 0.3) void ledger.read(client, key);
      else void ledger.append(client, key, draw < 0.9 ? 'append' : 'appendAnywhere');
    }
    await network.advance(ROUND_MS);
  }
  await network.advance(10_000);
  const lastWrites = await network.run(Promise.all(keys.map((key) => ledger.append(world.webClient, key))));

  const violations: Violations = {
    ...(await ledger.audit(store)),
    repeatedPeriods: countRepeats(world.periodsRun),
    stuckKeys: lastWrites.filter((isAcknowledged) => !isAcknowledged).length,
  };
  const { writes, acknowledged } = ledger;
  return { workers, story, writes, acknowledged, conflicts: world.database.conflicts, violations };
}

/** Returns a text with the seed, its violations and its faults, or undefined if it has passed. */
export function describeFailure(seed: number, { workers, story, violations }: Outcome): string | undefined {
  if (Object.values(violations).every((count) => count === 0)) return undefined;
  return [`Seed ${seed} failed with ${workers} workers: ${JSON.stringify(violations)}`, ...story].join('\n  ');
}

class Ledger {
  writes = 0;
  acknowledged = 0;
  #outdatedReads = 0;
  readonly #acknowledgedIds: ReadonlyMap<string, number[]>;

  constructor(keys: readonly string[]) {
    this.#acknowledgedIds = new Map(keys.map((key) => [key, []]));
  }

  /** Returns whether the write was acknowledged. One that fails may or may not be saved. */
  async append(client: ListsClient, key: string, method: 'append' | 'appendAnywhere' = 'append'): Promise<boolean> {
    const id = ++this.writes;
    try {
      await client[method]({ key, id });
    } catch {
      return false;
    }
    this.acknowledged++;
    this.#acknowledgedIds.get(key)!.push(id);
    return true;
  }

  async read(client: ListsClient, key: string): Promise<void> {
    const expected = [...this.#acknowledgedIds.get(key)!];
    const ids = await client.read({ key }).catch(() => undefined);
    if (ids !== undefined && countMissing(expected, ids) > 0) this.#outdatedReads++;
  }

  async audit(store: StateStore): Promise<Pick<Violations, 'lost' | 'doubled' | 'outdatedReads'>> {
    const counts = { lost: 0, doubled: 0, outdatedReads: this.#outdatedReads };
    for (const [key, expected] of this.#acknowledgedIds) {
      const ids: number[] = JSON.parse((await store.read(key)) ?? '[]');
      counts.lost += countMissing(expected, ids);
      counts.doubled += countRepeats(ids);
    }
    return counts;
  }
}

function countMissing(expected: readonly number[], found: readonly number[]): number {
  const present = new Set(found);
  return expected.filter((id) => !present.has(id)).length;
}

function countRepeats(list: readonly number[]): number {
  return list.length - new Set(list).size;
}
