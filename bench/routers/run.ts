// npm run bench -- routers: `rpcnet gateway` beside other routers, in front of mock model servers.
// docs/internals/benchmarks.md has the method.
import { formatTable } from '../shared/format.ts';
import { measureChat } from './chat.ts';
import { measureCost } from './cost.ts';
import { measureFaults } from './faults.ts';
import { BROKEN, formatSamples, type Part, ratiosOf, type Sample } from './figures.ts';
import { type Plan, parsePlan, USAGE } from './plan.ts';
import { measureSaturation } from './saturation.ts';

const MEASURE = { cost: measureCost, chat: measureChat, faults: measureFaults, saturation: measureSaturation };

const plan = readPlan();
const samples: Sample[] = [];
if (plan.isQuick) {
  console.log('A quick run checks that the benchmark works. Its parts share the machine, so its figures mean nothing.');
  await Promise.all(plan.parts.map(runPart));
} else for (const part of plan.parts) await runPart(part);

const ratios = ratiosOf(samples);
if (ratios.length > 0) console.log(`\n${formatTable(['ratio in this run', 'measured'], ratios)}`);
const guarded = plan.contenders.filter(({ mustNotBreak }) => mustNotBreak).map(({ id }) => id);
const failures = samples.filter(({ id, figures }) => guarded.includes(id) && figures[BROKEN] !== 0);
for (const { id, table, figures } of failures)
  console.error(`${id} broke ${figures[BROKEN]} responses despite --resume --stall. ${table}.`);
process.exit(failures.length > 0 ? 1 : 0);

async function runPart(part: Part): Promise<void> {
  const contenders = plan.contenders.filter(({ parts }) => parts.includes(part));
  if (contenders.length === 0) return;
  console.log(`\nMeasuring ${part}: ${contenders.map(({ id }) => id).join(', ')}`);
  const startedAt = performance.now();
  const own = await MEASURE[part](contenders, plan);
  samples.push(...own);
  console.log(`${formatSamples(own)}\n\n${part} took ${Math.round((performance.now() - startedAt) / 1_000)} s.`);
}

function readPlan(): Plan {
  try {
    if (process.platform !== 'linux')
      throw new Error(`This benchmark reads /proc, so it needs Linux, not ${process.platform}`);
    return parsePlan(process.argv.slice(2));
  } catch (error) {
    console.error(`${(error as Error).message}\n${USAGE}`);
    process.exit(2);
  }
}
