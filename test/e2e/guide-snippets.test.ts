import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { codeBlocks, printedFiles, REPOSITORY, readDocument } from '../unit/docs/markdown.ts';
import { ReadmeProject } from './readme-project.ts';

const EXAMPLES = [
  'interceptors/authentication',
  'interceptors/limit',
  'interceptors/logging',
  'interceptors/retry',
  'mutual-tls/authorization',
];

/** Blocks that other tests are for, besides whole files and excerpts of examples. */
const TESTED_ELSEWHERE = {
  'integration/codegen/documented': /extends Service\b|defineService\(/,
  'integration/rpc/shared-port': /cluster\.fork\(\)/,
  'unit/docs/testing': /new TestNetwork\(/,
  'ecosystem/compatibility': /pino\(\)|fastify\.all/,
};

const examples = EXAMPLES.map((name) => readDocument(`examples/${name}.ts`));
const excerpted = ['telemetry/telemetry', 'embedding-pool/model', 'embedding-pool/worker'].map((name) =>
  readDocument(`examples/${name}.ts`),
);
const snippets = readdirSync(join(REPOSITORY, 'docs'))
  .filter((page) => page.endsWith('.md'))
  .flatMap((page) => {
    const text = readDocument(`docs/${page}`);
    const whole = [...Object.values(printedFiles(text)), ...examples, ...excerpted];
    return codeBlocks(text, 'ts')
      .filter((code) => !whole.some((file) => file.includes(code)) && !Object.values(TESTED_ELSEWHERE).some((mark) => mark.test(code)))
      .map((code) => ({ code, name: `${page}-${text.slice(0, text.indexOf(code)).split('\n').length}` }));
  });

describe(`the ${snippets.length} snippets of the guide`, () => {
  let project: ReadmeProject;

  before(async () => {
    project = await ReadmeProject.create();
    await project.write('package.json', '{ "type": "module" }');
    await project.write('tsconfig.json', readDocument('templates/shared/tsconfig.json'));
    await project.run(`cp -r '${REPOSITORY}/test/e2e/guide-scene' src && mkdir definitions`);
    await project.write('definitions/compute.rpc.ts', codeBlocks(readDocument('docs/generator.md'), 'ts')[0] ?? '');
    for (const [index, name] of EXAMPLES.entries()) await project.write(`src/${name.split('/')[1]}.ts`, examples[index] ?? '');
    await project.run(
      'cp definitions/* src && npx rpcnet-gen --input src --openapi openapi.json && npx rpcnet certs --host api.example.com',
    );
    await project.run('git init -qb main && git add definitions && git -c user.name=Ada -c user.email=ada@example.com commit -qm first');
  });

  after(() => project.close());

  it('compile against the installed package', async () => {
    assert.ok(snippets.length > 30);
    await project.write(
      'names.ts',
      "console.log(Object.keys(await (await import('./src/scene.js')).createScene()).join()); process.exit();",
    );
    const names = await project.run('node --import tsx names.ts');
    for (const { name, code } of snippets) await project.write(`src/${name}.ts`, toModule(code, names));
    await project.run('npx tsc');
  });

  it('run beside a real cluster', { timeout: 120_000 }, async () => {
    await project.write('all.js', `${snippets.map(({ name }) => `await import('./dist/${name}.js');`).join('\n')}\nprocess.exit();`);
    await project.run('RPCNET_LOG=error node all.js');
  });
});

/** A snippet in its scene, with addresses of this machine and drills that take no time. One that watches for ever runs for a moment. */
function toModule(code: string, names: string): string {
  const imports = /^import .*\n/gm;
  const addresses = /'[\w.]+:\d+'/g;
  const body = code
    .replace(imports, '')
    .replace(/seeds(:| =) \[.*?\]|connect\('.*?'/g, (target) => target.replace(addresses, 'address'))
    .replace(addresses, "'127.0.0.1:0'")
    .replace(/listen\(\d+\)/, "listen(0, '127.0.0.1')")
    .replace(/forMs: [\d_]+/g, 'forMs: 1');
  return `${code.match(imports)?.join('') ?? ''}
import type { CreationMessage, Interceptor } from 'rpcnet';
import { createScene } from './scene.js';
{
  const { ${names} } = await createScene();
  type RpcError = import('rpcnet').RpcError;
  const snippet = async () => {\n${body}};
  await ${/\.(watch|events)\(\)/.test(code) ? 'Promise.race([snippet(), sleep(200)])' : 'snippet()'};
  void closeScene();
}`;
}
