// npm run bench:compare -- BASE OTHER…: contenders in short turns, also those of other checkouts (FOLDER:CONTENDER), each against the first.
import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { formatRatio, formatTable, formatTime } from '../shared/format.ts';
import { median } from '../shared/statistics.ts';
import { chooseNames } from './arguments.ts';
import type { Pair, PointResult } from './pair.ts';
import { FULL_PLAN, pointName, SHAPES } from './plan.ts';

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
if (names.length < 2)
  throw new Error(`Expected at least two contenders, such as ../old:rpcnet-tls rpcnet-tls, got ${names.length}`);
const parts = chooseNames('--parts', values.parts, [...SHAPES, 'handshakes', 'memory', 'cluster']);
const points = FULL_PLAN.points.filter(({ shape }) => parts.includes(shape));
const plan = { ...FULL_PLAN, points, warmUpCpuMs: 2_000, pointMs: Number(values.ms) };
// Each item takes 8 bytes, as long as the array lives.
const ballast = `globalThis.ballast = Array.from({ length: ${Number(values.heap) * 125_000} }, () => 0.5)`;
const nodeOptions = values.heap === '0' ? [] : ['--import', `data:text/javascript,${ballast}`];
const { ca, node } = await createDevelopmentCertificates();
const identity = { ...node, ca: ca.cert };

/** For each point and contender, the results of all rounds. */
const measured = points.map((point) => ({ point, results: names.map((): PointResult[] => []) }));
/** For each other figure and contender, the results of all starts. */
const sideFigures = new Map<string, number[][]>();
// The same code runs several percent faster in one process than in the next, so small differences take several starts.
const order = [...names.entries()];
for (let start = 0; start < Number(values.starts); start++) {
  if (points.length > 0) await measurePoints();
  for (const [index, name] of order.reverse())
    for await (const [figure, value] of measureSideFigures(name)) {
      const results = sideFigures.get(figure) ?? names.map((): number[] => []);
      results[index]?.push(value);
      sideFigures.set(figure, results);
    }
}
const rows = measured.flatMap(({ point, results }) =>
  results.map((own, index) => [pointName(point), names[index] ?? '', ...figures(own, results[0] ?? [])]),
);
if (rows.length > 0)
  console.log(formatTable(['point', 'contender', 'per second', 'p50', 'ratio: rate', 'p50', 'CPU'], rows));
const sideRows = [...sideFigures].flatMap(([figure, results]) =>
  results.map((own, index) => [figure, names[index] ?? '', ...summarize(own, results[0] ?? [])]),
);
if (sideRows.length > 0)
  console.log(`\n${formatTable(['figure', 'contender', 'median', 'ratio', 'lowest', 'highest'], sideRows)}`);

async function measurePoints(): Promise<void> {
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
  const checkout = await load<typeof import('./pair.ts')>(name, 'pair');
  return new checkout.Pair(contenderOf(name), { plan, identity, nodeOptions });
}

/** These start processes of their own, so a contender has one turn for each start. */
async function* measureSideFigures(name: string): AsyncGenerator<readonly [figure: string, value: number]> {
  const { measureHandshakes, measureOpenStreams } = await load<typeof import('./side-figures.ts')>(
    name,
    'side-figures',
  );
  if (parts.includes('handshakes')) {
    const { fullUs, resumedUs } = await measureHandshakes(contenderOf(name), identity, plan.handshakes);
    yield ['full handshake, us', fullUs];
    if (resumedUs !== undefined) yield ['resumed handshake, us', resumedUs];
  }
  if (parts.includes('memory')) {
    const { client, server } = await measureOpenStreams(contenderOf(name), identity, plan.openStreams);
    yield ['open stream at the client, bytes', client.heldBytes];
    yield ['open stream at the server, bytes', server.heldBytes];
  }
  if (parts.includes('cluster')) {
    const { measureCluster } = await load<typeof import('./cluster-figures.ts')>(name, 'cluster-figures');
    const { results } = await measureCluster(identity, { ...plan, rounds: 2 });
    for (const { point, way, perSecond } of results) yield [`${way}, ${pointName(point)}, per second`, perSecond];
  }
}

/** Imports a file of the benchmark from the contender's checkout. */
function load<T>(name: string, file: string): Promise<T> {
  const colon = name.lastIndexOf(':');
  if (colon === -1) return import(`./${file}.js`);
  const compiled = resolve(name.slice(0, colon), 'bench/dist/bench');
  // Older checkouts have these files directly in `bench`.
  const folder = existsSync(join(compiled, 'calls')) ? join(compiled, 'calls') : compiled;
  return import(pathToFileURL(join(folder, `${file}.js`)).href);
}

function contenderOf(name: string): string {
  return name.slice(name.lastIndexOf(':') + 1);
}

/** Without ratios if one of the two lacks the figure. */
function summarize(results: readonly number[], base: readonly number[]): string[] {
  if (results.length === 0) return [];
  if (results.length !== base.length) return [median(results).toFixed(0)];
  const ratios = results.map((value, start) => value / (base[start] as number));
  return [median(results).toFixed(0), ...[median(ratios), Math.min(...ratios), Math.max(...ratios)].map(formatRatio)];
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
