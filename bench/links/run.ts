// npm run bench -- links: how long a token waits beside large messages, on a lossy link and on a narrow one.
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
import { formatTable } from '../shared/format.ts';
import type { EndSettings, Figures, Scenario } from './end-process.ts';

interface Link {
  readonly name: string;
  readonly oneWayMs: number;
  readonly loss: number;
  readonly rate?: string;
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

const ms = 1_000 * Number(parseArgs({ options: { seconds: { type: 'string', default: '8' } } }).values.seconds);
if (!(ms > 0)) throw new Error(`Expected --seconds to be a positive number, got ${process.argv.at(-1)}`);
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

execFileSync('cc', ['-O2', '-Wall', '-o', join(folder, 'link'), fileURLToPath(new URL('link.c', import.meta.url))], { stdio: 'inherit' });
const { ca, node } = await createDevelopmentCertificates();
const identity = { cert: node.cert, key: node.key, ca: ca.cert };
console.log(formatTable(HEAD, (await Promise.all(LINKS.map(measure))).flat()));
process.exit();

async function measure(link: Link): Promise<string[][]> {
  const [serverSide, clientSide] = await connectNamespaces(link);
  const scenarios: Scenario[] = PAIRS.flatMap(([transport, load]) => [true, false].map((isApart) => ({ transport, load, isApart })));
  await once(startEnd(serverSide, { identity, ms }), 'data');
  const lines = (await text(startEnd(clientSide, { identity, ms, scenarios }))).trim().split('\n');
  return PAIRS.map(([transport, load], index) => {
    const [apart, together] = lines.slice(2 * index).map((line) => JSON.parse(line) as Figures) as [Figures, Figures];
    const ratio = together.p99Ms / apart.p99Ms;
    const both = (format: (figures: Figures) => string): string[] => [apart, together].map(format);
    const rates = both(({ rate }) => (Number.isNaN(rate) ? 'none ended' : rate.toFixed(2)));
    return [link.name, transport, load, ...both(({ p99Ms }) => `${Math.round(p99Ms)} ms`), ratio.toFixed(1), ...rates];
  });
}

/** Returns the namespaces of the server and of the client. */
async function connectNamespaces({ name, oneWayMs, loss, rate }: Link): Promise<[string, string]> {
  const [hub, ...ends] = ['hub', 'server', 'client'].map((role) => `rpcnet-${process.pid}-${name}-${role}`) as [string, string, string];
  for (const namespace of [hub, ...ends]) {
    run(`ip netns add ${namespace}`);
    namespaces.push(namespace);
  }
  await once(start(hub, [join(folder, 'link'), 'link0', 'link1', String(oneWayMs), String(loss)]), 'data');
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

function startEnd(namespace: string, settings: EndSettings): Readable {
  const program = fileURLToPath(new URL('end-process.ts', import.meta.url));
  return start(namespace, [process.execPath, '--import', import.meta.resolve('tsx'), program], { SETTINGS: JSON.stringify(settings) });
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
