// Runs the programs of docs/how-to/applications.md, batch-script.md and monorepo.md with the packed package and the real frameworks.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { request } from 'node:http';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { after, before, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { chromium } from 'playwright-core';
import { ReadmeProject, type RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';
import { generatorProject, writeIn } from '../support/generator-project.ts';
import { filesOf } from '../support/manual-files.ts';
import { packInto } from '../support/packed-package.ts';
import { codeBlocks, printedCommands, REPOSITORY, readDocument, sectionOf } from '../unit/docs/markdown.ts';
import { needs, shell, TOOLS } from './shell.ts';

const PAGE = 'docs/how-to/applications.md';
const BATCH_PAGE = 'docs/how-to/batch-script.md';
const PATIENCE_MS = 120_000;
/** Its answer takes six seconds. */
const PROMPT = 'Why is the sky blue?';

const { exports } = JSON.parse(readDocument('package.json')) as { exports: object };
const ENTRIES = Object.keys(exports).flatMap((path) => (/codegen|json/.test(path) ? [] : `rpcnet${path.slice(1)}`));

/** What a new project of Next.js has, and a page, an action and a route that use every entry point. */
const NEXT_FILES = {
  'package.json': '{}',
  'next.config.mjs': "export default { output: 'standalone' };",
  'tsconfig.json': JSON.stringify({
    compilerOptions: {
      strict: true,
      target: 'es2017',
      module: 'esnext',
      moduleResolution: 'bundler',
      paths: { '@/*': ['./*'] },
    },
  }),
  'app/layout.js': 'export default ({ children }) => <html><body>{children}</body></html>;',
  'app/all/entries.js': `${ENTRIES.map((name, index) => `import * as entry${index} from '${name}';`).join('\n')}
    export const count = () => [${ENTRIES.map((_, index) => `entry${index}`)}].filter((entry) => Object.values(entry).length > 0).length;`,
  'app/all/action.js':
    "'use server'; import { count } from './entries'; export async function act() { return count(); }",
  'app/all/page.js': `import { act } from './action'; import { count } from './entries';
    export const dynamic = 'force-dynamic';
    export default () => <form action={act}>{count() + ' entries'}</form>;`,
  'app/typed/page.tsx': `'use client';
    import { useEffect, useState } from 'react';
    import { httpClient } from 'rpcnet/browser';
    import type { greetingMethods } from '@/generated/greeting/index';
    export default function Page() {
      const [text, setText] = useState('');
      useEffect(() => void httpClient<typeof greetingMethods>('/typed').call('greet', { name: 'Ben' }).then(setText), []);
      return <p>{text}</p>;
    }`,
  'app/typed/greet/route.js': `import { HttpGateway } from 'rpcnet/http';
    import { greetingMethods, greetingService } from '@/generated/greeting/index';
    const gateway = new HttpGateway(greetingService({ greet: (name) => 'Hi, ' + name }));
    export const POST = gateway.routes('/typed', greetingMethods, { greet: true }).fetch;`,
  'app/member/route.js': `import { joinCluster } from 'rpcnet/cluster'; import { count } from '../all/entries';
    export async function POST(request) {
      await (await joinCluster({ listen: '127.0.0.1:0', identity: await request.text(), closeOnSignal: false })).close();
      return Response.json(count());
    }`,
};

const section = (heading: string): string => sectionOf(readDocument(PAGE), heading);
const [seedPort, greeterPort, ...ports] = await freePorts(9);
/** Outside the project, so that the output cannot find its packages. */
const deployed = generatorProject({});
const workers: RunningProgram[] = [];
let project: ReadmeProject;
let buildLog: string;
let exportSecrets: string;

describe('the applications of the manual', () => {
  before(async () => {
    project = await ReadmeProject.create();
    await writeProject();
    buildLog = await buildNext();
    const seed = project.start('exec node --import tsx seed.ts');
    project.start(`exec node --import tsx worker.ts ${greeterPort}`);
    workers.push(...[1, 2].map(() => project.start('exec node --import tsx model.ts')));
    await seed.waitFor('4 nodes', 0, PATIENCE_MS);
  });
  after(() => project.close());

  it('a script prints its answer and ends', async () => {
    const [hello] = printedCommands(section('Create the pool'));
    assert.equal(await project.run(String(hello?.command)), hello?.output);
  });

  it('a batch answers in order, and reports progress and bad inputs', async () => {
    const [batch] = printedCommands(readDocument(BATCH_PAGE));
    const names = Array.from({ length: 2_498 }, (_, index) => String(index));
    await project.write(
      'names.jsonl',
      ['{', '{"name":7}', ...names.map((name) => JSON.stringify({ name }))].join('\n'),
    );
    // npx of npm 12 prints notices of its own.
    assert.deepEqual(await project.try(`npm_config_loglevel=error ${batch?.command}`), {
      status: 2,
      printed: batch?.output,
    });
    const lines = readFileSync(`${project.folder}/answers.jsonl`, 'utf8').trim().split('\n');
    assert.deepEqual(
      lines.map((line) => JSON.parse(line).answer),
      [undefined, undefined, ...names.map((name) => `Hello, ${name}!`)],
    );
  });

  it('a package of a pnpm workspace exports the client, and uses the RpcNet of the root', async () => {
    const [manifest = '', tsconfig = ''] = codeBlocks(readDocument('docs/how-to/monorepo.md'), 'json');
    const fromProject = (name: string): string => readFileSync(`${project.folder}/${name}`, 'utf8');
    const root = generatorProject({
      'package.json': '{ "private": true }',
      'pnpm-workspace.yaml': 'packages:\n  - packages/*\n',
      'packages/contract/package.json': manifest,
      'packages/contract/tsconfig.json': tsconfig,
      'packages/contract/src/greeting.rpc.ts': fromProject('greeting.rpc.ts'),
      'packages/app/package.json': '{ "type": "module", "dependencies": { "@acme/contract": "workspace:*" } }',
      'packages/app/pool.ts': fromProject('pool.ts').replace("'certs'", "'../../certs'"),
      'packages/app/hello.ts': fromProject('hello.ts').replace(
        './generated/greeting/index.js',
        '@acme/contract/greeting',
      ),
    });
    const pnpm = `${TOOLS}/.bin/pnpm --config.store-dir=${root}/store`;
    shell(`${pnpm} add -w ${packInto(root)} typescript@6 @types/node@20 && ${pnpm} install && ${pnpm} -r build`, root);
    shell(`cp -r ${project.folder}/certs .`, root);
    const hello = `cd ${root}/packages/app && node --import ${import.meta.resolve('tsx')} hello.ts`;
    assert.equal(await project.run(hello), 'Hello, Ada!\n');
    assert.deepEqual(readdirSync(`${root}/node_modules/.pnpm`).filter((name) => name.startsWith('rpcnet@')).length, 1);
  });

  for (const file of ['express.ts', 'nest.ts']) {
    it(`${file} calls the pool for a request that is running at SIGTERM, and ends`, async () => {
      const { program, port, url } = await serve(`node --import tsx ${file}`);
      const headers = { 'content-type': 'application/json', expect: '100-continue' };
      const running = request(`${url}/greet`, { method: 'POST', headers, agent: false });
      await once(running, 'continue');
      program.terminate();
      await until(async () => !(await isListening(port)), program);
      const [response] = await once(running.end('{"name":"Ada"}'), 'response');
      assert.equal(await text(response), 'Hello, Ada!');
      assert.ok([0, 'SIGTERM'].includes(await program.ended), program.printed);
    });
  }

  it('Next.js builds without a cluster or a warning, and its output has no keys or sources', () => {
    assert.doesNotMatch(buildLog.replace(/.*No build cache found.*/, ''), /warning|⚠/i);
    const files = readdirSync(deployed, { recursive: true, encoding: 'utf8' });
    assert.deepEqual(
      files.filter((path) => /\.pem$|\.rpc\.ts$/.test(path)),
      [],
    );
  });

  it('Next.js runs every entry point, and a member falls back to TLS', async () => {
    const { program, url } = await serve(`node ${deployed}/server.js`);
    assert.match(await (await fetch(`${url}/all`)).text(), new RegExp(`>${ENTRIES.length} entries<`), program.printed);
    const response = await fetch(`${url}/member`, { method: 'POST', body: `${project.folder}/certs` });
    assert.equal(await response.text(), String(ENTRIES.length), program.printed);
    await until(async () => /calls use TLS here.*RPCNET_QUIC_ENGINE/.test(program.printed), program);
  });

  it('Next.js finishes a request that is running at SIGTERM, and ends', async () => {
    const { program, url } = await serve(`node ${deployed}/server.js`);
    const response = await fetch(`${url}/answer`, { method: 'POST', body: PROMPT });
    program.terminate();
    assert.equal(await response.text(), `You asked: ${PROMPT}`);
    await program.ended;
  });

  it(
    'Next.js shows the answer of an action, and a whole stream although its worker is killed',
    needs('chromium'),
    async (context) => {
      const { program, url } = await serve(`node ${deployed}/server.js`);
      const browser = await chromium.launch({ executablePath: shell('command -v chromium').trim() });
      context.after(() => browser.close());
      const page = await browser.newPage();
      page.setDefaultTimeout(PATIENCE_MS);
      await page.goto(url);
      const output = page.locator('output');
      // A click does nothing before the page is hydrated.
      await page.waitForFunction(
        "Object.keys(document.querySelector('output')).some((key) => key.startsWith('__react'))",
      );
      await page.getByText('Greet').click();
      await output.getByText('Hello, Ada!').waitFor();

      const seen = workers.map(({ printed }) => printed.length);
      const generating = (): RunningProgram[] =>
        workers.filter(({ printed }, index) => printed.includes(' answers]', seen[index]));
      await page.locator('input').fill(`${PROMPT} ${PROMPT} end`);
      await page.getByText('Stream').click();
      await output.getByText('You asked').waitFor();
      await until(async () => generating().length > 0, program);
      generating()[0]?.kill();
      await output.getByText(/end|failed/).waitFor();
      assert.equal(await output.textContent(), `You asked: ${PROMPT} ${PROMPT} end`);
      assert.equal(generating().length, 2);

      // A client component with rpcnet/browser.
      await page.goto(`${url}/typed`);
      await page.getByText('Hi, Ben').waitFor();
    },
  );
});

async function writeProject(): Promise<void> {
  const files = {
    ...Object.fromEntries([PAGE, BATCH_PAGE].flatMap((page) => [...filesOf(page, { hasContinuations: false })])),
    'package.json': '{ "type": "module" }',
    'tsconfig.json': '{ "compilerOptions": { "module": "nodenext", "experimentalDecorators": true } }',
    // Tells the test when the workers have joined.
    'seed.ts': `import { joinCluster } from 'rpcnet/cluster';
      const { cluster } = await joinCluster({ listen: '127.0.0.1:4001' });
      setInterval(() => console.log(cluster.nodes().length + ' nodes'), 200);`,
  };
  for (const [path, code] of Object.entries(files))
    writeIn(project.folder, path, code.replaceAll(':4001', `:${seedPort}`));
  const secrets = sectionOf(readDocument('docs/how-to/certificates.md'), 'Certificates from the environment');
  const [certify, ...variables] = String(codeBlocks(secrets, 'sh')[0]).trim().split('\n');
  exportSecrets = variables.join(' && ');
  await project.run(`ln -s ${TOOLS}/express ${TOOLS}/@nestjs ${TOOLS}/p-map node_modules`);
  await project.run(`npx rpcnet certs && ${certify} && npx rpcnet-gen --input . --output generated`);
}

/** Builds the application with private keys in its folder, moves the output to `deployed`, and returns the log. */
async function buildNext(): Promise<string> {
  const web = generatorProject(NEXT_FILES);
  // Turbopack follows no symbolic link out of the project. Hard links are quick, but need the same disk.
  const copy = (from: string, to: string): Promise<string> =>
    project.run(`cp -al ${from} ${to} || cp -a ${from} ${to}`);
  await copy(TOOLS, web);
  await copy('node_modules/rpcnet', `${web}/node_modules`);
  await copy(`${REPOSITORY}/node_modules`, `${web}/node_modules/rpcnet`);
  await project.run(
    `cp -r app pool.ts *.rpc.* certs ${web} && cp -P node_modules/.bin/rpcnet-gen ${web}/node_modules/.bin`,
  );
  const { status, printed } = await project.try(
    `set -e; cd ${web}; export NEXT_TELEMETRY_DISABLED=1; ${codeBlocks(section('Next.js'), 'sh')[0]}`,
  );
  assert.equal(status, 0, printed);
  await project.run(
    `cp -a ${web}/.next/standalone/. ${deployed} && cp -r ${web}/.next/static ${deployed}/.next && rm -r ${web}`,
  );
  return printed;
}

/** Starts a web server with its certificate in the environment, and waits until it listens. */
async function serve(command: string): Promise<{ program: RunningProgram; port: number; url: string }> {
  const port = ports.pop() ?? assert.fail('no port is left');
  const program = project.start(`${exportSecrets} && HOSTNAME=127.0.0.1 PORT=${port} exec ${command}`);
  await until(() => isListening(port), program);
  return { program, port, url: `http://127.0.0.1:${port}` };
}

function isListening(port: number): Promise<boolean> {
  const socket = connect(port, '127.0.0.1');
  return once(socket, 'connect')
    .then(
      () => true,
      () => false,
    )
    .finally(() => socket.destroy());
}

async function until(holds: () => Promise<boolean>, program: RunningProgram): Promise<void> {
  const signal = AbortSignal.timeout(PATIENCE_MS);
  for (; !(await holds()); await sleep(50))
    assert.ok(!signal.aborted, `${holds} never held; the program printed:\n${program.printed}`);
}
