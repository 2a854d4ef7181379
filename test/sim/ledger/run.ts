// The promise of StoredState: npm run sim -- ledger [--seeds n] [--first-seed n]
import { integerOption } from '../arguments.ts';
import { describeFailure, playLedger } from './ledger.ts';

const firstSeed = integerOption('--first-seed') ?? 1;
const lastSeed = firstSeed + (integerOption('--seeds') ?? 500) - 1;
const total = { failed: 0, writes: 0, acknowledged: 0, conflicts: 0 };
for (let seed = firstSeed; seed <= lastSeed; seed++) {
  const outcome = await playLedger(seed);
  const failure = describeFailure(seed, outcome);
  if (failure !== undefined) {
    console.log(failure);
    total.failed++;
    process.exitCode = 1;
  }
  total.writes += outcome.writes;
  total.acknowledged += outcome.acknowledged;
  total.conflicts += outcome.conflicts;
  if (seed % 10 === 0 || seed === lastSeed) {
    const writes = `${total.acknowledged} of ${total.writes} writes acknowledged, ${total.conflicts} conflicts`;
    console.log(`seeds ${firstSeed} to ${seed}: ${total.failed} failed; ${writes}`);
  }
}
