import assert from 'node:assert/strict';
import { before, describe, it, type TestContext } from 'node:test';
import { generatorProject, writeIn } from '../support/generator-project.ts';
import { packInto } from '../support/packed-package.ts';
import { codeBlocks, REPOSITORY, readDocument, sectionOf, tableRows } from '../unit/docs/markdown.ts';
import { shell, TOOLS } from './shell.ts';

/** A call through a pool of one worker, with generated code. */
const POOL = `
  import type { ServerOptions } from 'rpcnet';
  import { joinCluster } from 'rpcnet/cluster';
  import { GreetingClient, greetingService } from './generated/greeting/index.js';

  export async function greet(server: Pick<ServerOptions, 'transport' | 'logger'> = { transport: 'quic' }): Promise<string> {
    const gateway = await joinCluster({ server, profile: 'local' });
    const services = [greetingService({ greet: (name) => 'Hello, ' + name })];
    const worker = await joinCluster({ server, profile: 'local', seeds: [gateway.server.address!], tags: { role: 'worker' }, services });
    const answer = await gateway.client(GreetingClient).greet('Ada');
    await Promise.all([worker.close(), gateway.close()]);
    return answer;
  }`;

const home = generatorProject({});
const project = `${home}/npm`;
const run = (command: string): string => shell(command, project);
const greets = (command: string, cwd = project): void => assert.match(shell(command, cwd), /^Hello, Ada$/m);
const registry = shell('npm config get registry').trim();
const TSC_5 = `node ${TOOLS}/typescript-5/bin/tsc --strict --target es2022 --skipLibCheck src/main.ts`;

const ROWS: Readonly<Record<string, (context: TestContext) => void>> = {
  npm: () => greets('npm ci --engine-strict --ignore-scripts --no-audit && npm test && node dist/main.js'),
  'yarn 1': () => installs(`node ${TOOLS}/yarn-1/bin/yarn.js`, `--registry ${registry} --cache-folder ${home}/cache`),
  'yarn 4': () =>
    installs(
      `YARN_NPM_REGISTRY_SERVER=${registry} YARN_GLOBAL_FOLDER=${home}/berry node ${TOOLS}/@yarnpkg/cli-dist/bin/yarn.js`,
      '--no-immutable',
    ),
  pnpm: () => installs(`${TOOLS}/.bin/pnpm`, `--store-dir ${home}/store`),
  'CommonJS and TypeScript 5'() {
    greets('node commonjs/main.js');
    run('npx rpcnet-gen --input src --import-extension js');
    run(
      `cp -r src commonjs && cd commonjs && ${TSC_5} --noEmit --module node16 && ${TSC_5} --noEmit --module preserve`,
    );
  },
  'TypeScript 6 and 7'() {
    const entries = ['', '/cluster', '/http', '/models', '/admin', '/testing', '/generated'];
    writeIn(project, 'entries.ts', entries.map((entry) => `import 'rpcnet${entry}';`).join('\n'));
    // Without skipLibCheck, so that the package's own declarations are checked.
    for (const tsc of ['npx tsc', `node ${REPOSITORY}/node_modules/typescript-6/bin/tsc`])
      run(`${tsc} --ignoreConfig --noEmit --strict --module nodenext --types node entries.ts`);
  },
  Jest() {
    writeIn(
      project,
      'commonjs/pool.spec.js',
      "test('pool', async () => expect(await require('./pool.js').greet()).toBe('Hello, Ada'), 30000);",
    );
    assert.match(run(`cd commonjs && ${TOOLS}/.bin/jest pool.spec`), /1 passed/);
    assert.match(run(`cd commonjs && ${TOOLS}/.bin/jest fake-timers.spec`), /8 passed/);
  },
  Vitest() {
    writeIn(
      project,
      'vite.spec.ts',
      "import { greet } from './src/pool.js'; test('pool', async () => expect(await greet()).toBe('Hello, Ada'), 30000);",
    );
    assert.match(run(`${TOOLS}/.bin/vitest run --globals vite.spec`), /1 passed/);
    assert.match(run(`${TOOLS}/.bin/vitest run --globals fake-timers.spec`), /8 passed/);
  },
  esbuild: () =>
    bundles(
      (folder) =>
        `${REPOSITORY}/node_modules/.bin/esbuild src/main.ts --bundle --minify --platform=node --outdir=${folder}`,
    ),
  webpack: () =>
    bundles((path) => {
      const config = JSON.stringify({ mode: 'production', target: 'node', entry: './dist/main.js', output: { path } });
      return `node -e 'require("${TOOLS}/webpack")(${config}, (error, stats) => assert(!error && !stats.hasErrors(), String(error ?? stats)))'`;
    }),
  'Fastify and Hono'() {
    const printed = runSnippet(`
      import { AsyncLocalStorage } from 'node:async_hooks';
      import { once } from 'node:events';
      import { createServer } from 'node:http';
      import { defineService, RpcError, stream } from 'rpcnet';
      import { HttpGateway, oneAtATime } from 'rpcnet/http';
      const text = { '~standard': { version: 1, validate: (value) => ({ value }) } };
      const inference = defineService('Inference', { complete: { input: text, output: text }, watch: { output: stream(text) } });
      const inferenceMethods = inference.methods;
      const gateway = new HttpGateway(inference.implement({
        complete: (prompt, { user }) => user?.id ?? prompt,
        async *watch({ signal }) { yield 'open'; await once(signal, 'abort'); },
      })).routes('', inferenceMethods, { complete: true, watch: true });
      const { Hono } = tool('hono');
      const Fastify = (options) => tool('fastify')(options).addHook('onRequest', async (request) => {
        request.user = request.headers.user && { id: request.headers.user };
      });
      const { getRequestListener } = tool('@hono/node-server');
      ${snippetOf('docs/how-to/http-frameworks.md', 'Mount the HTTP gateway in a framework')}
      const pino = () => fastify.log;
      ${snippetOf('docs/how-to/logging.md', 'Use your own logger')}
      logger.warn('through pino', { field: 1 });
      await once(hono.listen(0, '127.0.0.1'), 'listening');
      const urls = ['http://127.0.0.1:' + hono.address().port, await fastify.listen({ host: '127.0.0.1', port: 0 })];
      const post = (url, value, headers) =>
        fetch(url, { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body: JSON.stringify(value) });
      const seen = [];
      for (const url of urls) for (const value of ['Ada', '"To be"']) seen.push(await (await post(url + '/complete', value)).json());
      const asUser = async (user) => (await post(urls[1] + '/my/complete', 'a', { user })).json();
      seen.push(...(await Promise.all(['ben', 'cleo'].map(asUser))), (await asUser('')).code);
      const open = await post(urls[1] + '/watch', {});
      hono.close();
      await fastify.close();
      console.log(JSON.stringify([...seen, /event: error/.test(await open.text())]));`);
    assert.match(printed, /"field":1,"msg":"through pino"/);
    const expected = ['Ada', '"To be"', 'Ada', '"To be"', 'ben', 'cleo', 'UNAUTHENTICATED', true];
    assert.ok(printed.includes(JSON.stringify(expected)), printed);
  },
  'pino and winston'() {
    const printed = runSnippet(`
      import { greet } from './dist/pool.js';
      const pino = () => tool('pino')({ level: 'debug' });
      ${snippetOf('docs/how-to/logging.md', 'Use your own logger')}
      await greet({ logger });
      const { createLogger, transports } = tool('winston');
      await greet({ logger: createLogger({ level: 'debug', transports: [new transports.Console()] }) });`);
    assert.match(printed, /"method":"GreetingService.greet".*"msg":"call served"/);
    assert.match(printed, /"message":"call served","method":"GreetingService.greet"/);
  },
  'a read-only disk, without root'(context) {
    if (process.getuid?.() !== 0) return context.skip('it takes root to mount a disk');
    const user = 'setpriv --reuid=54321 --regid=54321 --clear-groups';
    run(`cp ${process.execPath} ${home}/node && chown -R 54321 ${home}`);
    greets(
      `unshare --mount sh -c 'mount --bind -o ro ${home} ${home} && mount -o remount,bind,ro / && cd ${project} && ${user} ../node dist/main.js'`,
    );
  },
  Bun: () => greets(`${TOOLS}/.bin/bun src/auto.ts`),
  Deno: () => assert.throws(() => run(`${TOOLS}/.bin/deno run --allow-all dist/auto.js`), /Use Node\.js or Bun/),
};

