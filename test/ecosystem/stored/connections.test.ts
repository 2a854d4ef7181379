// Every connection to Redis that the manual or a template hands to users, in a real process with a
// real Redis. Each program writes in a loop, and prints the outcome of each write.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdirSync, symlinkSync } from 'node:fs';
import { type AddressInfo, connect, createServer } from 'node:net';
import { join } from 'node:path';
import { before, describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { build } from 'esbuild';
import { generate } from 'rpcnet/codegen';
import { RunningProgram } from '../../e2e/readme-project.ts';
import { freePorts } from '../../support/free-ports.ts';
import { generatorProject } from '../../support/generator-project.ts';
import { filesOf } from '../../support/manual-files.ts';
import { REPOSITORY, readDocument } from '../../unit/docs/markdown.ts';
import { DURABLE, RedisServer } from '../jobs/redis-server.ts';
import { needs, shell } from '../shell.ts';

const LIMIT = { timeout: 240_000 };
const PATIENCE_MS = 90_000;
const PAGES = ['saving-state', 'singleton-jobs', 'state'].map((name) => `docs/how-to/${name}.md`);
const TEMPLATE_FILES = ['quota.ts', 'config.ts', 'compression.rpc.ts'];

/** For each recipe, the code that defines `write`, and the pattern of the keys that it writes. */
const RECIPES = {
  store: {
    keys: 'views:*',
    code: `
      import { StoredState } from 'rpcnet/cluster';
      import { store } from './store.js';
      const counts = new StoredState(store);
      const write = () => counts.update('/home', (count = 0) => count + 1, new AbortController().signal);`,
  },
  claim: {
    keys: 'report:*',
    code: `
      import { claim } from './claim.js';
      const write = async (index) => (await claim('report:' + index)) || Promise.reject(new Error('not claimed'));`,
  },
  rooms: {
    keys: 'room:*',
    code: `
      import { createPool } from 'rpcnet/cluster';
      import { RoomsClient } from './generated/rooms/index.js';
      import './rooms.js';
      const rooms = createPool({ seeds: [process.env.SEED] }).client(RoomsClient);
      const write = () => rooms.say('lobby', 'hello');`,
  },
  quota: {
    keys: 'compression:quota:*',
    code: `
      import { charge } from './quota.ts';
      const write = (index) => charge('ada', 'job-' + index, 1);`,
  },
};
type Recipe = keyof typeof RECIPES;
const NAMES = Object.keys(RECIPES) as Recipe[];

const LOOP = `
  for (let index = 0; ; index++) {
    console.log(await write(index).then(() => 'saved', (error) => 'failed: ' + error.message));
    await new Promise((resolve) => setTimeout(resolve, 200));
  }`;

/** Claims a period twice, when the test sends a signal. */
const CLAIM_AT_SIGNAL = `
  import { claim } from './claim.js';
  process.on('SIGUSR2', async () => console.log('claimed:', await claim('report:2'), await claim('report:2')));
  await claim('report:1');
  console.log('connected');`;

let cwd: string;

describe('the connections of the manual and the template', { ...needs('redis-server'), concurrency: true }, () => {
  before(buildPrograms);

  it('follow a failover that turns the primary into a replica', LIMIT, async (t) => {
    await expectWritesAfter(t, (primary) => primary.call('FAILOVER'));
  });

  it('follow a failover from a primary that has gone silent', LIMIT, async (t) => {
    await expectWritesAfter(t, (primary, replica) => {
      primary.freeze();
      return replica.call('REPLICAOF', 'NO', 'ONE');
    });
  });

  it('write nothing to database 0 while Redis refuses the database of the URL', LIMIT, async (t) => {
    const redis = await startRedis(t);
    const [, storeRights] = /For `StoredState`, allow `(.+?)`/.exec(readDocument('docs/reference/redis.md'));
    await checkEach(async (name) => {
      const rights = name === 'store' ? storeRights.split(' ') : ['+@all'];
      await redis.call('ACL', 'SETUSER', name, 'on', '>secret', `~${RECIPES[name].keys}`, ...rights, '-select');
      const program = await run(t, `write-${name}`, `redis://${name}:secret@127.0.0.1:${redis.port}/2`);
      await until(t, () => /NOPERM.*select/.test(program.printed));
      await redis.call('ACL', 'SETUSER', name, ...rights);
      await program.waitFor('saved', 0, PATIENCE_MS);
      assert.equal(await hasKeysOf(name, redis), false, 'it has written to database 0');
    });
  });

  it('claim a period once, although Redis stalls until the claim is sent again', LIMIT, async (t) => {
    const redis = await startRedis(t);
    const program = await run(t, 'claim-at-signal', redis.url);
    await program.waitFor('connected', 0, PATIENCE_MS);
    redis.freeze();
    process.kill(program.pid, 'SIGUSR2');
    await until(t, () => program.printed.includes('Socket timeout'));
    await redis.start();
    await until(t, () => /claimed: .*\n/.test(program.stdout));
    assert.match(program.stdout, /claimed: true false/);
  });
});

/** Runs each recipe at an address that leads to the replica once `promote` has made it the primary. */
async function expectWritesAfter(t: TestContext, promote: (primary: RedisServer, replica: RedisServer) => unknown) {
  const [primary, replica] = await Promise.all([startRedis(t), startRedis(t)]);
  await replica.call('REPLICAOF', '127.0.0.1', primary.port);
  await until(t, async () => (await replica.info('master_link_status')) === 'up');
  const endpoint = await startEndpoint(t, primary.port);
  const programs = new Map<Recipe, RunningProgram>();
  for (const name of NAMES) programs.set(name, await run(t, `write-${name}`, endpoint.url));
  await checkEach((name) => programs.get(name).waitFor('saved', 0, PATIENCE_MS));

  await promote(primary, replica);
  await until(t, async () => (await replica.info('role')) === 'master');
  // Any key that the new primary has from here on was written after the failover.
  await replica.call('FLUSHALL');
  endpoint.targetPort = replica.port;

  await checkEach(async (name) => {
    await until(t, () => hasKeysOf(name, replica));
    const program = programs.get(name);
    await program.waitFor('saved', program.stdout.length, PATIENCE_MS);
  });
}

/** Checks all recipes at once, and names each one that fails. */
async function checkEach(check: (name: Recipe) => Promise<unknown>): Promise<void> {
  const failures: string[] = [];
  await Promise.all(NAMES.map((name) => check(name).catch((error) => failures.push(`${name}: ${error.message}`))));
  assert.deepEqual(failures, []);
}

async function hasKeysOf(name: Recipe, redis: RedisServer): Promise<boolean> {
  const keys = await redis.use((client) => client.keys(RECIPES[name].keys));
  return keys.length > 0;
}

async function buildPrograms(): Promise<void> {
  const programs = {
    ...Object.fromEntries(NAMES.map((name) => [`write-${name}.ts`, RECIPES[name].code + LOOP])),
    'claim-at-signal.ts': CLAIM_AT_SIGNAL,
  };
  cwd = generatorProject({
    'package.json': '{ "type": "module" }',
    ...Object.fromEntries(PAGES.flatMap((page) => [...filesOf(page, { hasContinuations: false })])),
    ...Object.fromEntries(TEMPLATE_FILES.map((name) => [name, readDocument(`templates/jobs/src/${name}`)])),
    ...programs,
  });
  mkdirSync(join(cwd, 'node_modules'));
  symlinkSync(REPOSITORY, join(cwd, 'node_modules/rpcnet'));
  symlinkSync(join(REPOSITORY, 'node_modules/ioredis'), join(cwd, 'node_modules/ioredis'));
  await generate({ cwd, input: ['rooms.rpc.ts', 'compression.rpc.ts'], output: 'generated' });
  const entryPoints = Object.keys(programs);
  await build({ absWorkingDir: cwd, entryPoints, bundle: true, packages: 'external', format: 'esm', outdir: 'built' });
  shell(`node ${REPOSITORY}/dist/cli/rpcnet.js certs`, cwd);
}

async function run(t: TestContext, name: string, url: string): Promise<RunningProgram> {
  const [port] = await freePorts(1);
  const variables = `REDIS_URL=${url} SEED=127.0.0.1:${port} LISTEN=127.0.0.1:${port}`;
  const program = new RunningProgram(`${variables} exec node built/${name}.js`, cwd);
  t.after(() => program.kill());
  return program;
}

async function startRedis(t: TestContext): Promise<RedisServer> {
  const server = await RedisServer.start([...DURABLE, '--repl-diskless-sync-delay', '0']);
  t.after(() => server.kill());
  return server;
}

/** Stands in for a hosted service's name in DNS: only new connections follow `targetPort`. */
async function startEndpoint(t: TestContext, targetPort: number) {
  const endpoint = { url: '', targetPort };
  const proxy = createServer({ noDelay: true }, (client) => {
    const server = connect({ port: endpoint.targetPort, host: '127.0.0.1', noDelay: true });
    client.on('error', () => server.destroy()).pipe(server);
    server.on('error', () => client.destroy()).pipe(client);
  });
  t.after(() => void proxy.close());
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  endpoint.url = `redis://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  return endpoint;
}

async function until({ signal }: TestContext, holds: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = performance.now() + PATIENCE_MS;
  while (!(await holds())) {
    assert.ok(performance.now() < deadline, `never true: ${holds}`);
    await sleep(100, undefined, { signal });
  }
}
