// npm run bench -- links: how long a token waits beside large messages, on a lossy link and on a narrow one.
// A second table has the rate of a stream on two long links, beside plain TCP, and a third the
// rate of a stream that starts beside another one.
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { positive, selectParts } from '../shared/flags.ts';
import { formatRatio, formatTable } from '../shared/format.ts';
import { median } from '../shared/statistics.ts';
import type { EndSettings, Figures, Scenario } from './end-process.ts';
import type { Transfer, TransferSettings } from './transfer-process.ts';

interface Link {
  readonly name: string;
  readonly oneWayMs: number;
  readonly loss: number;
  /** A limit at each sender's own interface, in the notation of `tc`. */
  readonly rate?: string;
  /** A limit in the middle of the link. A sender notices its queue only by delay and loss. */
  readonly bottleneck?: { readonly megabitsPerSecond: number; readonly queueMs: number };
}

const LINKS: readonly Link[] = [
  { name: 'lossy', oneWayMs: 15, loss: 0.01 },
  { name: 'narrow', oneWayMs: 5, loss: 0, rate: '50mbit' },
];
const PAIRS = [
  ['quic', 'responses'],
  ['quic', 'requests'],
  ['quic', 'chunks'],
  ['tls', 'responses'],
] as const;
const HEAD = ['link', 'transport', 'beside', 'p99 apart', 'p99 together', 'ratio', 'MB/s apart', 'MB/s together'];
const LONG_LINKS: readonly Link[] = [40, 150].map((roundTripMs) => ({
  name: `long${roundTripMs}`,
  oneWayMs: roundTripMs / 2,
  loss: 0,
  bottleneck: { megabitsPerSecond: 200, queueMs: 100 },
}));
const DIRECTIONS = ['download', 'upload'] as const;
const TRANSPORTS = ['tcp', 'quic', 'tls'] as const;
const RATE_HEAD = ['round trip', 'transfer', 'TCP MB/s', 'QUIC MB/s', 'TLS MB/s', 'QUIC / TCP', 'TLS / TCP'];
const SHARE_HEAD = ['round trip', 'transfer', 'QUIC MB/s', 'TLS MB/s', 'QUIC / link', 'TLS / link'];

const { values } = parseArgs({
  options: {
    only: { type: 'string' },
    seconds: { type: 'string', default: '8' },
    rounds: { type: 'string', default: '2' },
    mb: { type: 'string', default: '50' },
  },
});
const parts = selectParts(['tokens', 'rate', 'share'], values.only);
const [rounds, bytes] = [positive('rounds', values.rounds), positive('mb', values.mb) * 1e6];
const ms = 1_000 * Number(values.seconds);
if (!(ms > 0)) throw new Error(`Expected --seconds to be a positive number, got ${values.seconds}`);
if (process.platform !== 'linux' || process.getuid?.() !== 0)
  throw new Error('This benchmark makes network namespaces: run it as root on Linux, with iproute2 and a C compiler');

const folder = mkdtempSync(join(tmpdir(), 'rpcnet-links-'));
const children: ChildProcess[] = [];
const namespaces: string[] = [];
process.on('exit', () => {
  for (const child of children) child.kill('SIGKILL');
  for (const namespace of namespaces) run(`ip netns del ${namespace}`);
  rmSync(folder, { recursive: true });
});
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));

execFileSync('cc', ['-O2', '-Wall', '-o', join(folder, 'link'), fileURLToPath(new URL('link.c', import.meta.url))], {
  stdio: 'inherit',
});
const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };
if (parts.includes('tokens')) console.log(formatTable(HEAD, (await Promise.all(LINKS.map(measure))).flat()));
if (parts.includes('rate')) {
  // One link at a time, so that the transfers do not compete for the CPU.
  const rows: string[][] = [];
  for (const link of LONG_LINKS) rows.push(...(await measureRates(link)));
  console.log(`\nA stream of ${values.mb} MB on a new connection: medians of ${rounds} rounds.\n`);
  console.log(formatTable(RATE_HEAD, rows));
}
if (parts.includes('share')) {
  const rows: string[][] = [];
  for (const link of LONG_LINKS) rows.push(...(await measureShares(link)));
  console.log(`\nA stream of ${values.mb} MB that starts beside an endless one: medians of ${rounds} rounds.\n`);
  console.log(formatTable(SHARE_HEAD, rows));
}
process.exit();

async function measure(link: Link): Promise<string[][]> {
  const [serverSide, clientSide] = await connectNamespaces(link);
  const scenarios: Scenario[] = PAIRS.flatMap(([transport, load]) =>
    [true, false].map((isApart) => ({ transport, load, isApart })),
  );
  await once(startEnd(serverSide, 'end', { identity, ms }), 'data');
  const lines = (await text(startEnd(clientSide, 'end', { identity, ms, scenarios }))).trim().split('\n');
  return PAIRS.map(([transport, load], index) => {
    const [apart, together] = lines.slice(2 * index).map((line) => JSON.parse(line) as Figures) as [Figures, Figures];
    const ratio = together.p99Ms / apart.p99Ms;
    const both = (format: (figures: Figures) => string): string[] => [apart, together].map(format);
    const rates = both(({ rate }) => (Number.isNaN(rate) ? 'none ended' : rate.toFixed(2)));
    return [link.name, transport, load, ...both(({ p99Ms }) => `${Math.round(p99Ms)} ms`), ratio.toFixed(1), ...rates];
  });
}

