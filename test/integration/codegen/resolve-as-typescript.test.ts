import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { generate } from '../../../src/codegen/api/generate.ts';
import { generatorProject } from '../../support/generator-project.ts';

const ts = createRequire(import.meta.url)('typescript-6');
const RIGHT = 'export interface User { right: string }';
const WRONG = 'export interface User { wrong: string }';
const BUILT = { module: 'nodenext', rootDir: 'src', outDir: 'dist' };
const stale = { 'src/user.ts': RIGHT, 'dist/user.d.ts': WRONG };
const imports = { imports: { '#*': './dist/*.js' } };
const dual = (esm: string, cjs: string): Record<string, string> => ({
  'node_modules/dual/package.json': JSON.stringify({ exports: { '.': { import: './a.d.mts', require: './a.d.cts' } } }),
  'node_modules/dual/a.d.mts': esm,
  'node_modules/dual/a.d.cts': cjs,
});

const CASES: readonly (readonly [
  name: string,
  specifier: string,
  manifest: object,
  options: object,
  files: Record<string, string>,
])[] = [
  ['imports into outDir', '#user', imports, BUILT, stale],
  ['imports before the first build', '#user', imports, BUILT, { 'src/user.ts': RIGHT }],
  ['a built file without a source', '#user', imports, BUILT, { 'dist/user.d.ts': RIGHT }],
  [
    'no rootDir',
    '#src/user',
    imports,
    { module: 'nodenext', outDir: 'dist' },
    { 'src/user.ts': RIGHT, 'dist/src/user.d.ts': WRONG },
  ],
  [
    'declarationDir',
    '#u',
    { imports: { '#u': { types: './t/u.d.mts' } } },
    { ...BUILT, declarationDir: 't' },
    { 'src/u.mts': RIGHT },
  ],
  ['the name of the package', 'app/user', { name: 'app', exports: { './*': './dist/*.js' } }, BUILT, stale],
  [
    'customConditions',
    '#u',
    { imports: { '#u': { dev: './a.ts', default: './b.ts' } } },
    { ...BUILT, customConditions: ['dev'] },
    { 'a.ts': RIGHT, 'b.ts': WRONG },
  ],
  ['a folder', './m/', {}, { module: 'preserve' }, { 'src/m/index.ts': RIGHT, 'src/m.ts': WRONG }],
  ['the own folder', '.', {}, { module: 'preserve' }, { 'src/index.ts': RIGHT, 'src.ts': WRONG }],
  ['paths', '@/user.js', {}, { ...BUILT, paths: { '@/*': ['./src/*'] } }, stale],
  ['rootDirs', './user.js', {}, { ...BUILT, rootDirs: ['src', 'more'] }, { 'more/user.ts': RIGHT }],
  ['a dual package from CommonJS', 'dual', { type: 'commonjs' }, BUILT, dual(WRONG, RIGHT)],
  ['a dual package from an ES module', 'dual', {}, BUILT, dual(RIGHT, WRONG)],
  [
    'a deep import',
    'dual/lib/u',
    {},
    { moduleResolution: 'node10' },
    { ...dual(WRONG, WRONG), 'node_modules/dual/lib/u.d.ts': RIGHT },
  ],
];

function compilerFinds(cwd: string, specifier: string): string {
  const { options } = ts.getParsedCommandLineOfConfigFile(join(cwd, 'tsconfig.json'), {}, ts.sys);
  const file = join(cwd, 'src/echo.rpc.ts');
  const mode = ts.getImpliedNodeFormatForFile(file, undefined, ts.sys, options);
  return readFileSync(
    ts.resolveModuleName(specifier, file, options, ts.sys, undefined, undefined, mode).resolvedModule.resolvedFileName,
    'utf8',
  );
}

describe('the generator reads the same file as TypeScript', () => {
  for (const [name, specifier, manifest, compilerOptions, files] of CASES) {
    for (const encoding of [undefined, 'utf8', 'utf16le'] as const) {
      it(`for ${name}${encoding ? `, with byte order marks in ${encoding}` : ''}`, async () => {
        const cwd = generatorProject({
          ...files,
          'package.json': `${encoding ? '\ufeff' : ''}${JSON.stringify({ type: 'module', ...manifest })}`,
          'src/echo.rpc.ts': `import type { Service } from 'rpcnet';\nimport type { User } from '${specifier}';
            export interface EchoService extends Service { echo(user: User): Promise<User> }`,
        });
        for (const [file, json] of Object.entries({
          'tsconfig.json': { extends: './base.json' },
          'base.json': { compilerOptions },
        }))
          writeFileSync(join(cwd, file), `${encoding ? '\ufeff' : ''}${JSON.stringify(json)}`, encoding ?? 'utf8');
        assert.equal(compilerFinds(cwd, specifier), RIGHT);
        assert.deepEqual((await generate({ cwd, input: 'src/echo.rpc.ts' })).diagnostics, []);
        assert.match(readFileSync(join(cwd, 'src/generated/echo/codec.ts'), 'utf8'), /\.right\b/u);
      });
    }
  }
});
