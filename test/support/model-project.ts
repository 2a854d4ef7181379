import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { checkBreaking, generate } from '../../src/codegen.ts';
import { Client, Server } from '../../src/index.ts';
import { TestNetwork } from '../../src/testing.ts';
import { generatorProject, writeIn } from './generator-project.ts';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

/** A project whose service echoes each type that `src/model.ts` exports. `packages` are linked from folders of this repository. */
export function modelProject({ packages = {}, files = {}, compilerOptions = {} } = {}) {
  const options = {
    strict: true,
    module: 'nodenext',
    target: 'es2022',
    lib: ['es2022'],
    types: [],
    ...compilerOptions,
  };
  const cwd = generatorProject({
    'package.json': '{ "type": "module", "imports": { "#src/*": "./src/*" } }',
    'tsconfig.json': JSON.stringify({ compilerOptions: options, include: ['src'] }),
    ...files,
  });
  mkdirSync(join(cwd, 'node_modules'), { recursive: true });
  for (const [name, folder] of Object.entries({
    rpcnet: '.',
    typescript: 'node_modules/typescript',
    zod: 'node_modules/zod',
    ...packages,
  }))
    if (folder !== undefined) symlinkSync(join(ROOT, folder), join(cwd, 'node_modules', name), 'junction');
  const settings = {
    cwd,
    input: 'src',
    openapi: 'openapi.json',
    runtimeModule: join(ROOT, 'src/generated.ts'),
    importExtension: 'ts',
  };
  const read = (path) => readFileSync(join(cwd, path), 'utf8');
  const write = (model) => {
    const names = [...model.matchAll(/export (?:type|interface) (\w+)/gu)].map(([, name]) => name);
    const methods = names.map((name) => `echo${name}(value: ${name}): Promise<${name}>;`).join('\n');
    const imports = `import type { Service } from 'rpcnet';\nimport type { ${names} } from './model.js';`;
    writeIn(cwd, 'src/model.ts', model);
    writeIn(cwd, 'src/shop.rpc.ts', `${imports}\nexport interface ShopService extends Service {\n${methods}\n}\n`);
    return settings;
  };
  let count = 0;
  return {
    cwd,
    read,
    write,
    /** Generates, and returns the errors and warnings as lines. */
    async problems(model) {
      const { diagnostics, warnings } = await generate(write(model));
      return [...diagnostics, ...warnings].map(
        ({ file, line, severity = 'error', message }) => `${file}:${line}: ${severity}: ${message}`,
      );
    },
    changes: async (model, more) =>
      (await checkBreaking({ ...write(model), ...more })).changes.map(
        ({ verdict, place, text }) => `${verdict}: ${place} ${text}`,
      ),
    /** Generates without any problem, and loads a copy of the code. */
    async build(model) {
      assert.deepEqual(await this.problems(model), []);
      const copy = join(cwd, `src/.build-${++count}`);
      cpSync(join(cwd, 'src/generated'), copy, { recursive: true });
      return {
        ...(await import(pathToFileURL(join(copy, 'shop/index.ts')).href)),
        lock: read('src/shop.rpc.lock.json'),
      };
    },
  };
}

/** Sends a value of the type `name` from one build to another, and returns what the handler has received. */
export async function deliver(caller, [name, value], worker = caller) {
  const network = new TestNetwork();
  let received: unknown;
  const echo = (argument) => {
    received = argument;
    return argument;
  };
  const handler = Object.fromEntries(Object.keys(worker.shopMethods).map((method) => [method, echo]));
  const server = new Server({ cert: 'any', key: 'any', runtime: network.host('server') }).register(
    worker.shopService(handler),
  );
  await network.run(server.listen('server:4000'));
  await network.run(
    new caller.ShopClient(new Client('server:4000', { runtime: network.host('caller') }))[`echo${name}`](value),
  );
  return received;
}
