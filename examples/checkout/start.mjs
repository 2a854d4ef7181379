// For development: starts the five programs, and a Redis unless REDIS_URL is set. A program that is
// killed starts again, as it would under Kubernetes or systemd.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { provideRedis } from '../../templates/jobs/scripts/redis.js';

const PROGRAMS = ['gateway', 'orders', 'payments', 'shipping', 'mail'];
const COMMAND = join(import.meta.dirname, '../../dist/cli/rpcnet.js');

const { env } = process;
const dataFolder = resolve(env.DATA_DIR ?? join(import.meta.dirname, '.data'));
env.CERT_DIR ??= provideCertificates();
env.SEEDS ??= env.LISTEN ?? '127.0.0.1:4001';
const redis = await provideRedis(join(dataFolder, 'redis'));

const running = new Set();
const notYetReady = new Set(PROGRAMS);
let isStopping = false;
process.on('SIGINT', stop);
process.on('SIGTERM', stop);
await Promise.all(PROGRAMS.map(keepRunning));
await redis.stop();

function provideCertificates() {
  const folder = join(dataFolder, 'certs');
  mkdirSync(dataFolder, { recursive: true });
  if (!existsSync(folder)) execFileSync(process.execPath, [COMMAND, 'certs'], { cwd: dataFolder });
  return folder;
}

async function keepRunning(name) {
  while (!isStopping) {
    const words = ['--import', import.meta.resolve('tsx'), join(import.meta.dirname, `${name}.ts`)];
    const program = spawn(process.execPath, words, { stdio: ['ignore', 'pipe', 'inherit'] });
    running.add(program);
    createInterface(program.stdout).on('line', (line) => {
      if (line === 'ready') reportReady(name, program.pid);
      else console.log(line);
    });
    const [code] = await once(program, 'exit');
    running.delete(program);
    // A program that fails by itself, as when its port is in use, would only fail again.
    // An exit code above 128 reports a signal.
    if (code > 0 && code <= 128 && !isStopping) {
      console.error(`${name} has failed, so the shop stops.`);
      process.exitCode = code;
      stop();
    }
  }
}

function reportReady(name, processId) {
  console.log(`${name} is ready, as process ${processId}`);
  const isLast = notYetReady.delete(name) && notYetReady.size === 0;
  if (isLast) console.log(`The shop is at http://127.0.0.1:${env.PORT ?? 8080}`);
}

function stop() {
  isStopping = true;
  for (const program of running) program.kill('SIGTERM');
}
