// Draws two to six faults from a seed, which may overlap, and schedules them.
import type { Random } from '../../../src/base/interfaces/environment.ts';
import { assertNever } from '../../../src/base/util/assert-never.ts';
import { WEB_HOST, type World } from './world.ts';

/** The time between two rounds of calls. */
export const ROUND_MS = 400;
/** Every fault has ended by this time. */
export const FAULTS_END_MS = 100_000;

const KINDS = ['crash', 'kill', 'restart', 'join', 'pause', 'pause', 'partition', 'partition'] as const;

interface Fault {
  readonly text: string;
  readonly begin: () => unknown;
  readonly end?: () => unknown;
}

/** Returns a line that describes each fault. `firstHosts` are the workers that run at the start. */
export function scheduleFaults(world: World, firstHosts: readonly string[], random: Random): string[] {
  const { clock } = world.network;
  const between = (low: number, high: number): number => Math.floor(low + random.next() * (high - low));
  const hosts = [...firstHosts];
  const story: string[] = [];
  let beginMs = 14_000;
  for (let left = between(2, 7); left > 0 && beginMs < 80_000; left--) {
    // A fault begins just after a round of calls, and so often hits them in flight.
    beginMs = Math.ceil((beginMs + between(0, 19_000)) / ROUND_MS) * ROUND_MS + between(0, 12);
    const lengthMs = pick([between(500, 5_000), between(5_000, 20_000), between(20_000, 45_000)], random);
    const endMs = Math.min(beginMs + lengthMs, FAULTS_END_MS);
    const { text, begin, end } = drawFault(world, hosts, random);
    clock.schedule(beginMs - clock.now(), begin);
    if (end) clock.schedule(endMs - clock.now(), end);
    story.push(`${beginMs} ms: ${text}${end ? `, until ${endMs} ms` : ''}`);
  }
  return story;
}

export function pick<T>(list: readonly T[], random: Random): T {
  return list[Math.floor(random.next() * list.length)]!;
}

/** A join adds its host to `hosts`. */
function drawFault(world: World, hosts: string[], random: Random): Fault {
  const kind = pick(KINDS, random);
  const host = pick(hosts, random);
  switch (kind) {
    case 'crash':
    case 'kill':
      return { text: `${kind} ${host}`, begin: () => world[kind](host), end: () => world.start(host) };
    case 'restart':
      return { text: `restart ${host}`, begin: () => world.restart(host) };
    case 'pause':
      return { text: `pause ${host}`, begin: () => world.pause(host), end: () => world.resume(host) };
    case 'join': {
      const newHost = `n${hosts.length + 1}`;
      hosts.push(newHost);
      return { text: `join ${newHost}`, begin: () => world.start(newHost) };
    }
    case 'partition':
      return drawPartition(world, hosts, random);
    default:
      return assertNever(kind, 'fault');
  }
}

/** Each side has a worker. Hosts that join later have a side too. The end heals all partitions. */
function drawPartition({ network, database }: World, hosts: readonly string[], random: Random): Fault {
  const inside = pick(hosts, random);
  const others = hosts.filter((host) => host !== inside);
  const outside = pick(others, random);
  const everyHost = [WEB_HOST, ...Array.from({ length: hosts.length + 6 }, (_, index) => `n${index + 1}`)];
  const side = everyHost.filter((host) => host === inside || (host !== outside && random.next() < 0.35));
  const rest = everyHost.filter((host) => !side.includes(host));
  const losesDatabase = random.next() < 1 / 3;
  const resets = random.next() < 0.3;
  return {
    text: `cut off ${side.join(' ')}${losesDatabase ? ', also from the database' : ''}`,
    begin() {
      network.partition(side, rest);
      if (losesDatabase) database.cutOff(side);
    },
    end() {
      network.heal();
      database.heal({ resets });
    },
  };
}
