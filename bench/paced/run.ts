// npm run bench -- paced: the CPU and the delay of a token when many streams each bring one every 20 ms, as from a model.
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { exitWith, positive } from '../shared/flags.ts';
import { formatRate, formatRatio, formatTable, formatTime } from '../shared/format.ts';
import { describeMachine } from '../shared/machine.ts';
import { median } from '../shared/statistics.ts';
import { STACK_NAMES, Stack, type StackId, type TokenFigures } from './stack.ts';

const PAUSE_MS = 20;
const WARM_UP = { streams: 300, ms: 3_000 };
const SETTLE_MS = 300;

const { values } = parseArgs({
  options: {
    streams: { type: 'string', default: '30,300,1000,2000' },
    only: { type: 'string', default: Object.keys(STACK_NAMES).join() },
    rounds: { type: 'string', default: '5' },
    ms: { type: 'string', default: '2000' },
    profile: { type: 'string' },
  },
});
const sizes = values.streams.split(',').map((text) => positive('streams', text));
const [roundCount, measuredMs] = [positive('rounds', values.rounds), positive('ms', values.ms)];
const ids = values.only.split(',') as StackId[];
const unknown = ids.find((id) => !Object.hasOwn(STACK_NAMES, id));
if (unknown !== undefined)
  exitWith(`Expected --only to name some of ${Object.keys(STACK_NAMES).join(', ')}, got ${unknown}`);

const { cores, node: version, loadBefore } = describeMachine();
const { ca, node } = await createDevelopmentCertificates();
const nodeOptions = values.profile === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${resolve(values.profile)}`];
const stacks = new Map(ids.map((id) => [id, new Stack(nodeOptions)]));
try {
  for (const [id, stack] of stacks) {
    await stack.start(id, { cert: node.cert, key: node.key, ca: ca.cert });
    await stack.withStreams(WARM_UP.streams, PAUSE_MS, () => sleep(WARM_UP.ms));
  }
  const rows: string[][] = [];
  for (const streams of sizes) rows.push(...toRows(streams, await measureRounds(streams)));
  console.log(
    `\n${cores} cores, Node.js ${version}, load ${loadBefore.toFixed(1)} before. Medians of ${roundCount} rounds.\n`,
  );
  const head = [
    'streams',
    '',
    'tokens a second',
    'CPU, worker',
    'CPU, gateway',
    'CPU / grpc-js',
    'p50',
    'p99',
    'p99 / grpc-js',
    'new client',
  ];
  console.log(formatTable(head, rows));
} finally {
  await Promise.all([...stacks.values()].map((stack) => stack.end()));
}

type Round = ReadonlyMap<StackId, TokenFigures>;

/** The stacks alternate, so that compared figures are measured within seconds of each other. */
async function measureRounds(streams: number): Promise<readonly Round[]> {
  const rounds: Round[] = [];
  while (rounds.length < roundCount) {
    console.error(`${streams} streams: round ${rounds.length + 1} of ${roundCount}`);
    const round = new Map<StackId, TokenFigures>();
    for (const [id, stack] of stacks)
      round.set(
        id,
        await stack.withStreams(streams, PAUSE_MS, (readers) =>
          sleep(SETTLE_MS).then(() => stack.measure(readers, measuredMs)),
        ),
      );
    rounds.push(round);
  }
  return rounds;
}

function toRows(streams: number, rounds: readonly Round[]): string[][] {
  return ids.map((id) => {
    const own = rounds.map((round) => round.get(id) as TokenFigures);
    const of = (key: keyof TokenFigures): number => median(own.map((figures) => figures[key]));
    const ratio = (value: (figures: TokenFigures) => number): string => {
      if (id === 'grpc-js' || !stacks.has('grpc-js')) return '';
      const all = rounds.map(
        (round, index) => value(own[index] as TokenFigures) / value(round.get('grpc-js') as TokenFigures),
      );
      return `${formatRatio(median(all))} (${formatRatio(Math.min(...all))} to ${formatRatio(Math.max(...all))})`;
    };
    const cpu = [id === 'floor' ? '' : `${of('workerUs').toFixed(1)} us`, `${of('gatewayUs').toFixed(1)} us`];
    const delays = [formatTime(of('p50Us')), formatTime(of('p99Us')), ratio(({ p99Us }) => p99Us)];
    const total = ratio(({ workerUs, gatewayUs }) => workerUs + gatewayUs);
    return [
      String(streams),
      STACK_NAMES[id],
      formatRate(of('tokensPerSecond')),
      ...cpu,
      total,
      ...delays,
      formatTime(of('newClientUs')),
    ];
  });
}
