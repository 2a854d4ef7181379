// The routers that are compared, and how each is configured. Every address is on loopback.
import { execFileSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Part } from './figures.ts';
import { FOLDER, findFreePort, type Site } from './site.ts';

export interface Setup {
  readonly part: Part;
  /** Where clients connect. */
  readonly port: number;
  /** The ports of the mock servers. */
  readonly servers: readonly number[];
  /** The requests that a router may send to one server at once. */
  readonly capacity: number | undefined;
  /** Whether the last server is RpcNet's fallback. */
  readonly hasFallback?: boolean;
  /** How many streams will be open at once, if they are thousands. */
  readonly streams?: number;
  readonly profileFolder: string | undefined;
}

export interface Contender {
  readonly id: string;
  readonly parts: readonly Part[];
  /** A program that has to be on the PATH. */
  readonly needs?: string;
  /** A broken response fails the benchmark. */
  readonly mustNotBreak?: boolean;
  /** It keeps to `capacity`, and queues further requests. */
  readonly hasCapacity?: boolean;
  /** Absent for least connections, which a replay simulates. */
  start?(site: Site, setup: Setup): Promise<void>;
}

const RPCNET = fileURLToPath(new URL('../../dist/cli/rpcnet.js', import.meta.url));
const BARE_HOP = fileURLToPath(new URL('bare-hop.mjs', import.meta.url));
const ALL_PARTS: readonly Part[] = ['cost', 'chat', 'faults', 'saturation'];
const STALL_SECONDS = 5;

export const CONTENDERS: readonly Contender[] = [
  rpcnet('sidecars', ALL_PARTS, { hasSidecars: true }),
  rpcnet('server', ALL_PARTS, {}),
  { id: 'sglang', parts: ALL_PARTS, needs: 'sglang-router', start: startSglang },
  { id: 'least', parts: ['chat'] },
  rpcnet('sidecars-resume', ['faults'], { hasSidecars: true, resumes: true }),
  rpcnet('server-resume', ['faults'], { resumes: true }),
  { id: 'haproxy', parts: ALL_PARTS, needs: 'haproxy', hasCapacity: true, start: startHaproxy },
  { id: 'one-hop', parts: ['cost'], start: startOneHop },
  { id: 'two-hops', parts: ['cost'], start: startTwoHops },
];

export function toOrigin(port: number): string {
  return `http://127.0.0.1:${port}`;
}

function rpcnet(id: string, parts: readonly Part[], { hasSidecars = false, resumes = false }): Contender {
  async function start(
    site: Site,
    { part, port, servers, capacity, hasFallback, profileFolder }: Setup,
  ): Promise<void> {
    if (!existsSync(join(FOLDER, 'certs'))) execFileSync(process.execPath, [RPCNET, 'certs'], { cwd: FOLDER });
    const run = (name: string, args: readonly (string | number)[]): void => {
      const profile = [
        '--cpu-prof',
        `--cpu-prof-dir=${profileFolder}`,
        `--cpu-prof-name=${part}-${id}-${name}.cpuprofile`,
      ];
      site.run(process.execPath, [...(profileFolder === undefined ? [] : profile), RPCNET, ...args]);
    };
    const limit = capacity === undefined ? [] : ['--capacity', capacity];
    const gateway = [
      'gateway',
      '--http',
      `127.0.0.1:${port}`,
      ...(resumes ? ['--resume', '--stall', STALL_SECONDS] : []),
    ];
    const fallback = hasFallback ? servers.at(-1) : undefined;
    const urls = servers.flatMap((server) => [server === fallback ? '--fallback' : '--server', toOrigin(server)]);
    if (!hasSidecars) return run(`gateway-${port}`, [...gateway, ...limit, ...urls]);
    const seed = `127.0.0.1:${await findFreePort()}`;
    run(`gateway-${port}`, [...gateway, '--listen', seed]);
    const flags = ['--listen', '127.0.0.1:0', '--seed', seed, ...limit];
    for (const server of servers)
      run(`expose-${server}`, ['expose', toOrigin(server), ...flags, ...(server === fallback ? ['--fallback'] : [])]);
  }
  return { id, parts, mustNotBreak: resumes, hasCapacity: true, start };
}

async function startSglang(site: Site, { part, port, servers }: Setup): Promise<void> {
  const tuning = {
    cost: [],
    saturation: [],
    // The default thresholds suit servers with hundreds of slots, and system prompts that are a small part of a request.
    chat: ['--balance-abs-threshold', 8, '--cache-threshold', 0.7],
    faults: ['--health-check-interval-secs', 2, '--health-check-timeout-secs', 2],
  }[part];
  const addresses = [
    '--host',
    '127.0.0.1',
    '--port',
    port,
    '--prometheus-host',
    '127.0.0.1',
    '--prometheus-port',
    await findFreePort(),
  ];
  const settings = ['--log-level', 'error', '--worker-startup-check-interval', 1, '--policy', 'cache_aware', ...tuning];
  site.run('sglang-router', ['launch', ...addresses, ...settings, '--worker-urls', ...servers.map(toOrigin)]);
}

async function startHaproxy(site: Site, { part, port, servers, capacity, streams = 0 }: Setup): Promise<void> {
  const file = join(FOLDER, `haproxy-${port}.cfg`);
  const configuration = `global
  maxconn ${Math.max(4_000, streams + 100)}
defaults
  mode http
  option http-no-delay
  timeout connect 5s
  timeout client 600s
  timeout queue 600s
  timeout server ${part === 'faults' ? STALL_SECONDS : 600}s
  retries 3
  retry-on all-retryable-errors
  option redispatch 1
listen pool
  bind 127.0.0.1:${port}
  balance leastconn
  option httpchk GET /health
${servers.map((server) => `  server s${server} 127.0.0.1:${server} check maxconn ${capacity ?? 0}\n`).join('')}`;
  writeFileSync(file, configuration);
  site.run('haproxy', ['-db', '-f', file]);
}

async function startOneHop(site: Site, { port, servers }: Setup): Promise<void> {
  site.run(process.execPath, [BARE_HOP, port, ...servers]);
}

/** The shape of a gateway with sidecars: one process in front, and one beside each server. */
async function startTwoHops(site: Site, setup: Setup): Promise<void> {
  const sidecars: number[] = [];
  for (const server of setup.servers) {
    const port = await findFreePort();
    site.run(process.execPath, [BARE_HOP, port, server]);
    sidecars.push(port);
  }
  await startOneHop(site, { ...setup, servers: sidecars });
}
