// Writes the results of the last `npm run bench` into docs/reference/performance.md, and draws its chart: npm run bench -- publish
import { readFileSync, writeFileSync } from 'node:fs';
import { formatRate, formatTable } from '../shared/format.ts';
import { updatePage } from '../shared/update-page.ts';
import { pointName } from './plan.ts';
import { drawRates } from './rate-chart.ts';
import type { Report } from './report.ts';

const { contenders, date, machine, plan } = JSON.parse(readFileSync('bench/results/latest.json', 'utf8')) as Report;
const libraries = contenders
  .filter(({ role }) => role !== 'ceiling')
  .map(({ name, medians }) => ({ name: name.replace(/^@\w+\//, ''), medians }));

const head = plan.points.map(({ shape, inFlight }) => {
  if (shape === 'bulk') return '1 MB messages';
  const count = inFlight === 1 ? 'one' : inFlight;
  return shape === 'unary' ? `calls, ${count} at a time` : `items, ${count} ${inFlight === 1 ? 'stream' : 'streams'}`;
});
const rows = libraries.map(({ name, medians }) => [
  name,
  ...medians.map(({ point, perSecond }) =>
    point.startsWith('bulk') ? `${perSecond.toFixed(0)} MB/s` : formatRate(perSecond),
  ),
]);
const about = `Per second, on ${machine.cores} shared cores with Node.js ${machine.node}, ${date.slice(0, 10)}.`;
updatePage(
  'docs/reference/performance.md',
  'npm run bench -- publish',
  `${about}\n\n${formatTable(['', ...head], rows)}`,
);

const shown = pointName({ shape: 'unary', inFlight: 64 });
const charted = libraries.filter(({ name }) => !name.startsWith('RpcNet on TLS'));
const rates = charted.map(({ name, medians }) => ({
  name,
  perSecond: medians.find(({ point }) => point === shown)?.perSecond ?? 0,
}));
writeFileSync('docs/images/calls-per-second.svg', drawRates('Calls per second, 64 at a time', rates));