/** Returns a row for each direction. Ratios are taken within a round. */
async function measureRates(link: Link): Promise<string[][]> {
  const ratesOf = await runTransfers(
    link,
    DIRECTIONS.flatMap((direction) => TRANSPORTS.map((transport) => ({ direction, transport }))),
  );
  return DIRECTIONS.map((direction) => {
    const [tcp, ...own] = TRANSPORTS.map((transport) => ratesOf({ direction, transport })) as [number[], ...number[][]];
    const ratios = own.map((ownRates) => median(ownRates.map((rate, index) => rate / (tcp[index] as number))));
    return [
      `${2 * link.oneWayMs} ms`,
      direction,
      ...[tcp, ...own].map((each) => median(each).toFixed(1)),
      ...ratios.map(formatRatio),
    ];
  });
}

/** Returns a row for each direction, with the second stream's share of the link's bandwidth. */
async function measureShares(link: Link): Promise<string[][]> {
  const transports = ['quic', 'tls'] as const;
  const ratesOf = await runTransfers(
    { ...link, name: `shared${link.oneWayMs}` },
    DIRECTIONS.flatMap((direction) => transports.map((transport) => ({ direction, transport, isSecond: true }))),
  );
  const linkRate = (link.bottleneck?.megabitsPerSecond ?? Number.NaN) / 8;
  return DIRECTIONS.map((direction) => {
    const rates = transports.map((transport) => median(ratesOf({ direction, transport })));
    return [
      `${2 * link.oneWayMs} ms`,
      direction,
      ...rates.map((rate) => rate.toFixed(1)),
      ...rates.map((rate) => formatRatio(rate / linkRate)),
    ];
  });
}

/** Repeats a round of transfers. Returns a function that looks up a transfer's rate in each round. */
async function runTransfers(link: Link, round: readonly Transfer[]): Promise<(transfer: Transfer) => number[]> {
  const [serverSide, clientSide] = await connectNamespaces(link);
  const transfers = Array.from({ length: rounds }, (_, index) =>
    index % 2 === 0 ? round : [...round].reverse(),
  ).flat();
  await once(startEnd(serverSide, 'transfer', { identity, bytes }), 'data');
  const output = await text(startEnd(clientSide, 'transfer', { identity, bytes, transfers }));
  const rates = output.split('\n').filter(Boolean).map(Number);
  if (rates.length !== transfers.length)
    throw new Error(`Expected the rates of ${transfers.length} transfers, got ${rates.length}`);
  return ({ direction, transport }) =>
    rates.filter((_, index) => transfers[index]?.direction === direction && transfers[index].transport === transport);
}

/** Returns the namespaces of the server and of the client. */
async function connectNamespaces({ name, oneWayMs, loss, rate, bottleneck }: Link): Promise<[string, string]> {
  const [hub, ...ends] = ['hub', 'server', 'client'].map((role) => `rpcnet-${process.pid}-${name}-${role}`) as [
    string,
    string,
    string,
  ];
  for (const namespace of [hub, ...ends]) {
    run(`ip netns add ${namespace}`);
    namespaces.push(namespace);
  }
  const conditions = [oneWayMs, loss, ...(bottleneck ? [bottleneck.megabitsPerSecond, bottleneck.queueMs] : [])];
  await once(start(hub, [join(folder, 'link'), 'link0', 'link1', ...conditions.map(String)]), 'data');
  for (const [side, namespace] of ends.entries()) {
    run(`ip -n ${hub} link set link${side} netns ${namespace}`);
    run(`ip -n ${namespace} addr add 10.79.0.${side + 1}/24 dev link${side} noprefixroute`);
    run(`ip -n ${namespace} link set link${side} txqueuelen 5000 up`);
    run(`ip -n ${namespace} link set lo up`);
    run(`ip -n ${namespace} route add 10.79.0.0/24 dev link${side} congctl cubic`);
    if (rate) run(`tc -n ${namespace} qdisc add dev link${side} root tbf rate ${rate} burst 32kb latency 20ms`);
  }
  return ends;
}

function startEnd(namespace: string, role: 'end' | 'transfer', settings: EndSettings | TransferSettings): Readable {
  const program = fileURLToPath(new URL(`${role}-process.ts`, import.meta.url));
  return start(namespace, [process.execPath, '--import', import.meta.resolve('tsx'), program], {
    SETTINGS: JSON.stringify(settings),
  });
}

/** Returns what the program prints. Its failure ends the benchmark. */
function start(namespace: string, command: readonly string[], env: NodeJS.ProcessEnv = {}): Readable {
  const child = spawn('ip', ['netns', 'exec', namespace, ...command], {
    env: { ...process.env, ...env },
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  children.push(child.on('exit', (status) => status === 0 || process.exit(1)));
  return child.stdout;
}

function run(command: string): void {
  const [program = '', ...args] = command.split(' ');
  execFileSync(program, args, { stdio: 'inherit' });
}
