// The rooms of docs/state.md, as real processes with a real Redis.
import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { joinCluster } from 'rpcnet/cluster';
import { generate } from 'rpcnet/codegen';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { generatorProject } from '../support/generator-project.ts';
import { filesOf } from '../support/manual-files.ts';
import { SteadyLoad } from '../support/steady-load.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';
import { needs, shell, TOOLS } from './shell.ts';

const ROOMS = ['lobby', ...Array.from({ length: 59 }, (_, index) => `room-${index}`)];

describe('the rooms of the manual', needs('redis-server'), () => {
  let cwd: string;

  before(async () => {
    const files = Object.fromEntries(filesOf('docs/state.md', { hasContinuations: false }));
    const saving = files['rooms.ts'].replace('texts.push(text);', '$& await save(room, texts);');
    cwd = generatorProject({ 'package.json': '{ "type": "module" }', ...files, 'saving.ts': saving });
    mkdirSync(join(cwd, 'node_modules'));
    const links = { rpcnet: REPOSITORY, ioredis: join(TOOLS, 'ioredis'), '@types': join(REPOSITORY, 'node_modules/@types') };
    for (const [name, target] of Object.entries(links)) symlinkSync(target, join(cwd, 'node_modules', name));
    await generate({ cwd, input: 'rooms.rpc.ts', output: 'generated' });
    shell(
      `node ${REPOSITORY}/node_modules/typescript/bin/tsc --strict --skipLibCheck --module nodenext --types node rooms.ts saving.ts listen.ts`,
      cwd,
    );
    shell(`node ${REPOSITORY}/dist/cli/rpcnet.js certs`, cwd);
  });

  it('lose no write and no subscriber in a rolling update', async (t) => {
    const { workers, startWorker, underLoad, audit } = await start(t, 'rooms.js');
    await underLoad(async (load) => {
      for (const old of [...workers]) {
        await startWorker();
        await load.runs(100);
        old.terminate();
        assert.equal(await old.ended, 0, old.printed);
      }
    });
    await audit();
  });

  it('that are saved at every write lose none when a frozen owner returns', async (t) => {
    const { node, workers, underLoad, audit } = await start(t, 'saving.js');
    await underLoad(() => {});
    // Between two loads, because a handler that has begun goes on after a freeze.
    process.kill(workers[0].pid, 'SIGSTOP');
    await underLoad(async (load) => {
      while (node.workers.registry.workerCount() > 2) await sleep(100);
      await underLoad(() => {});
      process.kill(workers[0].pid, 'SIGCONT');
      while (node.workers.registry.workerCount() < 3) await sleep(100);
      await load.runs(200);
    });
    await audit();
    assert.match(workers[0].printed, /its state is stale/);
  });

  async function start(t, file) {
    const [port] = await freePorts(1);
    const node = await joinCluster({ identity: join(cwd, 'certs'), closeOnSignal: false });
    t.after(() => node.close({ graceMs: 0 }));
    const run = (command) => {
      const program = new RunningProgram(`REDIS_URL=127.0.0.1:${port} SEED=${node.server.address} exec ${command}`, cwd);
      t.after(() => program.kill());
      return program;
    };
    await run(`redis-server --bind 127.0.0.1 --port ${port} --save ''`).waitFor('Ready to accept');
    const workers = [];
    const startWorker = () => workers[workers.push(run(`node ${file}`)) - 1].waitFor('ready');
    await Promise.all([startWorker(), startWorker(), startWorker()]);
    const subscriber = run('node listen.js');
    const client = node.client((await import(join(cwd, 'generated/rooms/index.js'))).RoomsClient);
    const written = new Map(ROOMS.map((room) => [room, []]));
    let count = 0;
    const underLoad = async (change) => {
      const load = new SteadyLoad(8, async () => {
        const [room, text] = [ROOMS[count % ROOMS.length], `text ${count++}`];
        await client.say(room, text);
        written.get(room).push(text);
        await sleep(10);
      });
      t.after(() => load.stop());
      await change(load);
      await load.runs(200);
      assert.deepEqual(await load.stop(), []);
    };
    const audit = async () => {
      for (const room of ROOMS) {
        await client.say(room, 'end');
        const texts = [];
        for await (const text of client.watch(room, 0)) if (texts.push(text) && text === 'end') break;
        assert.deepEqual(texts.toSorted(), [...written.get(room), 'end'].sort(), room);
        if (room === 'lobby') assert.equal(await subscriber.waitFor('end\n').then(() => subscriber.stdout), `${texts.join('\n')}\n`);
      }
    };
    return { node, workers, startWorker, underLoad, audit };
  }
});
