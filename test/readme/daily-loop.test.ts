import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:net';
import { after, before, describe, it } from 'node:test';
import { ReadmeProject } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';

let project: ReadmeProject;

before(async () => {
  project = await ReadmeProject.create();
  const installed = { resolved: 'https://registry.npmjs.org/rpcnet/-/rpcnet-1.0.0.tgz' };
  await project.write(
    'node_modules/.package-lock.json',
    JSON.stringify({ packages: { 'node_modules/rpcnet': installed } }),
  );
});

after(() => project.close());

/** Creates a project, and returns a function that replaces a text in one of its files. */
async function init(folder, template = 'unary') {
  await project.run(`npx rpcnet init ${folder} --template ${template} --no-install`);
  return async (file, before, after) => {
    const text = await readFile(`${project.folder}/${folder}/${file}`, 'utf8');
    assert.ok(text.includes(before), `${file} lacks ${before}`);
    await project.write(`${folder}/${file}`, text.replaceAll(before, after));
  };
}

/** Starts an npm script. `started` waits for the next start of the cluster, and returns the id of worker-1's process. */
async function start(folder, script, settings = '') {
  const [seed, http] = await freePorts(2);
  const program = project.start(
    `cd ${folder} && SEED=127.0.0.1:${seed} PORT=${http} ${settings} exec npm run ${script}`,
  );
  let seen = 0;
  async function started() {
    const from = seen;
    for (const text of ['The gateway is ready', 'worker-1 is ready', 'worker-2 is ready'])
      seen = Math.max(seen, await program.waitFor(text, from, 60_000));
    return Number(/worker-1 is ready.*kill -9 (\d+)/.exec(program.stdout.slice(from))[1]);
  }
  const prints = async (text) => (seen = await program.waitFor(text, seen, 60_000));
  const get = (path) => fetch(`http://127.0.0.1:${http}${path}`);
  return { program, started, prints, get, greet: async (name = 'Ada') => (await get(`/greet?name=${name}`)).text() };
}

async function assertNothingLeftAfterCtrlC(program) {
  program.interrupt();
  await program.ended;
  const processes = (await project.run('ps -A -o pgid= -o stat= -o args=')).split('\n');
  assert.deepEqual(
    processes.filter((line) => new RegExp(`^ *${program.pid} +[^Z ]`).test(line)),
    [],
  );
}

describe('npm run dev in a new project', () => {
  it('follows edits of a handler and a definition, recovers from errors, and leaves no process', async (t) => {
    const edit = await init('edits');
    const occupant = createServer().listen(0, '127.0.0.1');
    t.after(() => occupant.close());
    await once(occupant, 'listening');
    const { program, started, prints, greet } = await start(
      'edits',
      'dev',
      `RPCNET_ADMIN=127.0.0.1:${occupant.address().port}`,
    );
    await started();
    assert.match(await greet(), /^"Hello, Ada!/);
    const dashboard = /The dashboard is at (\S+)/.exec(program.stdout)[1];

    await edit('src/greeter.ts', 'Hello, ', 'Hi, ');
    await started();
    assert.match(await greet(), /^"Hi, Ada!/);
    assert.match(await (await fetch(dashboard)).text(), /<title>/);

    await edit('src/greeting.rpc.ts', 'name: string', 'name: symbol');
    await prints('The build failed, so the previous version keeps running');
    assert.match(program.printed, /greeting\.rpc\.ts:\d+.*symbol/s);
    assert.match(await greet(), /^"Hi, Ada!/);
    await edit('src/greeting.rpc.ts', '100 */\n  greet(name: symbol', '3 */\n  greet(name: string');
    await started();
    assert.match(await greet('Grace'), /INVALID_ARGUMENT/);

    await edit('src/worker.ts', 'const services', 'process.exit(1);\nconst services');
    await prints('The cluster has stopped');
    await edit('src/worker.ts', 'process.exit(1);\n', '');
    process.kill(await started(), 'SIGKILL');
    for (let count = 0; count < 3; count++) assert.equal(await greet(), '"Hi, Ada! This is worker-2."');
    await assertNothingLeftAfterCtrlC(program);
  });

  it('restarts although a handler is in an endless loop', async () => {
    const edit = await init('stuck', 'stream');
    const loop = "if (prompt === 'loop') for (process.stdout.write('looping'); ; );";
    await edit('src/model.ts', '// A real model gets', `${loop} // A real model gets`);
    const { program, started, prints, get } = await start('stuck', 'dev', 'RPCNET_ADMIN=127.0.0.1:0');
    await started();
    get('/complete?prompt=loop').catch(() => {});
    await prints('looping');
    await project.run('ln -s missing stuck/src/broken-link');
    await edit('src/model.ts', 'You said', 'Heard');
    await started();
    const { value } = await (await get('/complete?prompt=hello')).body.getReader().read();
    assert.match(Buffer.from(value).toString(), /Heard/);
    await assertNothingLeftAfterCtrlC(program);
  });
});

describe('a new project', () => {
  it('opens the dashboard with RPCNET_ADMIN, and logs stack traces that name the source', async () => {
    const edit = await init('admin');
    await edit('src/greeter.ts', '(name) =>', '(name) => JSON.parse(name) +');
    const [admin] = await freePorts(1);
    const { program, started, greet } = await start('admin', 'start', `RPCNET_ADMIN=127.0.0.1:${admin}`);
    await started();
    assert.equal((await fetch(`http://127.0.0.1:${admin}/`)).status, 200);
    await greet();
    await assertNothingLeftAfterCtrlC(program);
    assert.match(program.printed, /SyntaxError.*src\/greeter\.ts:\d+/);
  });

  it('runs only the tests that exist, also with incremental builds', async () => {
    const edit = await init('renamed');
    await edit('tsconfig.json', '"strict"', '"incremental": true, "strict"');
    await project.run('cd renamed && npm run build && mv src/greeting.test.ts src/failover.test.ts');
    await project.write('renamed/dist/model.bin', 'put here by hand');
    assert.match(await project.run('cd renamed && npm test'), /tests 1\n/);
    await project.run('ls renamed/dist/model.bin renamed/dist/start.js');
  });

  it('says that a worker is ready only when its thread has loaded', async (t) => {
    const edit = await init('threads');
    await project.write(
      'threads/src/model.ts',
      `import { setTimeout } from 'node:timers/promises';
      import { greetingService } from './generated/greeting/index.ts';
      export default () => setTimeout(1_000, greetingService({ greet: (name) => name }));`,
    );
    await edit(
      'src/worker.ts',
      'greetingService(greeter(nodeId))',
      "threaded(greetingService, new URL('./model.js', import.meta.url))",
    );
    await edit('src/worker.ts', "import { greeter } from './greeter.ts'", "import { threaded } from 'rpcnet'");
    await project.run('cd threads && npm run build');
    const [seed, admin] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    const env = { ...process.env, SEED: seed, LISTEN: seed, RPCNET_ADMIN: admin };
    const worker = fork('dist/worker.js', { cwd: `${project.folder}/threads`, env, execArgv: [], silent: true });
    t.after(() => worker.kill('SIGKILL'));
    await once(worker, 'message');
    assert.equal((await fetch(`http://${admin}/readyz`)).status, 200);
  });
});
