// npm run bench -- models: what `rpcnet expose` and `rpcnet gateway` add to a request and to a token, in front of a mock server.
import { type ChildProcess, execFileSync, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { Agent, type IncomingMessage, request } from 'node:http';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { formatTable } from '../format.ts';
import { median } from '../statistics.ts';

/** One way to reach the mock server, and its figures of each round. */
interface Route {
  readonly name: string;
  readonly url: string;
  /** The processes between client and server: expose and gateway, or none. */
  readonly relays: readonly ChildProcess[];
  readonly requestMs: number[];
  /** For each round: the CPU time of each relay for one token. */
  readonly tokenUs: number[][];
}

const ROUNDS = 5;
const WARM_UP_REQUESTS = 3_000;
const REQUESTS_PER_ROUND = 300;
const STREAMS = 64;
const TOKENS_PER_STREAM = 100;
const RPCNET = fileURLToPath(new URL('../../dist/cli/rpcnet.js', import.meta.url));

const { profile } = parseArgs({ options: { profile: { type: 'string' } } }).values;
const folder = mkdtempSync(join(tmpdir(), 'rpcnet-bench-'));
const children: ChildProcess[] = [];
const agent = new Agent({ keepAlive: true, timeout: 2_000 });
let requestCount = 0;

try {
  execFileSync(process.execPath, [RPCNET, 'certs'], { cwd: folder });
  const server = start(fileURLToPath(new URL('mock-server.ts', import.meta.url)), [], ['--import', import.meta.resolve('tsx')]);
  const direct: Route = { name: 'direct', url: await readLine(server, /^http/), relays: [], requestMs: [], tokenUs: [] };
  const routes = [direct, await startRelays(direct.url, []), await startRelays(direct.url, ['--resume'])];
  for (const route of routes) {
    await measureRequestMs(route, WARM_UP_REQUESTS);
    await measureTokenUs(route);
  }
  for (let round = 0; round < ROUNDS; round++) {
    for (const route of routes) route.requestMs.push(await measureRequestMs(route, REQUESTS_PER_ROUND));
    for (const route of routes.slice(1)) route.tokenUs.push(await measureTokenUs(route));
  }
  const rows = routes.map((route) => toRow(route, direct));
  console.log(formatTable(['route', 'request, p50', 'added', 'CPU for a token (lowest to highest)', 'expose + gateway'], rows));
} finally {
  agent.destroy();
  const running = children.filter((child) => child.connected);
  for (const child of running) child.disconnect();
  await Promise.all(running.map((child) => once(child, 'exit')));
  rmSync(folder, { recursive: true });
}

async function startRelays(serverUrl: string, flags: readonly string[]): Promise<Route> {
  const nodeOptions = profile === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${resolve(profile)}`];
  const gateway = start(RPCNET, ['gateway', '--listen', '127.0.0.1:0', '--http', '127.0.0.1:0', ...flags], nodeOptions);
  const line = await readLine(gateway, /--seed/);
  const url = /http:\S+\/v1/.exec(line)?.[0] ?? '';
  const seed = /--seed ([\d.]+:\d+)/.exec(line)?.[1] ?? '';
  const expose = start(RPCNET, ['expose', new URL(serverUrl).origin, '--seed', seed, '--capacity', String(2 * STREAMS)], nodeOptions);
  for (let tries = 0; !(await (await fetch(`${url}/models`)).text()).includes('"mock"'); tries++) {
    if (tries === 200) throw new Error(`The gateway at ${url} did not list the mock server's model within 20 s`);
    await sleep(100);
  }
  return { name: ['gateway', ...flags].join(' '), url, relays: [expose, gateway], requestMs: [], tokenUs: [] };
}

/** The median time of a chat that is not streamed, with one in flight. */
async function measureRequestMs({ url }: Route, count: number): Promise<number> {
  const times: number[] = [];
  while (times.length < count) {
    const startedAt = performance.now();
    await chat(url, 1);
    times.push(performance.now() - startedAt);
  }
  return median(times);
}

async function measureTokenUs({ url, relays }: Route): Promise<number[]> {
  const before = await Promise.all(relays.map(readCpuUs));
  await Promise.all(Array.from({ length: STREAMS }, () => chat(url, TOKENS_PER_STREAM)));
  const after = await Promise.all(relays.map(readCpuUs));
  return after.map((us, index) => (us - (before[index] as number)) / (STREAMS * TOKENS_PER_STREAM));
}

/** More than one token is streamed. @throws Error when the response does not have that many */
async function chat(url: string, tokens: number): Promise<void> {
  const messages = [{ role: 'user', content: `Question ${requestCount++}: why is the sky blue?` }];
  const outgoing = request(`${url}/chat/completions`, { method: 'POST', agent, headers: { 'content-type': 'application/json' } });
  outgoing.end(JSON.stringify({ model: 'mock', messages, stream: tokens > 1, max_tokens: tokens }));
  const [response] = (await once(outgoing, 'response')) as [IncomingMessage];
  const body = await text(response);
  if (body.split('" token"').length - 1 !== tokens)
    throw new Error(`Expected ${tokens} tokens from ${url}, got status ${response.statusCode} and a body that ends in ${body.slice(-300)}`);
}

function toRow({ name, relays, requestMs, tokenUs }: Route, direct: Route): string[] {
  const p50 = `${median(requestMs).toFixed(2)} ms`;
  if (relays.length === 0) return [name, p50];
  const addedMs = median(requestMs.map((ms, round) => ms - (direct.requestMs[round] as number)));
  const totals = tokenUs.map((parts) => parts.reduce((sum, us) => sum + us));
  const range = `${Math.min(...totals).toFixed(0)} to ${Math.max(...totals).toFixed(0)}`;
  const parts = relays.map((_, index) => median(tokenUs.map((round) => round[index] as number)).toFixed(0));
  return [name, p50, `${addedMs.toFixed(2)} ms`, `${median(totals).toFixed(0)} µs (${range})`, `${parts.join(' + ')} µs`];
}

function start(file: string, args: readonly string[], nodeOptions: readonly string[]): ChildProcess {
  const execArgv = [...nodeOptions, '--import', new URL('report-cpu.mjs', import.meta.url).href];
  const child = fork(file, args, { cwd: folder, execArgv, stdio: ['ignore', 'pipe', 'inherit', 'ipc'] });
  children.push(child);
  return child;
}

async function readLine(child: ChildProcess, pattern: RegExp): Promise<string> {
  for await (const line of createInterface(child.stdout as Readable)) if (pattern.test(line)) return line;
  throw new Error(`${child.spawnargs.join(' ')} ended before it printed its address`);
}

async function readCpuUs(child: ChildProcess): Promise<number> {
  child.send('cpu');
  const [us] = await once(child, 'message');
  return us as number;
}
