// The promise of @ownerOf: npm run sim -- owners [--only planned|faults|replaced|scale] [--seeds n] [--first-seed n] [--trace]
import { integerOption, textOption } from '../arguments.ts';
import { measureChanges } from './scale.ts';
import { faults, planned, replacedWorker } from './scenarios.ts';

const only = textOption('--only');
if (![undefined, 'planned', 'faults', 'replaced', 'scale'].includes(only))
  throw new Error(`Expected --only planned, faults, replaced or scale, got ${only}`);
const firstSeed = integerOption('--first-seed') ?? 1;
const log = process.argv.includes('--trace') ? console.log : undefined;

for (const [name, scenario, defaultSeeds] of [
  ['planned', planned, 1_000],
  ['faults', faults, 200],
  ['replaced', replacedWorker, 50],
]) {
  if ((only ?? name) !== name) continue;
  const endSeed = firstSeed + (integerOption('--seeds') ?? defaultSeeds);
  const total = { writes: 0, failed: 0, slowestMs: 0, slowestSeed: 0 };
  for (let seed = firstSeed; seed < endSeed; seed++) {
    const { rooms, violations } = await scenario(seed, log);
    log?.(rooms.network.logs.join('\n'));
    for (const [rule, text] of Object.entries(violations)) console.log(`FAILED ${name} seed ${seed} ${rule}: ${text}`);
    total.writes += rooms.writes;
    if (Object.keys(violations).length > 0) total.failed++;
    if (rooms.slowestMs > total.slowestMs)
      Object.assign(total, { slowestMs: Math.round(rooms.slowestMs), slowestSeed: seed });
  }
  console.log(
    `${name}, seeds ${firstSeed} to ${endSeed - 1}: ${total.failed} failed. ${total.writes} writes; the slowest waited ${total.slowestMs} ms, in seed ${total.slowestSeed}`,
  );
  if (total.failed > 0) process.exitCode = 1;
}
if ((only ?? 'scale') === 'scale') console.table([...(await measureChanges(10)), ...(await measureChanges(100))]);