describe('a project that the packed package has made does what docs/reference/compatibility.md says', () => {
  before(() => {
    packInto(home);
    shell(
      'mkdir first && cd first && npm init -y && npm install --no-audit ../rpcnet-*.tgz && npx rpcnet init ../npm',
      home,
    );
    writeIn(project, 'src/pool.ts', POOL);
    writeIn(project, 'src/main.ts', "import { greet } from './pool.js';\ngreet().then(console.log);");
    writeIn(project, 'src/auto.ts', "import { greet } from './pool.js';\ngreet({}).then(console.log);");
    writeIn(project, 'commonjs/package.json', '{}');
    writeIn(project, 'commonjs/fake-timers.spec.cjs', readDocument('test/ecosystem/fake-timers.spec.cjs'));
    run('npm run build');
    // TypeScript 5.4 cannot compile imports that end in .ts.
    run(
      `npx rpcnet-gen --input src --import-extension js && ${TSC_5} --module commonjs --outDir commonjs && cp -r certs commonjs`,
    );
  });

  const names = tableRows(sectionOf(readDocument('docs/reference/compatibility.md'), 'Tools')).map(
    ([name = '']) => name,
  );
  for (const name of names.slice(1)) it(name, ROWS[name] ?? (() => assert.fail('this row has no test')));
});

/** Another package manager installs the package, and runs its commands and the program. */
function installs(manager: string, flags: string): void {
  const scripts = { all: 'rpcnet certs && rpcnet-gen --input src && node dist/main.js' };
  const manifest = { type: 'module', scripts, dependencies: { rpcnet: 'file:./rpcnet.tgz' } };
  const folder = generatorProject({ 'package.json': JSON.stringify(manifest) });
  run(`cp -r src dist ${folder} && cp rpcnet-*.tgz ${folder}/rpcnet.tgz`);
  greets(`${manager} install ${flags} && ${manager} run all`, folder);
}

/** The bundle uses QUIC in a folder without any package. */
function bundles(commandFor: (folder: string) => string): void {
  const folder = generatorProject({});
  run(
    `${commandFor(folder)} && cp -r certs node_modules/rpcnet/native/prebuilds/${process.platform}-${process.arch}*.node ${folder}`,
  );
  run('mv node_modules away');
  try {
    greets('node main.js', folder);
  } finally {
    run('mv away node_modules');
  }
}

/** The code of a section without its imports: the project has no such packages. */
function snippetOf(page: string, heading: string): string {
  return codeBlocks(sectionOf(readDocument(page), heading), 'ts')
    .join('\n')
    .replace(/^import .*\n/gm, '');
}

function runSnippet(code: string): string {
  writeIn(
    project,
    'snippet.ts',
    `import { createRequire } from 'node:module';\nconst tool = createRequire('${TOOLS}');\n${code}`,
  );
  return run(`${REPOSITORY}/node_modules/.bin/tsx snippet.ts`);
}
