import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, symlinkSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { generate } from 'rpcnet/codegen';
import { generatorProject } from '../support/generator-project.ts';
import { printedFiles, REPOSITORY, readDocument } from '../unit/docs/markdown.ts';
import { loadTool, needs, shell, TOOLS } from './shell.ts';

interface Queue {
  getCompleted(): Promise<{ readonly returnvalue: string }[]>;
  close(): Promise<void>;
}

const KEYS = ['a', 'b', 'c', 'd', 'e', 'f'];
const RECIPE = printedFiles(readDocument('docs/how-to/bullmq.md'));

/** Prints its address and then each key that it starts. Its calls end once it has read a line. */
const WORKER = `import { once } from 'node:events';
import { joinCluster } from 'rpcnet/cluster';
import { libraryService } from './generated/library/index.js';
const released = once(process.stdin, 'data');
const convert = async (key: string) => { console.log(key); await released; return key + '.mp4'; };
const node = await joinCluster({ listen: '127.0.0.1:0', tags: { role: 'worker' }, services: [libraryService({ convert })] });
console.log(node.server.address);`;

async function buildProject(): Promise<string> {
  const cwd = generatorProject({
    'package.json': '{ "type": "module" }',
    ...RECIPE,
    'worker.ts': WORKER,
  });
  mkdirSync(join(cwd, 'node_modules'));
  const links = {
    rpcnet: REPOSITORY,
    bullmq: join(TOOLS, 'bullmq'),
    '@types': join(REPOSITORY, 'node_modules/@types'),
  };
  for (const [name, target] of Object.entries(links)) symlinkSync(target, join(cwd, 'node_modules', name));
  await generate({ cwd, input: 'library.rpc.ts', output: 'generated' });
  const options = '--strict --skipLibCheck --module nodenext --types node';
  shell(`node ${REPOSITORY}/node_modules/typescript/bin/tsc ${options} consumer.ts producer.ts worker.ts`, cwd);
  shell(`node ${REPOSITORY}/${JSON.parse(readDocument('package.json')).bin.rpcnet} certs`, cwd);
  return cwd;
}

async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  await once(server.close(), 'close');
  return port;
}

/** Redis with all jobs, a worker, and a consumer that is in the middle of four jobs. */
async function startJobs(t: TestContext, cwd: string) {
  const port = await freePort();
  const env = { ...process.env, REDIS_URL: `redis://127.0.0.1:${port}`, LOCK_MS: '2000', SEED: '' };
  const children: ChildProcess[] = [];
  let queue: Queue | undefined;
  t.after(async () => {
    await queue?.close();
    for (const child of children) child.kill('SIGKILL');
  });
  const start = (program: string, ...args: string[]) => {
    const child = spawn(program, args, { cwd, env, stdio: ['pipe', 'pipe', 'inherit'] });
    const lines: string[] = [];
    createInterface(child.stdout).on('line', (line) => lines.push(line));
    children.push(child);
    return { child, lines, exited: once(child, 'exit') };
  };
  const until = async (holds: () => boolean | Promise<boolean>): Promise<void> => {
    while (!(await holds())) await sleep(50, undefined, { signal: t.signal });
  };
  const redis = start('redis-server', '--bind', '127.0.0.1', '--port', String(port), '--save', '');
  const worker = start(process.execPath, 'worker.js');
  await until(() => redis.lines.some((line) => line.includes('Ready to accept')) && worker.lines.length > 0);
  env.SEED = worker.lines.shift() ?? '';
  for (const { exited } of KEYS.map((key) => start(process.execPath, 'producer.js', key)))
    assert.deepEqual(await exited, [0, null]);
  const bullmq = loadTool<{ Queue: new (name: string, options: object) => Queue }>('bullmq');
  queue = new bullmq.Queue('convert', { connection: { url: env.REDIS_URL } });
  const results = async (): Promise<string[]> =>
    (await queue.getCompleted()).map(({ returnvalue }) => returnvalue).sort();
  const first = start(process.execPath, 'consumer.js');
  await until(() => worker.lines.length === 4);
  const finish = async (): Promise<void> => {
    start(process.execPath, 'consumer.js');
    await until(async () => (await results()).length === KEYS.length);
    assert.deepEqual(
      await results(),
      KEYS.map((key) => `${key}.mp4`),
    );
  };
  return { first, started: worker.lines, release: () => worker.child.stdin.write('\n'), results, finish };
}

describe('the BullMQ recipe of the manual', needs('redis-server'), () => {
  let project: Promise<string> | undefined;
  const start = async (t: TestContext): ReturnType<typeof startJobs> => {
    project ??= buildProject();
    return startJobs(t, await project);
  };

  it('loses no job when the consumer is killed', { timeout: 90_000 }, async (t) => {
    const { first, started, release, finish } = await start(t);
    first.child.kill('SIGKILL');
    await first.exited;
    release();
    await finish();
    assert.equal(started.length, KEYS.length + 4);
  });

  it('finishes its jobs at SIGTERM, takes no more, and runs none twice', { timeout: 90_000 }, async (t) => {
    const { first, started, release, results, finish } = await start(t);
    first.child.kill('SIGTERM');
    // Longer than a lock lasts: the closing consumer must keep its jobs.
    await sleep(3_000);
    release();
    assert.deepEqual(await first.exited, [143, null]);
    assert.equal((await results()).length, 4);
    await finish();
    assert.deepEqual(started.sort(), KEYS);
  });
});
