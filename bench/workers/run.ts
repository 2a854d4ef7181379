// npm run bench -- workers [choice] [keyed] [rate] [idle] [view]: the cost of choosing a worker, and of calling a pool from outside its cluster.
import { timeChoices } from './choose-worker.ts';
import { compareKeyedCalls } from './keyed-calls.ts';
import { compareRates, measureIdleCallers, timeLargeView } from './outside-callers.ts';

const PARTS: Readonly<Record<string, () => unknown>> = {
  choice: timeChoices,
  keyed: compareKeyedCalls,
  rate: compareRates,
  idle: measureIdleCallers,
  view: timeLargeView,
};
const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(PARTS);

for (const name of names)
  if (!Object.hasOwn(PARTS, name)) throw new Error(`Expected one of ${Object.keys(PARTS).join(', ')}, got "${name}"`);
for (const name of names) await PARTS[name]?.();
