// Plays several kinds of load through real callers and workers on virtual time, with every strategy: npm run sim -- balance [--seed n] [--calls n] [--write]
// With --write, it also puts the tables into docs/internals/routing.md and draws their chart.
import { writeFileSync } from 'node:fs';
import { formatTable } from '../../../bench/shared/format.ts';
import { updatePage } from '../../../bench/shared/update-page.ts';
import { integerOption } from '../arguments.ts';
import { percentile } from '../seeds.ts';
import { type ChartSeries, drawChart } from './chart.ts';
import { type LoadName, recordLoads, sharedQueue, WORKERS } from './loads.ts';
import { type PlayedLoad, type PlayedStrategy, playLoad } from './play.ts';

const LOADS: readonly LoadName[] = ['steady', 'heavy-tailed', 'bursts', 'slow worker', 'dead worker', 'deploy'];
const STRATEGIES = [
  'leastConnections',
  'powerOfTwoChoices',
  'roundRobin',
  'random',
  'plain round robin',
  'plain random',
] as const;
const seed = integerOption('--seed') ?? 1;
const loads = recordLoads(seed, integerOption('--calls') ?? 3_000);

const series = await measureLatencies();
const tables = [
  formatTable(
    ['99 % of the calls take at most', ...LOADS],
    series.map(({ name, valuesMs }) => [name, ...valuesMs.map(duration)]),
  ),
  formatTable(
    ['with 100 shared prefixes', 'cache hits', 'calls of the fullest worker', 'half of the calls take at most'],
    await measureHits(),
  ),
];
console.log(`\n${tables.join('\n\n')}`);
if (process.argv.includes('--write')) {
  writeFileSync(
    'docs/internals/balance.svg',
    drawChart({ title: '99 % of the calls take at most', rows: LOADS, series: chosenSeries() }),
  );
  updatePage('docs/internals/routing.md', 'npm run sim -- balance --write', tables.join('\n\n'));
}

async function measureLatencies(): Promise<ChartSeries[]> {
  const found: ChartSeries[] = [
    { name: 'one shared queue', valuesMs: LOADS.map((name) => percentile(sharedQueue(loads[name]), 0.99)) },
  ];
  for (const strategy of STRATEGIES) {
    const valuesMs: number[] = [];
    for (const name of LOADS) valuesMs.push(percentile((await play(name, strategy)).latenciesMs, 0.99));
    found.push({ name: strategy, valuesMs });
  }
  return found;
}

/** How often calls with a shared prefix find it in the cache of their worker, against a cache that all workers share. */
async function measureHits(): Promise<string[][]> {
  const { calls } = loads['shared prefixes'];
  const most = calls.length - new Set(calls.map(({ prefix }) => prefix)).size;
  const rows: string[][] = [];
  for (const strategy of ['affinity', 'leastConnections', 'plain round robin'] as const) {
    const { hits, served, latenciesMs } = await play('shared prefixes', strategy);
    const fullest = (Math.max(...served) * WORKERS) / served.reduce((sum, count) => sum + count, 0);
    const share = `${Math.round((100 * hits) / most)} % of the possible`;
    rows.push([strategy, share, `${fullest.toFixed(2)} × the average`, duration(percentile(latenciesMs, 0.5))]);
  }
  return rows;
}

async function play(name: LoadName, strategy: PlayedStrategy): Promise<PlayedLoad> {
  const startedAt = performance.now();
  const played = await playLoad(loads[name], strategy, seed);
  console.log(`${name}, ${strategy}: played in ${((performance.now() - startedAt) / 1000).toFixed(1)} s`);
  return played;
}

/** The chart has room for the default strategy between the optimum and what is common. */
function chosenSeries(): ChartSeries[] {
  return series.filter(({ name }) =>
    ['one shared queue', 'leastConnections', 'plain round robin', 'plain random'].includes(name),
  );
}

function duration(ms: number): string {
  if (ms === Number.POSITIVE_INFINITY) return 'calls fail';
  return ms < 1_000 ? `${Math.round(ms)} ms` : `${(ms / 1_000).toFixed(1)} s`;
}
