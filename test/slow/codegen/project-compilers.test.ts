import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { generate, watchDefinitions } from '../../../src/codegen.ts';
import { writeIn } from '../../support/generator-project.ts';
import { modelProject } from '../../support/model-project.ts';

const MAPPED = "export type A = { [K in 'a']: string };";
const SPREAD = 'const make = () => ({ id: 1, ...stamps });\nexport type A = ReturnType<typeof make>;';

const withCompiler = (version, code = '') =>
  modelProject({
    packages: { typescript: undefined },
    files: version && {
      'node_modules/typescript/package.json': JSON.stringify({ version }),
      'node_modules/typescript/index.js': code,
    },
  });

describe("the project's TypeScript", () => {
  for (const version of [undefined, '4.9.5', '7.0.2'])
    it(`must be installed anew if its version is ${version}`, async () => {
      const [{ message, hint }] = (await generate(withCompiler(version).write(MAPPED))).diagnostics;
      assert.match(message, new RegExp(version ?? 'has no TypeScript', 'u'));
      assert.match(hint, /npm install -D typescript@latest/u);
    });

  it('is loaded only for a computed type, and its exception is a diagnostic', async () => {
    const project = withCompiler('6.0.0', 'globalThis.wasLoaded = true; throw new RangeError("out of stack");');
    assert.deepEqual(
      await project.problems("type B = { a: string; b: ReturnType<() => 1> }; export type A = Pick<B, 'a'>;"),
      [],
    );
    assert.equal(globalThis.wasLoaded, undefined);
    assert.match((await project.problems(MAPPED))[0], /error: .*TypeScript failed: out of stack$/u);
  });

  it('reads each definition with its own tsconfig.json', async () => {
    const part = (name, type) => ({
      [`${name}/tsconfig.json`]:
        '{ "compilerOptions": { "module": "preserve", "lib": ["es2022"], "paths": { "@model": ["./model.ts"] } } }',
      [`${name}/model.ts`]: `export declare function load(): ${type};`,
      [`${name}/s.rpc.ts`]: `import type { Service } from 'rpcnet'; import type { load } from '@model';
        export interface ${name}Service extends Service { get(): Promise<ReturnType<typeof load>> }`,
    });
    const { cwd, read } = modelProject({ files: { ...part('One', 'bigint'), ...part('Two', 'boolean') } });
    assert.deepEqual((await generate({ cwd, input: ['One', 'Two'] })).diagnostics, []);
    assert.match(read('One/s.rpc.lock.json'), /"bigint"/u);
    assert.match(read('Two/s.rpc.lock.json'), /"boolean"/u);
  });

  it('must not have given up on a value that refers to itself', async () => {
    const project = modelProject({
      packages: { typescript: 'node_modules/typescript-6' },
      compilerOptions: { strict: false },
    });
    const [problem] = await project.problems(`declare function table<T>(columns: () => T): { row: T };
      const users = table(() => ({ id: 1, parent: users.row.id })); export type A = typeof users.row;`);
    assert.match(problem, /model\.ts:2: error: .*'users' implicitly has type 'any'/u);
  });

  it('needs all of tsconfig.json', async () => {
    const [problem] = await modelProject({ files: { 'tsconfig.json': '{ "extends": "./gone.json" }' } }).problems(
      MAPPED,
    );
    assert.match(problem, /cannot read the project's tsconfig\.json: .*gone\.json/u);
  });

  it('reads the files of a revision that has no lock file', async () => {
    const project = modelProject({ files: { 'src/old.ts': 'export const stamps = { at: 1 };' } });
    project.write(`import { stamps } from './old.js';\n${SPREAD}`);
    for (const args of [
      'init',
      'add src',
      '-c user.name=a -c user.email=a@example.org -c commit.gpgsign=false commit -m a',
    ])
      execFileSync('git', args.split(' '), { cwd: project.cwd, stdio: 'ignore' });
    rmSync(join(project.cwd, 'src/old.ts'));
    const changes = await project.changes(`const stamps = { at: '' };\n${SPREAD}`, { against: 'HEAD' });
    assert.deepEqual(changes, ['breaking: A.at changed from number to string']);
  });

  it('follows a changed model in a watch, and leaves no process behind', { timeout: 60_000 }, async () => {
    const children = [];
    subscribe('child_process', ({ process: child }) => children.push(child));
    const project = modelProject({ files: { 'db/stamps.ts': 'export const stamps = { at: 1 };' } });
    const stop = new AbortController();
    const onResult = () => {
      if (project.read('src/shop.rpc.lock.json').includes('author')) stop.abort();
      else writeIn(project.cwd, 'db/stamps.ts', "export const stamps = { at: 1, author: '' };");
    };
    const options = project.write(`import { stamps } from '../db/stamps.js';\n${SPREAD}`);
    await watchDefinitions({ options, signal: stop.signal, onResult, onError: assert.ifError });
    const compilers = children.filter(({ spawnargs }) => spawnargs.includes('--api'));
    assert.ok(compilers.length >= 2);
    const running = compilers.filter(({ exitCode, signalCode }) => exitCode === null && signalCode === null);
    for (const child of running) child.ref();
    await Promise.all(running.map((child) => once(child, 'exit')));
  });
});

describe('an import that TypeScript cannot resolve', () => {
  const project = modelProject({ files: { 'src/other.ts': 'export const other = 1;' } });

  for (const [what, head, expected] of [
    [
      'a missing file',
      "import { stamps } from './gone.js';",
      /model\.ts:1: error: .*Cannot find module '\.\/gone\.js'/u,
    ],
    [
      'a missing export',
      "import { stamps } from './other.js';",
      /model\.ts:2: error: .*'stamps' from '\.\/other\.js'/u,
    ],
    ['a missing name', '', /model\.ts:2: error: .*Cannot find name 'stamps'/u],
    ['a file without checks', "// @ts-nocheck\nimport { stamps } from 'gone';", /error: .*'stamps' from 'gone'/u],
    [
      "another tool's output",
      "import { all } from './generated/prisma.js'; const stamps = all;",
      /error: .*'all' from '\.\/generated/u,
    ],
  ])
    it(`is an error for ${what}`, async () =>
      assert.match((await project.problems(`${head}\n${SPREAD}`)).join(), expected));

  it('is ignored if it leads to code that is not generated yet', async () => {
    const model = `import { ShopClient } from './generated/shop/index.js';
      import { shopService } from '#src/generated/shop/index.js';
      import { shopMethods } from '@/generated/shop/index.js';
      export const used = [shopService, shopMethods];
      const stamps = { at: ((_: () => unknown) => 1)(() => ShopClient) };\n${SPREAD}`;
    assert.deepEqual(await modelProject({ compilerOptions: { paths: { '@/*': ['./src/*'] } } }).problems(model), []);
  });
});
