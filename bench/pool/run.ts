// npm run bench -- pool [OTHER]: the rate of typed calls through a pool, after a calm and after a
// slow start, beside that of another built checkout.
import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { BenchProcess } from '../shared/bench-process.ts';
import type { Measurement } from '../shared/closed-loop.ts';
import { exitWith } from '../shared/flags.ts';
import { formatRate, formatRatio, formatTable } from '../shared/format.ts';
import { median } from '../shared/statistics.ts';
import type { PoolCommand } from './node-process.ts';

type Start = keyof typeof START_FLAGS;

interface Contender {
  readonly folder: string;
  readonly start: Start;
  readonly caller: BenchProcess<PoolCommand>;
  readonly workers: BenchProcess<PoolCommand>;
  /** The calls a second in each round. */
  readonly rates: number[];
}

/** A slow start has a full garbage collection after each first call, and a calm one has none. */
const START_FLAGS = {
  calm: ['--initial-old-space-size=256', '--no-memory-reducer'],
  slow: ['--expose-gc'],
};
const FIRST_CALLS = 8;
const WARM_UP_ROUNDS = 5;
const ROUNDS = 21;
const ROUND_MS = 200;

const folders = [...process.argv.slice(2), '.'];
for (const folder of folders) {
  if (!existsSync(join(folder, 'dist/cluster.js')))
    exitWith(`Expected a built checkout, got ${folder}: run npm ci there`);
}
const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };
const contenders: Contender[] = [];
for (const folder of folders) {
  contenders.push(await startContender(folder, 'calm'), await startContender(folder, 'slow'));
}
for (let round = -WARM_UP_ROUNDS; round < ROUNDS; round++) {
  for (const { caller, rates } of round % 2 === 0 ? contenders : contenders.toReversed()) {
    const { operations, elapsedMs } = (await caller.ask({ kind: 'measure', ms: ROUND_MS })) as Measurement;
    if (round >= 0) rates.push((1_000 * operations) / elapsedMs);
  }
}
console.log(formatTable(['checkout', 'start', 'calls a second', 'against the first row'], contenders.map(rowOf)));
await Promise.all(contenders.flatMap(({ caller, workers }) => [caller.end(), workers.end()]));

async function startContender(folder: string, start: Start): Promise<Contender> {
  const setup = { folder: resolve(folder), identity };
  const workers = new BenchProcess<PoolCommand>('pool/node', START_FLAGS[start]);
  const caller = new BenchProcess<PoolCommand>('pool/node', START_FLAGS[start]);
  const seed = (await workers.ask({ kind: 'serve', ...setup })) as string;
  await caller.ask({ kind: 'connect', seed, ...setup });
  for (let count = 0; count < FIRST_CALLS; count++) {
    await caller.ask({ kind: 'call' });
    // The objects of a call are garbage only after its last frames have been handled.
    await sleep(40);
    await Promise.all([caller.ask({ kind: 'collect' }), workers.ask({ kind: 'collect' })]);
  }
  return { folder, start, caller, workers, rates: [] };
}

function rowOf({ folder, start, rates }: Contender): string[] {
  const ratios = rates.map((rate, round) => rate / (contenders[0]?.rates[round] as number));
  return [folder, start, formatRate(median(rates)), formatRatio(median(ratios))];
}
