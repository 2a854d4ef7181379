// The code of docs/how-to/saving-state.md and singleton-jobs.md, as real processes with real databases.
import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { joinCluster } from 'rpcnet/cluster';
import { generate } from 'rpcnet/codegen';
import { RunningProgram } from '../../e2e/readme-project.ts';
import { generatorProject } from '../../support/generator-project.ts';
import { filesOf } from '../../support/manual-files.ts';
import { codeBlocks, REPOSITORY, readDocument } from '../../unit/docs/markdown.ts';
import { DURABLE, RedisServer } from '../jobs/redis-server.ts';
import { needs, shell, TOOLS } from '../shell.ts';
import { INITDB, PostgresServer } from './postgres-server.ts';

const LIMIT = { timeout: 180_000 };
/** Each page, with the file that its section on PostgreSQL replaces. */
const PAGES = { 'docs/how-to/saving-state.md': 'store.ts', 'docs/how-to/singleton-jobs.md': 'claim.ts' };

/** Prints the result of each kind of swap, with a wrong expectation and with the right one. */
const SWAPS = `
import { store } from './store.js';

const swaps = [['0', '1'], [undefined, '1'], [undefined, '2'], ['1', '2'], ['1', undefined], ['2', undefined]];
const results = [];
for (const [expected, next] of swaps) results.push(await store.swap('é😀', expected, next), await store.read('é😀'));
console.log(results.join());
process.exit();
`;

for (const name of ['Redis', 'PostgreSQL'] as const) {
  describe(`the manual's code on ${name}`, needs(name === 'Redis' ? 'redis-server' : INITDB), () => {
    let cwd: string;
    let database: RedisServer | PostgresServer;

    before(async () => {
      cwd = await buildProject(name);
      database = name === 'Redis' ? await RedisServer.start(DURABLE) : await startPostgres();
    });
    after(() => database.kill());

    it('has a store that swaps only what it expects', LIMIT, async (t) => {
      await run(t, 'node swaps.js').waitFor('false,,true,1,false,1,true,2,false,2,true,\n');
    });

    it('has a test that passes', LIMIT, () => {
      assert.match(shell('node --test views.test.js', cwd), /pass 1/);
    });

    it('counts every acknowledged view once, through kills of a worker and of the database', LIMIT, async (t) => {
      const node = await joinCluster({ identity: join(cwd, 'certs'), listen: '127.0.0.1:0', closeOnSignal: false });
      t.after(() => node.close({ graceMs: 0 }));
      const workers = [1, 2, 3].map(() => run(t, 'node views.js', `SEED=${node.server.address} LISTEN=127.0.0.1:0`));
      await Promise.all(workers.map((worker) => worker.waitFor('ready', 0, 60_000)));
      const client = node.client((await import(join(cwd, 'generated/views/index.js'))).ViewsClient);
      const pages = Array.from({ length: 12 }, (_, index) => ({ path: `/${index}`, calls: 0, counts: [] as number[] }));
      const viewTenTimes = async (page: (typeof pages)[number]): Promise<void> => {
        for (let left = 10; left > 0; ) {
          page.calls++;
          try {
            page.counts.push(await client.add(page.path));
            left--;
          } catch {
            await sleep(100, undefined, { signal: t.signal });
          }
        }
      };
      const viewAll = (): Promise<unknown> => Promise.all([...pages, ...pages].map(viewTenTimes));

      await viewAll();
      await Promise.all([viewAll(), sleep(20).then(() => workers[0].kill())]);
      await Promise.all([viewAll(), sleep(20).then(restartDatabase)]);
      await viewAll();
      for (const { calls, counts } of pages) {
        // After a lost write, a later call would get the same count again.
        assert.equal(new Set(counts).size, counts.length);
        assert.ok(Math.max(...counts) <= calls);
      }
    });

    it('runs the work of a period once, also after a kill of the database', LIMIT, async (t) => {
      const workers = [1, 2, 3].map(() => run(t, 'node report.js'));
      const periods = (): string[] => workers.flatMap(({ stdout }) => stdout.match(/reporting \d+/g) ?? []);
      while (periods().length === 0) await sleep(100, undefined, { signal: t.signal });
      await restartDatabase();
      // Every worker tries again in this time.
      await sleep(7_000);
      assert.deepEqual(periods(), [...new Set(periods())]);
      for (const worker of workers) assert.equal(await Promise.race([worker.ended, 'running']), 'running');
    });

    async function restartDatabase(): Promise<void> {
      await database.kill();
      await database.start();
    }

    function run(t: TestContext, command: string, variables = ''): RunningProgram {
      const address = `${name === 'Redis' ? 'REDIS_URL' : 'DATABASE_URL'}=${database.url}`;
      const program = new RunningProgram(`${address} ${variables} exec ${command}`, cwd);
      t.after(() => program.kill());
      return program;
    }
  });
}

async function startPostgres(): Promise<PostgresServer> {
  const server = await PostgresServer.start();
  for (const page of Object.keys(PAGES)) server.query(codeBlocks(readDocument(page), 'sql').join('\n'));
  return server;
}

/** Compiles the files of both pages in a new folder, and returns it. */
async function buildProject(database: 'Redis' | 'PostgreSQL'): Promise<string> {
  const cwd = generatorProject({ 'package.json': '{ "type": "module" }', 'swaps.ts': SWAPS });
  for (const [page, replaced] of Object.entries(PAGES)) {
    for (const [name, code] of filesOf(page, { hasContinuations: false })) {
      const isReplacement = name.startsWith('line-');
      if (!isReplacement) writeFileSync(join(cwd, name), code);
      else if (database === 'PostgreSQL') writeFileSync(join(cwd, replaced), code);
    }
  }
  mkdirSync(join(cwd, 'node_modules/@types'), { recursive: true });
  const links = {
    rpcnet: REPOSITORY,
    ioredis: join(REPOSITORY, 'node_modules/ioredis'),
    pg: join(TOOLS, 'pg'),
    '@types/pg': join(TOOLS, '@types/pg'),
    '@types/node': join(REPOSITORY, 'node_modules/@types/node'),
  };
  for (const [name, target] of Object.entries(links)) symlinkSync(target, join(cwd, 'node_modules', name));
  await generate({ cwd, input: 'views.rpc.ts', output: 'generated' });
  const tsc = `node ${REPOSITORY}/node_modules/typescript/bin/tsc --strict --skipLibCheck --module nodenext --types node`;
  shell(`${tsc} views.ts views.test.ts report.ts swaps.ts`, cwd);
  shell(`node ${REPOSITORY}/dist/cli/rpcnet.js certs`, cwd);
  return cwd;
}
