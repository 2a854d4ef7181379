// The pool's promises: npm run sim -- pool [--seeds n] [--first-seed n] [--jobs n] [--trace] [--shrink rule]
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { integerOption, textOption } from '../arguments.ts';
import type { Rule } from './history.ts';
import type { Plan } from './plan.ts';
import { play, replayCommand } from './play.ts';
import { randomPlan } from './random-plan.ts';
import { shrink } from './shrink.ts';

interface SeedResult {
  readonly seed: number;
  readonly calls: number;
  readonly succeeded: number;
  readonly faults: number;
  /** The reason of each further attempt. */
  readonly reasons: readonly string[];
  readonly violations: readonly (readonly [Rule, string])[];
  readonly trace: readonly string[];
}

const seeds = integerOption('--seeds') ?? 200;
const firstSeed = integerOption('--first-seed') ?? 1;
const jobs = Math.min(integerOption('--jobs') ?? 1, seeds);
const ownJob = integerOption('--as-job');
const ruleToShrink = textOption('--shrink');
const isTraced = process.argv.includes('--trace');

// A closed pipe would otherwise count as an uncaught error of the seed.
process.stdout.on('error', () => process.exit(2));
if (ruleToShrink !== undefined) await printShrunk(ruleToShrink as Rule);
else if (ownJob !== undefined) await runHere(ownJob, (result) => process.send?.(result));
else await runAll();

async function runAll(): Promise<void> {
  const total = { seeds: 0, failed: 0, calls: 0, succeeded: 0, faults: 0 };
  const reasonCounts = new Map<string, number>();
  function take(result: SeedResult): void {
    const { seed, violations, trace } = result;
    for (const line of trace) console.log(line);
    for (const [rule, text] of violations) {
      console.log(`FAILED seed ${seed} ${rule}: ${text}`);
      console.log(`  replay: ${replayCommand(seed)} --trace\n  shrink: ${replayCommand(seed)} --shrink ${rule}`);
    }
    for (const count of ['calls', 'succeeded', 'faults'] as const) total[count] += result[count];
    for (const reason of result.reasons) reasonCounts.set(reason, (reasonCounts.get(reason) ?? 0) + 1);
    if (violations.length > 0) total.failed++;
    if (++total.seeds % 50 === 0) console.log(`${total.seeds} of ${seeds} seeds, ${total.failed} failed`);
  }
  if (jobs === 1) await runHere(1, take);
  else await Promise.all(Array.from({ length: jobs }, (_, index) => runInProcess(index + 1, take)));
  console.log(`${total.calls} calls, of which ${total.succeeded} succeeded, and ${total.faults} hard faults`);
  const reasons = [...reasonCounts].sort(([, a], [, b]) => b - a).map(([reason, count]) => `${count} ${reason}`);
  console.log(`further attempts: ${reasons.join(', ') || 'none'}`);
  console.log(`seeds ${firstSeed} to ${firstSeed + seeds - 1}: ${total.failed} failed`);
  if (total.failed > 0) process.exitCode = 1;
}

/** Plays one job's share of the seeds. Jobs count from 1. */
async function runHere(job: number, take: (result: SeedResult) => void): Promise<void> {
  for (let seed = firstSeed + job - 1; seed < firstSeed + seeds; seed += jobs) {
    const plan = randomPlan(seed);
    const trace = isTraced ? [JSON.stringify(plan)] : [];
    const history = await play(plan, { errors: process, log: isTraced ? (line) => trace.push(line) : undefined });
    const calls = [...history.calls.values()].filter(({ kind }) => kind !== 'probe');
    const succeeded = calls.filter(({ error, endedAt }) => error === undefined && Number.isFinite(endedAt)).length;
    take({
      seed,
      calls: calls.length,
      succeeded,
      faults: history.faults.length,
      reasons: calls.flatMap(({ furtherAttempts }) => furtherAttempts.map(({ reason }) => reason)),
      violations: [...history.violations],
      trace,
    });
  }
}

async function runInProcess(job: number, take: (result: SeedResult) => void): Promise<void> {
  const child = fork(fileURLToPath(import.meta.url), [...process.argv.slice(2), '--as-job', String(job)]);
  child.on('message', (result) => take(result as SeedResult));
  const [code] = await once(child, 'close');
  if (code !== 0) throw new Error(`Job ${job} ended with code ${code}`);
}

async function printShrunk(rule: Rule): Promise<void> {
  const fails = async (plan: Plan): Promise<boolean> => (await play(plan, { errors: process })).violations.has(rule);
  const original = randomPlan(firstSeed);
  if (!(await fails(original)))
    return console.log(`Seed ${firstSeed} does not break ${rule}, so there is nothing to shrink`);
  const plan = await shrink(original, fails);
  console.log(JSON.stringify(plan));
  await play(plan, { errors: process, log: console.log });
  process.exitCode = 1;
}
