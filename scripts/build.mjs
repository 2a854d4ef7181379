// npm run build: writes dist unless it is up to date, with the types, the ES modules, the same as CommonJS, and the page of a running cluster.
import { spawnSync } from 'node:child_process';
import { chmodSync, copyFileSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { build } from 'esbuild';
import { buildIfChanged } from './build-stamp.mjs';
import {
  BROWSER_ENTRY,
  bundle,
  bundleForPages,
  COMMAND_ENTRIES,
  LIBRARY_ENTRIES,
  OPTIONS,
  withoutComments,
} from './bundle.mjs';
import { dropSourceMapLink, rewrite } from './rewrites.cjs';

await buildIfChanged(async () => {
  rmSync('dist', { recursive: true, force: true });
  const { status } = spawnSync(process.execPath, ['scripts/declarations.mjs', 'dist'], { stdio: 'inherit' });
  if (status !== 0) process.exit(status ?? 1);
  await bundle('dist');
  // npx does this only the first time it sees a folder.
  for (const name of COMMAND_ENTRIES) chmodSync(`dist/${name}.js`, 0o755);
  await writeCommonJs();
  copyPage();
});

/**
 * The library as one file, for Jest and other tools whose `require` cannot load ES modules. Node.js itself never loads it (condition `module-sync` in
 * package.json), so that a program has each class only once.
 */
async function writeCommonJs() {
  // The parser of the generator exists only as ES modules.
  const bundled = LIBRARY_ENTRIES.filter((name) => name !== 'codegen' && name !== BROWSER_ENTRY);
  const { outputFiles } = await build({
    ...OPTIONS,
    // Each entry runs when it is first required: that of OpenTelemetry fails without its optional package.
    stdin: {
      contents: bundled.map((name) => `exports.${name} = () => require('./${name}.ts');`).join('\n'),
      resolveDir: resolve('src'),
    },
    write: false,
    keepNames: true,
    // Jest has no `import()` either.
    supported: { 'dynamic-import': false },
    logOverride: { 'empty-import-meta': 'silent' },
  });
  mkdirSync('dist/commonjs');
  // The sources are ES modules, which are always strict.
  writeFileSync('dist/commonjs/all.cjs', `'use strict';\n${await withoutComments(outputFiles[0].text)}`);
  for (const name of LIBRARY_ENTRIES) {
    const module = bundled.includes(name) ? `require('./all.cjs').${name}()` : `require('../${name}.js')`;
    const code = name === BROWSER_ENTRY ? await bundleForPages('cjs') : `module.exports = ${module};\n`;
    writeFileSync(`dist/commonjs/${name}.cjs`, code);
    // These are the types of the ES modules, which TypeScript does not let CommonJS import with `module: node16`.
    writeFileSync(`dist/commonjs/${name}.d.cts`, `// @ts-ignore\nexport * from '../${name}.js';\n`);
  }
}

/** With the one library that the page uses, and its licence. */
function copyPage() {
  mkdirSync('dist/page', { recursive: true });
  for (const name of readdirSync('src/observability/live-page')) {
    if (/\.(?:html|css|js|svg)$/.test(name)) copyFileSync(`src/observability/live-page/${name}`, `dist/page/${name}`);
  }
  const library = readFileSync('node_modules/lit-html/lit-html.js', 'utf8');
  // Its source map is not published here.
  writeFileSync('dist/page/lit-html.js', rewrite(library, [dropSourceMapLink]));
  copyFileSync('node_modules/lit-html/LICENSE', 'dist/page/lit-html.LICENSE');
}
