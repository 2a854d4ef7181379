// The processes of one measurement: starts them, waits for them, reads their CPU time and memory from /proc, and stops them.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdtempSync, openSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { sum } from './figures.ts';

/** The working directory of all processes, with certificates, configuration and logs. */
export const FOLDER: string = mkdtempSync(join(tmpdir(), 'rpcnet-routers-'));

// No proxy or key of the user's environment reaches a router, and Python libraries stay offline.
const ENVIRONMENT = {
  PATH: process.env.PATH,
  HOME: FOLDER,
  DO_NOT_TRACK: '1',
  HF_HUB_OFFLINE: '1',
  HF_HUB_DISABLE_TELEMETRY: '1',
};
const START_TIMEOUT_MS = 90_000;
const STOP_TIMEOUT_MS = 15_000;
const running = new Set<ChildProcess>();
let siteCount = 0;
// Below the ephemeral range, where an outgoing connection could take a port before its server does.
let nextPort = 20_000 + Math.floor(Math.random() * 8_000);

process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL');
  rmSync(FOLDER, { recursive: true, force: true, maxRetries: 3 });
});
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => process.exit(1));

export class Site {
  readonly #children: ChildProcess[] = [];
  readonly #log = join(FOLDER, `${siteCount++}.log`);

  run(command: string, args: readonly (string | number)[]): ChildProcess {
    const log = openSync(this.#log, 'a');
    const child = spawn(command, args.map(String), { cwd: FOLDER, env: ENVIRONMENT, stdio: ['ignore', log, log] });
    closeSync(log);
    running.add(child.on('exit', () => running.delete(child)));
    this.#children.push(child);
    return child;
  }

  /** @throws Error with the end of the log, when a process exits or the time is up */
  async waitUntil(what: string, holds: () => Promise<boolean>): Promise<void> {
    const deadline = performance.now() + START_TIMEOUT_MS;
    while (!(await holds().catch(() => false))) {
      if (performance.now() > deadline || !this.#children.every((child) => running.has(child)))
        throw new Error(
          `Gave up waiting until ${what}. The log ends in:\n${readFileSync(this.#log, 'utf8').slice(-1_500)}`,
        );
      await sleep(100);
    }
  }

  /** User and system time of all threads so far. */
  cpuUs(): number {
    const threads = this.#children.flatMap(({ pid }) =>
      readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}`),
    );
    return sum(threads.map(readThreadCpuUs));
  }

  residentMb(): number {
    return this.#readMemoryMb(/VmRSS:\s+(\d+)/);
  }

  /** The sum of each process's highest resident memory so far. */
  peakMb(): number {
    return this.#readMemoryMb(/VmHWM:\s+(\d+)/);
  }

  #readMemoryMb(field: RegExp): number {
    return sum(
      this.#children.map(({ pid }) => Number(field.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1_024),
    );
  }

  async close(): Promise<void> {
    await Promise.all(this.#children.filter((child) => running.has(child)).map(stop));
  }
}

export async function findFreePort(): Promise<number> {
  for (;;) {
    const port = nextPort++;
    const server = createServer().listen(port, '127.0.0.1');
    try {
      await once(server, 'listening');
      await once(server.close(), 'close');
      return port;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EADDRINUSE') throw error;
    }
  }
}

async function stop(child: ChildProcess): Promise<void> {
  // A CPU profile is only written by a process that exits by itself.
  child.kill(child.spawnargs.includes('--cpu-prof') ? 'SIGTERM' : 'SIGKILL');
  const timer = setTimeout(() => child.kill('SIGKILL'), STOP_TIMEOUT_MS);
  await once(child, 'exit');
  clearTimeout(timer);
}

function readThreadCpuUs(thread: string): number {
  try {
    return Number.parseInt(readFileSync(`${thread}/schedstat`, 'utf8'), 10) / 1_000;
  } catch (error) {
    // The thread has ended since it was listed.
    if (['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code ?? '')) return 0;
    throw error;
  }
}
