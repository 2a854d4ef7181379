// npm run bench -- checkout: the latency of an order as a job, beside the same calls without a job.
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { Redis } from 'ioredis';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { BenchProcess } from '../shared/bench-process.ts';
import { exitWith, positive } from '../shared/flags.ts';
import { formatTable } from '../shared/format.ts';
import { describeMachine } from '../shared/machine.ts';
import { median } from '../shared/statistics.ts';
import type { Program, ShopCommand } from './node-process.ts';

interface Contender {
  readonly name: string;
  /** The setting of Redis, for an order that is a job. */
  readonly appendfsync?: 'everysec' | 'always';
  /** The milliseconds of each order, for each round. */
  readonly rounds: number[][];
}

const { values: flags } = parseArgs({
  options: {
    rounds: { type: 'string', default: '20' },
    profile: { type: 'string' },
    quick: { type: 'boolean', default: false },
  },
});
const rounds = flags.quick ? 2 : positive('rounds', flags.rounds);
const WARM_UP_ROUNDS = flags.quick ? 1 : 10;
const ORDERS_PER_ROUND = flags.quick ? 20 : 100;
/** Lets `onEnd` finish the jobs of one turn before the next contender's begins. */
const SETTLE_MS = 200;

const plain: Contender = { name: 'plain calls', rounds: [] };
const contenders: Contender[] = [
  plain,
  { name: 'a job, appendfsync everysec', appendfsync: 'everysec', rounds: [] },
  { name: 'a job, appendfsync always', appendfsync: 'always', rounds: [] },
];

const machine = describeMachine();
const redisUrl = await startRedis();
const redis = new Redis(redisUrl);
const processes = await startShop();
const gateway = processes[0] as BenchProcess<ShopCommand>;

for (let round = 0; round < WARM_UP_ROUNDS; round++) {
  for (const contender of contenders) await timeOrders(contender);
}
for (let round = 0; round < rounds; round++) {
  for (const contender of round % 2 === 0 ? contenders : contenders.toReversed()) {
    await sleep(SETTLE_MS);
    contender.rounds.push(await timeOrders(contender));
  }
}

console.log(`${machine.cores} cores of ${machine.cpu}, Node.js ${machine.node}, load ${machine.loadBefore} before\n`);
console.log(formatTable(['an order as', 'median', 'p99', 'added (lowest to highest)'], contenders.map(toRow)));
await Promise.all(processes.map((child) => child.end()));
process.exit();

/** Returns the URL of a redis-server that ends with this process. */
async function startRedis(): Promise<string> {
  if (spawnSync('redis-server', ['--version']).error) exitWith('This benchmark needs redis-server on the PATH.');
  const probe = createServer().listen(0, '127.0.0.1');
  await once(probe, 'listening');
  const { port } = probe.address() as AddressInfo;
  await once(probe.close(), 'close');
  const folder = mkdtempSync(join(tmpdir(), 'rpcnet-bench-'));
  const settings = ['--bind', '127.0.0.1', '--port', `${port}`, '--save', '', '--appendonly', 'yes'];
  const server = spawn('redis-server', settings, { cwd: folder, stdio: ['ignore', 'pipe', 'inherit'] });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1));
  process.on('exit', () => {
    server.kill('SIGKILL');
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 });
  });
  let output = '';
  await new Promise<void>((resolve, reject) => {
    server.on('exit', () => reject(new Error(`redis-server has ended:\n${output}`)));
    server.stdout.on('data', (text) => {
      output += text;
      if (output.includes('Ready to accept')) resolve();
    });
  });
  return `redis://127.0.0.1:${port}`;
}

/** Returns the processes, of which the first is the gateway. */
async function startShop(): Promise<BenchProcess<ShopCommand>[]> {
  const { ca, node } = await createDevelopmentCertificates();
  const identity = { cert: node.cert, key: node.key, ca: ca.cert };
  const seeds: string[] = [];
  const started: BenchProcess<ShopCommand>[] = [];
  for (const program of ['gateway', 'payments', 'shipping', 'mail', 'orders'] satisfies Program[]) {
    const profiler = ['--cpu-prof', `--cpu-prof-dir=${flags.profile}`, `--cpu-prof-name=${program}.cpuprofile`];
    const child = new BenchProcess<ShopCommand>('checkout/node', flags.profile === undefined ? [] : profiler);
    started.push(child);
    seeds.push((await child.ask({ kind: 'join', program, identity, seeds, redis: redisUrl })) as string);
  }
  return started;
}

async function timeOrders({ appendfsync }: Contender): Promise<number[]> {
  if (appendfsync !== undefined) await redis.config('SET', 'appendfsync', appendfsync);
  const command = { kind: 'order', isJob: appendfsync !== undefined, orders: ORDERS_PER_ROUND } as const;
  return (await gateway.ask(command, 120_000)) as number[];
}

function toRow(contender: Contender): string[] {
  const format = (ms: number): string => ms.toFixed(1);
  const times = contender.rounds.flat().sort((a, b) => a - b);
  const p99 = times[Math.ceil(0.99 * times.length) - 1] as number;
  const row = [contender.name, `${format(median(times))} ms`, `${format(p99)} ms`];
  if (contender === plain) return row;
  const added = contender.rounds.map((round, index) => median(round) - median(plain.rounds[index] as number[]));
  return [...row, `${format(median(added))} ms (${format(Math.min(...added))} to ${format(Math.max(...added))})`];
}
