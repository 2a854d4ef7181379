// Compiles every TypeScript block of the README and the manual as a reader would paste it. `RPCNET_PAGES=workers,http` chooses pages.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync } from 'node:fs';
import { builtinModules } from 'node:module';
import { basename, join } from 'node:path';
import { before, describe, it } from 'node:test';
import { generate } from 'rpcnet/codegen';
import { TYPESCRIPT_7 } from '../support/compiled-project.ts';
import { generatorProject, writeIn } from '../support/generator-project.ts';
import { filesOf } from '../support/manual-files.ts';
import { REPOSITORY } from '../unit/docs/markdown.ts';

const manual = readdirSync(join(REPOSITORY, 'docs'), { recursive: true }).filter(
  (name) => name.endsWith('.md') && !name.startsWith('internals'),
);
const chosen = process.env.RPCNET_PAGES?.split(',');
const pages = [
  'README.md',
  'site/index.md',
  'examples/cluster/tutorial.md',
  ...manual.map((name) => `docs/${name}`),
].filter((page) => chosen?.includes(basename(page, '.md')) ?? true);

describe('the code blocks of the manual', () => {
  const problems: string[] = [];

  before(async () => {
    const cwd = generatorProject({ 'package.json': '{ "type": "module" }', 'tsconfig.json': JSON.stringify(TSCONFIG) });
    const untyped = new Map<string, string[]>();
    for (const page of pages) {
      // The blocks of the guide are edits of one project, which readme/guide builds.
      const files = isGuide(page) ? new Map() : filesOf(page, { hasContinuations: true });
      for (const [name, code] of files) {
        writeIn(cwd, `${nameOf(page)}/${name}`, code);
        untyped.set(`${nameOf(page)}/${name}`, missingPackages(code));
      }
      // The generator needs the types of a package that a definition imports. test/ecosystem has them.
      const input = [...files].flatMap(([name, code]) =>
        name.endsWith('.rpc.ts') && missingPackages(code).length === 0 ? name : [],
      );
      if (input.length === 0) continue;
      const { diagnostics } = await generate({
        cwd: join(cwd, nameOf(page)),
        input,
        output: 'generated',
        importExtension: 'js',
      });
      problems.push(...diagnostics.map((diagnostic) => `${nameOf(page)}/: ${JSON.stringify(diagnostic)}`));
    }
    installPackages(cwd);
    writeIn(
      cwd,
      'packages.d.ts',
      [...new Set([...untyped.values()].flat())].map((name) => `declare module '${name}';\n`).join(''),
    );
    const { stdout } = spawnSync(process.execPath, [TYPESCRIPT_7.path, '--pretty', 'false'], { cwd, encoding: 'utf8' });
    // Without a package's types, the parameters of its callbacks have none either.
    const isForLackOfTypes = (line: string): boolean =>
      /TS(7006|7031|2709)/.test(line) && Boolean(untyped.get(line.split('(')[0] ?? '')?.length);
    problems.push(...stdout.split('\n').filter((line) => /^\S/.test(line) && !isForLackOfTypes(line)));
  });

  for (const page of pages) {
    if (!isGuide(page))
      it(`compile in ${page}`, () => {
        const isOfOtherPage = (line: string): boolean =>
          pages.some((other) => other !== page && line.startsWith(`${nameOf(other)}/`));
        assert.deepEqual(
          problems.filter((line) => !isOfOtherPage(line)),
          [],
        );
      });

    it(`are at most 77 columns wide, and printed tables 100, in ${page}`, () => {
      const blocks = [...readFileSync(join(REPOSITORY, page), 'utf8').matchAll(/^ *```(.*)\n([\s\S]*?)^ *```$/gm)];
      assert.deepEqual(
        blocks.flatMap(([, language = '', code = '']) =>
          code.split('\n').filter((line) => [...line].length > maxColumns(language, line)),
        ),
        [],
      );
    });
  }
});

/** The site shows 77 columns at 1,280 pixels. A row of a printed table, known by the gaps between its cells, cannot be broken. */
function maxColumns(language: string, line: string): number {
  const isOutput = ['console', 'text', ''].includes(language) && !line.startsWith('$ ');
  return isOutput && /\S {2,}\S/.test(line) ? 100 : 77;
}

function isGuide(page: string): boolean {
  return page.startsWith('docs/guide/');
}

/** The folder for a page's files. */
function nameOf(page: string): string {
  return page.slice(0, -'.md'.length).replaceAll('/', '-');
}

/** The imported packages that `npm ci` does not install. test/ecosystem runs their recipes. */
function missingPackages(code: string): string[] {
  const names = [...code.matchAll(/(?:from|import) '([^.'][^']*)'/g)].map(([, name = '']) => name);
  const packageOf = (name: string): string => /^(?:@[^/]+\/)?[^/]+/.exec(name)?.[0] ?? '';
  const isThere = (name: string): boolean =>
    ['rpcnet', ...builtinModules].includes(name) || existsSync(join(REPOSITORY, 'node_modules', name));
  return names.filter((name) => !/^(node:|@\/)/.test(name) && !isThere(packageOf(name)));
}

function installPackages(cwd: string): void {
  mkdirSync(join(cwd, 'node_modules'));
  symlinkSync(REPOSITORY, join(cwd, 'node_modules/rpcnet'), 'junction');
  for (const name of readdirSync(join(REPOSITORY, 'node_modules')).filter((name) => !name.startsWith('.')))
    symlinkSync(join(REPOSITORY, 'node_modules', name), join(cwd, 'node_modules', name), 'junction');
}

const TSCONFIG = {
  compilerOptions: {
    // The checks that `tsc --init` turns on.
    strict: true,
    exactOptionalPropertyTypes: true,
    noUncheckedIndexedAccess: true,
    noUncheckedSideEffectImports: true,
    verbatimModuleSyntax: true,
    isolatedModules: true,
    noEmit: true,
    skipLibCheck: true,
    module: 'nodenext',
    target: 'esnext',
    types: ['node'],
    moduleDetection: 'force',
    allowImportingTsExtensions: true,
    // As in projects of NestJS and Next.js.
    experimentalDecorators: true,
    paths: { '@/*': ['./docs-how-to-applications/*.ts', './docs-how-to-applications/*/index.ts'] },
  },
  // They need the types of React: `next build` checks them in test/ecosystem.
  exclude: ['node_modules', '**/*.tsx'],
};
