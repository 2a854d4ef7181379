// Measures whole nodes with and without UDP, on virtual time: npm run sim -- udp [--nodes 10] [--seeds 5] [--loss PERCENT]
import { FirewalledCluster } from '../../support/firewalled-cluster.ts';
import { integerOption } from '../arguments.ts';

const nodes = integerOption('--nodes') ?? 10;
const seeds = integerOption('--seeds') ?? 5;
const datagramLoss = (integerOption('--loss') ?? 0) / 100;

async function measure(seed: number, isBlocked: boolean): Promise<Record<string, number>> {
  const network = new FirewalledCluster({ seed, latencyMs: 1, jitterMs: 4, datagramLoss });
  network.blocksUdp = () => isBlocked;
  await network.grow(nodes - 2);
  await network.advance(10_000);
  const times = await network.timeChanges();
  return { ...times, connects: network.connects, wronglyFailed: network.wronglyFailed.size };
}

console.log(`${nodes} nodes: the mean of ${seeds} seeds, with times in ms until all nodes know`);
for (const isBlocked of [false, true]) {
  const sums: Record<string, number> = {};
  for (let seed = 1; seed <= seeds; seed++)
    for (const [name, value] of Object.entries(await measure(seed, isBlocked))) sums[name] = (sums[name] ?? 0) + value;
  console.log(
    isBlocked ? 'TCP only:' : 'with UDP:',
    Object.entries(sums)
      .map(([name, sum]) => `${name} ${Math.ceil(sum / seeds)}`)
      .join(', '),
  );
}
