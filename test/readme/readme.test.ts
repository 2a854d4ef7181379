import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { after, before, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ReadmeProject, type RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { codeBlocks, printedCommands, printedFiles, readDocument, sectionOf } from '../unit/docs/markdown.ts';

const readme = readDocument('README.md');
const { version } = JSON.parse(readDocument('package.json')) as { version: string };

/** A user's projects, in one folder with the installed package. */
let project: ReadmeProject;

before(async () => {
  project = await ReadmeProject.create();
});

after(() => project.close());

describe('a project made by rpcnet init', () => {
  test('is what the README begins with', () => {
    assert.deepEqual(
      printedCommands(sectionOf(readme, 'Start')).map(({ command }) => command),
      [
        'git clone URL rpcnet && cd rpcnet',
        'npm ci && npm run demo',
        'npx rpcnet init ../hello',
        'cd ../hello && npm run dev',
        'npm test',
      ],
    );
  });

  test('answers from the other worker when one is killed, and passes its own test', async () => {
    await project.write(
      'node_modules/.package-lock.json',
      JSON.stringify(lockOf(`https://registry.npmjs.org/rpcnet/-/rpcnet-${version}.tgz`)),
    );
    assert.match(
      await project.run('npx rpcnet init hello --no-install'),
      /Next:\n {2}cd hello\n {2}npm install\n {2}npm run dev\n$/,
    );
    assert.equal(await dependencyOf('hello'), `^${version}`);
    const { program, url } = await start('hello', 'npm start');
    const greet = async (): Promise<string> => (await fetch(`${url}/greet?name=Ada`)).json() as Promise<string>;
    assert.match(await greet(), /^Hello, Ada! This is worker-[12]\.$/);
    process.kill(workerIn(program, 'worker-1'), 'SIGKILL');
    for (let i = 0; i < 3; i++) assert.equal(await greet(), 'Hello, Ada! This is worker-2.');
    program.interrupt();
    await program.ended;
    await project.run('cd hello && npm test');
  });

  test("has the types and the lib of its Dockerfile's Node.js", async () => {
    const { devDependencies } = JSON.parse(await project.run('cat hello/package.json'));
    const images = (await project.run('cat hello/Dockerfile')).match(/(?<=^FROM node:)\d+/gm);
    assert.deepEqual(new Set(images?.map((major) => `^${major}.0.0`)), new Set([devDependencies['@types/node']]));
    const code =
      'Promise.withResolvers(); Array.fromAsync([]); Error.isError(1); Object.groupBy([], String); new Set().union(new Set());';
    await project.write('hello/src/modern.ts', code);
    await project.run('cd hello && npx tsc --noEmit && rm src/modern.ts');
  });

  test('loses no request while all its processes are replaced, as Kubernetes does it', async (t) => {
    const [deadSeed, seed, ...ports] = await freePorts(14);
    const launch = (program: string, listen = 0): Pod => {
      const [admin, http] = [ports.pop(), ports.pop()];
      const settings = `SEED=127.0.0.1:${deadSeed},127.0.0.1:${seed} LISTEN=127.0.0.1:${listen} RPCNET_ADMIN=127.0.0.1:${admin} PORT=${http}`;
      const running = project.start(`cd hello && ${settings} exec node dist/${program}.js ${program}-${admin}`);
      return { running, probe: `http://127.0.0.1:${admin}`, url: `http://127.0.0.1:${http}/greet?name=Ada` };
    };

    const workers = [launch('worker'), launch('worker')];
    for (const worker of workers) {
      await passes(worker, 'livez');
      assert.match(await (await fetch(`${worker.probe}/readyz`)).text(), /^not (listening|joined: )/);
    }
    let gateway = launch('gateway', seed);
    for (const pod of [...workers, gateway]) await passes(pod, 'readyz');

    const failures: string[] = [];
    let requests = 0;
    let isOver = false;
    const latest: Promise<string>[] = [];
    const callers = Array.from({ length: 8 }, async (_, index) => {
      for (; !isOver && !t.signal.aborted; requests++) {
        latest[index] = fetch(gateway.url).then(
          async (response) => (response.ok ? 'ok' : response.text()),
          (error: Error) => String(error.cause),
        );
        const answer = await latest[index];
        if (answer !== 'ok') failures.push(answer);
      }
    });
    /** First the new one is ready, then the old one gets SIGTERM. */
    const replace = async (old: Pod, program: string): Promise<void> => {
      const next = launch(program);
      await passes(next, 'readyz');
      if (old === gateway) {
        gateway = next;
        // The pause of `preStop`: a closing HTTP server resets a kept connection whose request it has not read yet.
        await Promise.all(latest);
        assert.match(await askWhileClosing(old), /^HTTP\/1.1 200 .*Hello, Ada/s);
      } else old.running.terminate();
      assert.equal(await old.running.ended, 0, old.running.printed);
    };
    for (const worker of workers) await replace(worker, 'worker');
    await replace(gateway, 'gateway');
    isOver = true;
    await Promise.all(callers);
    assert.deepEqual(failures, []);
    assert.ok(requests > 100, `${requests}`);
  });

  test('streams on from the other worker when one is killed, and ends with 0 at Ctrl+C', async () => {
    await project.write('node_modules/.package-lock.json', JSON.stringify(lockOf('file:somewhere.tgz')));
    await project.run('npx rpcnet init streams --template stream --no-install');
    assert.equal(await dependencyOf('streams'), `file:rpcnet-${version}.tgz`);
    await project.run('cd streams && npm test');
    const { program, url } = await start('streams', 'exec node dist/start.js');
    const { body } = await fetch(`${url}/complete?prompt=hello`);
    assert.ok(body);
    const workers: string[] = [];
    let text = '';
    for await (const bytes of body) {
      for (const [, json = ''] of Buffer.from(bytes)
        .toString()
        .matchAll(/^data: (.+)$/gm)) {
        const token = JSON.parse(json) as { readonly text: string; readonly worker: string };
        text += token.text;
        if (workers.push(token.worker) === 2) process.kill(workerIn(program, token.worker), 'SIGKILL');
      }
      if (workers.length >= 4) break;
    }
    assert.match(text, /^You said: hello\. A( |$)/);
    assert.notEqual(workers[3], workers[0]);
    const port = Number(new URL(url).port);
    await assert.rejects(once(connect(port, '::1'), 'connect'), 'the gateway listens on 127.0.0.1 only');
    // As a browser keeps one.
    const spare = connect(port, '127.0.0.1').on('error', () => undefined);
    await once(spare, 'connect');
    await (await fetch(`${url}/nothing`)).text();
    program.interrupt();
    assert.equal(await program.ended, 0);
    spare.destroy();
  });

  test('the project has a README that names only files and scripts that exist', async () => {
    for (const folder of ['hello', 'streams']) {
      const text = await project.run(`cat ${folder}/README.md`);
      const firstCells = (heading: string): string[] =>
        (sectionOf(text, heading).match(/^\| `[^|]+/gm) ?? []).flatMap((cell) => cell.match(/(?<= `)[^`]+/g) ?? []);
      const { scripts } = JSON.parse(await project.run(`cat ${folder}/package.json`)) as { scripts: object };
      const names = firstCells('Commands').map((command) => command.replace(/^npm (run )?/, ''));
      assert.deepEqual(
        names.filter((name) => !(name in scripts)),
        ['install'],
      );
      const files = firstCells('Files');
      await project.run(`cd ${folder} && ls -d ${files.join(' ')}`);
      for (const source of (await project.run(`cd ${folder} && ls src/*.ts`)).trim().split('\n'))
        assert.ok(files.includes(source), `The README of ${folder} does not list ${source}.`);
    }
  });

  test('init fills a folder that has a README, and leaves that file as it is', async () => {
    await project.run('mkdir documented && echo mine > documented/README.md');
    await project.run('npx rpcnet init documented --no-install && ls documented/package.json');
    assert.equal(await project.run('cat documented/README.md'), 'mine\n');
  });

  test('overwrites nothing', async () => {
    const { status, printed } = await project.try('npx rpcnet init hello --no-install');
    assert.equal(status, 2);
    assert.match(printed, /error: .*hello\/package\.json.* exist; choose an empty folder/);
  });
});

describe('the pool of the README', () => {
  let ports: readonly number[];
  const withPorts = (text: string) => text.replace(/400([12])/g, (_, number) => String(ports[number - 1]));

  before(async () => {
    ports = await freePorts(2);
    await project.run(`mkdir pool && echo '{ "type": "module" }' > pool/package.json && ln -s ../node_modules pool`);
  });

  /** Saves the files of a section and runs its commands, except for the last one, which it returns as `caller`. */
  async function paste(text: string): Promise<{ readonly workers: RunningProgram[]; readonly caller: string }> {
    const section = withPorts(text);
    for (const [path, code] of Object.entries(printedFiles(section))) await project.write(`pool/${path}`, code);
    const lines = String(codeBlocks(section, 'sh')[0]).trim().split('\n');
    const starts = String(lines.pop())
      .split(' & ')
      .map((command) => `cd pool && ${command}`);
    await project.run(['cd pool', ...lines].join(' && '));
    return { workers: starts.slice(0, -1).map((command) => project.start(command)), caller: String(starts.at(-1)) };
  }

  /** On a busy machine, workers may take longer to start than a call waits for them. */
  async function twoWorkersOf(service: string): Promise<void> {
    const signal = AbortSignal.timeout(60_000);
    while (true) {
      const { printed } = await project.try(`cd pool && npx rpcnet cluster nodes 127.0.0.1:${ports[0]}`);
      if (printed.toLowerCase().split(service).length > 2) return;
      assert.ok(!signal.aborted, printed);
    }
  }

  test('answers a plain call as pasted', async () => {
    const { caller } = await paste(sectionOf(readme, 'A pool of workers'));
    await twoWorkersOf('greeting');
    assert.equal(await project.run(caller), 'Hello, Ada!\n');
  });

  test('streams as pasted, and another worker finishes the answer when the first is killed', async () => {
    const { workers, caller } = await paste(readDocument('docs/how-to/resuming.md'));
    await twoWorkersOf('completion');
    const calling = project.start(caller);
    await calling.waitFor('You asked');
    (workers.find(({ printed }) => printed.includes(' answers]')) ?? assert.fail('no worker answers')).kill();
    assert.equal(await calling.ended, 0, calling.printed);
    assert.equal(calling.stdout, 'You asked: Why is the sky blue?\n');
    for (const { printed } of workers) assert.match(printed, / answers\]/);
  });
});

/** A process that is probed as in Kubernetes. */
interface Pod {
  readonly running: RunningProgram;
  readonly probe: string;
  readonly url: string;
}

/** Waits for a probe to pass, for at most 30 s. */
async function passes({ probe, running }: Pod, name: 'livez' | 'readyz'): Promise<void> {
  const signal = AbortSignal.timeout(30_000);
  for (; !signal.aborted; await sleep(50)) {
    const response = await fetch(`${probe}/${name}`, { signal }).catch(() => undefined);
    if (response?.ok) return;
  }
  assert.fail(`${running.command} did not pass /${name}; it printed:\n${running.printed}`);
}

/** What npm notes about where it got the package from. */
function lockOf(resolved: string): unknown {
  return { packages: { 'node_modules/rpcnet': { resolved } } };
}

async function dependencyOf(folder: string): Promise<string | undefined> {
  const manifest = JSON.parse(await project.run(`cat ${folder}/package.json`)) as {
    readonly dependencies: Record<string, string>;
  };
  return manifest.dependencies.rpcnet;
}

/** Starts the gateway and workers of a project on free ports, and waits until they are ready. */
async function start(
  folder: string,
  command: string,
): Promise<{ readonly program: RunningProgram; readonly url: string }> {
  const [gateway, http] = await freePorts(2);
  const program = project.start(`cd ${folder} && export SEED=127.0.0.1:${gateway} PORT=${http} && ${command}`);
  for (const text of [
    'The gateway is ready',
    'nodeJoined worker-1',
    'nodeJoined worker-2',
    'worker-1 is ready',
    'worker-2 is ready',
  ])
    await program.waitFor(text);
  return { program, url: `http://127.0.0.1:${http}` };
}

/** The process of a worker, as it prints it. */
function workerIn({ stdout }: RunningProgram, name: string): number {
  const [, pid] = new RegExp(`^${name} is ready.*kill -9 (\\d+)$`, 'm').exec(stdout) ?? [];
  assert.ok(pid, `${name} printed no process id`);
  return Number(pid);
}

describe('what reads the README', () => {
  const text = 'Write `a.ts`:\n\n```ts\nconst a = 1;\n```\n\n```console\n$ one\n$ two\nout\nput\n```\n';

  test('finds files by the name before the block', () => {
    assert.deepEqual(printedFiles(text), { 'a.ts': 'const a = 1;\n' });
  });

  test('finds commands with their output', () => {
    assert.deepEqual(printedCommands(text), [
      { command: 'one', output: '' },
      { command: 'two', output: 'out\nput\n' },
    ]);
  });
});

/** Begins a request, sends SIGTERM to the gateway, and completes the request when its port has closed. Returns the response. */
async function askWhileClosing({ running, url }: Pod): Promise<string> {
  const { port, pathname, search } = new URL(url);
  const socket = connect(Number(port), '127.0.0.1');
  await once(socket, 'connect');
  socket.write(`GET ${pathname}${search} HTTP/1.1\r\nhost: localhost\r\n`);
  const isServing = (): Promise<boolean> =>
    fetch(url)
      .then((response) => response.text())
      .then(Boolean, () => false);
  // By the end of a later request, the gateway has read that much.
  assert.ok(await isServing());
  running.terminate();
  while (await isServing());
  socket.write('\r\n');
  return (await socket.toArray()).join('');
}
