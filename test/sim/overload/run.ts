// What succeeds under overload, and what one service does to another's balance: npm run sim -- overload [--seed n] [--write]
// With --write, it also puts the tables into docs/internals/overload.md.
import { formatTable } from '../../../bench/shared/format.ts';
import { updatePage } from '../../../bench/shared/update-page.ts';
import { integerOption } from '../arguments.ts';
import { goodput, payBesideMail, SHAPES, spike } from './scenarios.ts';

const LOADS = [0.5, 0.9, 1.2, 2, 5, 10];
const seed = integerOption('--seed') ?? 1;

const shares = [];
for (const shape of Object.keys(SHAPES)) {
  const row = [shape];
  for (const load of LOADS) row.push((await goodput(shape, { load, seed, ms: load > 2 ? 45_000 : 120_000 })).toFixed(2));
  shares.push([...row, await spike(shape, seed)]);
}
const balances = [];
for (const callers of [1, 20])
  for (const mailMs of [10, 20_000]) {
    const { failed, p99Ms, largestShare } = await payBesideMail({ callers, mailMs, seed });
    balances.push([`${callers}`, `${mailMs} ms`, `${failed}`, `${p99Ms} ms`, largestShare.toFixed(2)]);
  }
const tables = [
  formatTable(['share of the capacity that succeeds', ...LOADS.map((load) => `${load} ×`), 'lost in a spike'], shares),
  formatTable(['callers', 'a mail takes', 'failed payments', '99 % take at most', 'share of the fullest worker'], balances),
].join('\n\n');
console.log(tables);
if (process.argv.includes('--write')) updatePage('docs/internals/overload.md', 'npm run sim -- overload --write', tables);
