import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { describe, it } from 'node:test';
import { generate, watchDefinitions } from '../../../src/codegen.ts';
import { writeIn } from '../../support/generator-project.ts';
import { deliver, modelProject } from '../../support/model-project.ts';

const packageOf = (name, types) => ({
  [`node_modules/${name}/package.json`]: '{}',
  [`node_modules/${name}/index.d.ts`]: types,
});

/** `columns` compares each column with a global type that it does not import, as drizzle-zod does with `Buffer`. */
const PACKAGES = {
  ...packageOf(
    'columns',
    `interface Field<In = unknown> { in: In }
    type FieldOf<T> = T extends Bytes ? Field : Field<T>;
    export type InputOf<Row> = { [K in keyof Row]: FieldOf<Row[K]>['in'] }; export {};`,
  ),
  ...packageOf('platform', 'interface Bytes { byteLength: number }'),
  ...packageOf('payments', '/// <reference types="platform" />\nexport declare const pay: () => void;'),
  ...packageOf('sessions', 'export interface Session { id: string }'),
  ...packageOf('roles', "import 'sessions'; declare module 'sessions' { interface Session { role: string } }"),
};

/** No definition imports this file. */
const SERVER = { 'src/server.ts': "import { pay } from 'payments'; import 'roles'; pay();" };

const MODEL = `import type { InputOf } from 'columns'; import type { Session } from 'sessions';
  export type Monitor = InputOf<{ url: string }>;
  export type Login = { [K in keyof Session]: Session[K] };`;

for (const typescript of ['typescript', 'typescript-6'])
  describe(`a file of the project that no definition imports, with ${typescript}`, () => {
    const projectWith = (files) =>
      modelProject({ packages: { typescript: `node_modules/${typescript}` }, files: { ...PACKAGES, ...files } });

    it('brings the globals and the module augmentations of its imports to a computed type', async () => {
      const built = await projectWith(SERVER).build(MODEL);
      assert.deepEqual(await deliver(built, ['Monitor', { url: 'a' }]), { url: 'a' });
      await assert.rejects(deliver(built, ['Monitor', { url: 5 }]), { code: 'INVALID_ARGUMENT' });
      assert.deepEqual(await deliver(built, ['Login', { id: 'a', role: 'admin' }]), { id: 'a', role: 'admin' });
    });

    it('changes nothing if it has errors, is outdated generated code, or is excluded', async () => {
      const project = projectWith({ 'src/server.ts': "import 'payments';", 'scripts/seed.ts': "import 'roles';" });
      assert.deepEqual(await project.problems(MODEL), []);
      assert.doesNotMatch(project.read('src/shop.rpc.lock.json'), /role/u);
      writeIn(project.cwd, 'src/draft.ts', "import { gone } from './gone.js'; const n: number = ''; function (");
      writeIn(project.cwd, 'src/generated/old/index.ts', "export type { Removed } from '../../removed.rpc.js';");
      const { diagnostics, warnings, written } = await generate(project.write(MODEL));
      assert.deepEqual([...diagnostics, ...warnings, ...written], []);
    });

    it('may be missing in the revision that is compared', async () => {
      const project = projectWith({});
      project.write(MODEL);
      for (const args of [
        'init',
        'add src',
        '-c user.name=a -c user.email=a@example.org -c commit.gpgsign=false commit -m a',
      ])
        execFileSync('git', args.split(' '), { cwd: project.cwd, stdio: 'ignore' });
      writeIn(project.cwd, 'src/server.ts', "import 'payments';");
      assert.deepEqual(await project.changes(MODEL, { against: 'HEAD' }), [
        'breaking: Monitor.url changed from json to string',
      ]);
    });
  });

describe('a lock file in which 0.4.0 has recorded weaker types', () => {
  it('differs from the corrected layout by breaking changes', async () => {
    const project = modelProject({
      files: { ...PACKAGES, ...SERVER, 'src/shop.rpc.lock.json': JSON.stringify(LOCK_OF_040) },
    });
    assert.deepEqual(await project.changes(MODEL), [
      'breaking: Monitor.url changed from json to string',
      'breaking: Login.role is a new required field: make it optional',
    ]);
  });
});

describe('the files to watch', () => {
  it("are the project's files, without the code that the run generates", async () => {
    const options = modelProject({ files: { ...PACKAGES, ...SERVER, 'src/generated/prisma.ts': 'export {};' } }).write(
      MODEL,
    );
    await generate(options);
    const { sources } = await generate(options);
    assert.deepEqual(
      sources.filter((path) => path.startsWith('src/')),
      ['src/generated/prisma.ts', 'src/model.ts', 'src/server.ts', 'src/shop.rpc.ts'],
    );
  });

  it('include a file that no definition imports, outside of the input folder', { timeout: 60_000 }, async () => {
    const tsconfig = '{ "compilerOptions": { "module": "preserve", "lib": ["es2022"], "types": [] } }';
    const project = modelProject({
      files: { ...PACKAGES, 'tsconfig.json': tsconfig, 'app/main.ts': "import 'payments';" },
    });
    const stop = new AbortController();
    const onResult = () => {
      if (project.read('src/shop.rpc.lock.json').includes('role')) stop.abort();
      else writeIn(project.cwd, 'app/main.ts', SERVER['src/server.ts']);
    };
    await watchDefinitions({ options: project.write(MODEL), signal: stop.signal, onResult, onError: assert.ifError });
  });
});

/** What the generator of 0.4.0 writes for `MODEL` in a project with `SERVER`. */
const LOCK_OF_040 = {
  about: 'The layout of messages on the wire. Written by rpcnet-gen: keep it in version control and do not edit it.',
  version: 1,
  services: {
    ShopService: {
      methods: {
        echoMonitor: { kind: 'unary', request: ['value: #Monitor'], response: '#Monitor' },
        echoLogin: { kind: 'unary', request: ['value: #Login'], response: '#Login' },
      },
      types: { Monitor: ['url: json'], Login: ['id: string'] },
    },
  },
};
