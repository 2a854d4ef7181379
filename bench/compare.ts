// npm run bench:compare -- BASE OTHER…: contenders in short turns, also those of other checkouts (FOLDER:CONTENDER), each against the first.
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import { createDevelopmentCertificates } from '../src/index.ts';
import { formatRatio, formatTable, formatTime } from './format.ts';
import type { Pair, PointResult } from './pair.ts';
import { FULL_PLAN, pointName } from './plan.ts';
import { median } from './statistics.ts';

const { values, positionals: names } = parseArgs({
  allowPositionals: true,
  options: {
    rounds: { type: 'string', default: '30' },
    starts: { type: 'string', default: '1' },
    ms: { type: 'string', default: '150' },
    heap: { type: 'string', default: '0' },
    parts: { type: 'string', default: 'unary,stream,bulk' },
  },
});
if (names.length < 2) throw new Error(`Expected at least two contenders, such as ../old:rpcnet-tls rpcnet-tls, got ${names.length}`);
const points = FULL_PLAN.points.filter(({ shape }) => values.parts.includes(shape));
const plan = { ...FULL_PLAN, points, warmUpCpuMs: 2_000, pointMs: Number(values.ms) };
// Each item takes 8 bytes, as long as the array lives.
const ballast = `globalThis.ballast = Array.from({ length: ${Number(values.heap) * 125_000} }, () => 0.5)`;
const nodeOptions = values.heap === '0' ? [] : ['--import', `data:text/javascript,${ballast}`];
const { ca, node } = await createDevelopmentCertificates();

/** For each point and contender, the results of all rounds. */
const measured = points.map((point) => ({ point, results: names.map((): PointResult[] => []) }));
// The same code runs several percent faster in one process than in the next, so small differences take several starts.
for (let start = 0; start < Number(values.starts); start++) await measureNewProcesses();
const rows = measured.flatMap(({ point, results }) =>
  results.map((own, index) => [pointName(point), names[index] ?? '', ...figures(own, results[0] ?? [])]),
);
console.log(formatTable(['point', 'contender', 'per second', 'p50', 'ratio: rate', 'p50', 'CPU'], rows));

async function measureNewProcesses(): Promise<void> {
  const pairs: Pair[] = [];
  try {
    for (const name of names) pairs.push(await startPair(name));
    for (const pair of pairs) await pair.open();
    const turns = [...pairs.entries()];
    for (const { point, results } of measured)
      for (let round = 0; round < Number(values.rounds); round++)
        for (const [index, pair] of turns.reverse()) results[index]?.push(await pair.measure(point));
  } finally {
    await Promise.all(pairs.map((pair) => pair.end()));
  }
}

async function startPair(name: string): Promise<Pair> {
  const colon = name.lastIndexOf(':');
  const module = colon === -1 ? './pair.js' : pathToFileURL(resolve(name.slice(0, colon), 'bench/dist/bench/pair.js')).href;
  const checkout = (await import(module)) as { readonly Pair: typeof Pair };
  return new checkout.Pair(name.slice(colon + 1), { plan, identity: { ...node, ca: ca.cert }, nodeOptions });
}

/** Medians, and the medians of the ratios within each round. */
function figures(results: readonly PointResult[], base: readonly PointResult[]): string[] {
  const ratio = (value: (result: PointResult) => number): string =>
    formatRatio(median(results.map((result, round) => value(result) / value(base[round] as PointResult))));
  return [
    median(results.map(({ perSecond }) => perSecond)).toFixed(0),
    formatTime(median(results.map(({ p50Us }) => p50Us))),
    ratio(({ perSecond }) => perSecond),
    ratio(({ p50Us }) => p50Us),
    ratio(({ clientCpuUs, serverCpuUs }) => clientCpuUs + serverCpuUs),
  ];
}
