// What succeeds under overload, and what one service does to another's balance: npm run sim -- overload [--seed n] [--write]
// With --write, it also puts the tables into docs/internals/overload.md.
import { formatTable } from '../../../bench/shared/format.ts';
import { updatePage } from '../../../bench/shared/update-page.ts';
import { integerOption } from '../arguments.ts';
import { goodput, payBesideMail, SHAPES, spike } from './scenarios.ts';
import * as workloads from './workloads.ts';

const LOADS = [0.5, 0.9, 1.2, 2, 5, 10];
const seed = integerOption('--seed') ?? 1;

const shares = [];
for (const shape of Object.keys(SHAPES)) {
  const row = [shape];
  for (const load of LOADS)
    row.push((await goodput(shape, { load, seed, ms: load > 2 ? 45_000 : 120_000 })).toFixed(2));
  shares.push([...row, await spike(shape, seed)]);
}
const percent = (share) => `${Number((100 * share).toFixed(1))} %`;
const afterOutage = (batch) => (options) =>
  workloads.batchAfterOutage({ ...batch, ...options }).then(({ after }) => percent(after));
const longCalls = (workload) => (options) =>
  workloads.longCalls({ ...workload, ...options }).then((share) => share.toFixed(2));
const WORKLOADS = [
  ['36 loops, 0.2 s of 3 s', 'failed after an outage', afterOutage({ loops: 36, workMs: 200, limitMs: 3_000 })],
  ['64 loops, 0.2 s of 4 s', 'failed after an outage', afterOutage({ loops: 64, workMs: 200, limitMs: 4_000 })],
  ['74 loops, 0.2 s of 4 s', 'failed after an outage', afterOutage({ loops: 74, workMs: 200, limitMs: 4_000 })],
  ['100 loops, 0.7 s of 30 s', 'failed after an outage', afterOutage({ loops: 100, workMs: 700, limitMs: 30_000 })],
  [
    '36 loops that cancel 5 % early',
    'others failed after an outage',
    afterOutage({ loops: 36, workMs: 200, limitMs: 3_000, early: 0.05 }),
  ],
  [
    '36 loops that cancel 20 % early',
    'others failed after an outage',
    afterOutage({ loops: 36, workMs: 200, limitMs: 3_000, early: 0.2 }),
  ],
  [
    '64 loops, 0.2 s of 3 s',
    'succeeded, with no outage',
    (options) => workloads.batchAboveTimeout(options).then(percent),
  ],
  [
    '40 loops, 12 times slower for 20 s',
    'failed in each 15 s afterwards',
    (options) => workloads.batchAfterSlowPeriod(options).then((shares) => shares.map(percent).join(', ')),
  ],
  [
    '20 loops whose handler calls twice',
    'failed after a slow period',
    (options) => workloads.nestedBatchAfterSlowPeriod(options).then(percent),
  ],
  [
    'a burst of calls, 2 s of 30 s',
    'calls, succeeded, begun and lost',
    (options) =>
      workloads.burst(options).then(({ calls, succeeded, begunAndLost }) => `${calls}, ${succeeded}, ${begunAndLost}`),
  ],
  ['one slot, 1 s of 3 s, 1.5 ×', 'goodput', longCalls({ workers: 1, slots: 1, limitMs: 3_000, load: 1.5 })],
  ['four slots, 1 s of 3 s, 2 ×', 'goodput', longCalls({ limitMs: 3_000, load: 2 })],
  ['four slots, 1 s of 2 s, 1.2 ×', 'goodput', longCalls({ limitMs: 2_000, load: 1.2 })],
  [
    'beside five cancellations a second',
    'out of order, failed',
    (options) =>
      workloads.besideCancellations(options).then(({ outOfOrder, failed }) => `${percent(outOfOrder)}, ${failed}`),
  ],
  [
    '30 loops that cancel 5 % early',
    'out of order',
    (options) => workloads.batchWithCancellations(options).then(percent),
  ],
  ...[0.3, 0.5].map((stopped) => [
    `40 loops, 5 s of 30 s, ${percent(stopped)} stopped`,
    'others failed',
    (options) => workloads.chatsWithStopButton({ ...options, stopped }).then(percent),
  ]),
];
const results = [];
for (const [name, figure, play] of WORKLOADS) {
  const byTimeout = await play({ seed, by: 'timeout' });
  const bySignal = await play({ seed, by: 'signal' });
  results.push([name, figure, bySignal === byTimeout ? byTimeout : `${byTimeout} (with signals: ${bySignal})`]);
}
const balances = [];
for (const callers of [1, 20])
  for (const mailMs of [10, 20_000]) {
    const { failed, p99Ms, largestShare } = await payBesideMail({ callers, mailMs, seed });
    balances.push([`${callers}`, `${mailMs} ms`, `${failed}`, `${p99Ms} ms`, largestShare.toFixed(2)]);
  }
const tables = [
  formatTable(['share of the capacity that succeeds', ...LOADS.map((load) => `${load} ×`), 'lost in a spike'], shares),
  formatTable(['workload', 'figure', 'result'], results),
  formatTable(
    ['callers', 'a mail takes', 'failed payments', '99 % take at most', 'share of the fullest worker'],
    balances,
  ),
].join('\n\n');
console.log(tables);
if (process.argv.includes('--write'))
  updatePage('docs/internals/overload.md', 'npm run sim -- overload --write', tables);
