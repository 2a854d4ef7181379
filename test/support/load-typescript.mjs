// Lets Node.js import TypeScript: node --import ./test/support/load-typescript.mjs FILE
// The tests start hundreds of processes, and each takes twice as long to start with tsx, which also resolves imports and inspects JavaScript.
import { readFileSync } from 'node:fs';
import module from 'node:module';
import { fileURLToPath } from 'node:url';
import { bundledModule } from './bundled-sources.mjs';
import { cachedFile } from './cached-file.mjs';

const require = module.createRequire(import.meta.url);
const ROOT = new URL('../../', import.meta.url).href;
const OPTIONS = {
  loader: 'ts',
  target: 'node20',
  sourcemap: 'inline',
  sourcesContent: false,
  tsconfigRaw: require('../../tsconfig.json'),
};
const SETTINGS = JSON.stringify([OPTIONS, require('esbuild/package.json').version]);

// `register` loads this file again, in a thread of its own. Newer versions of Node.js warn of it.
if (!import.meta.url.endsWith('?hooks')) {
  process.setSourceMapsEnabled(true);
  if (Number.parseInt(process.versions.node, 10) >= 25) module.registerHooks({ load });
  else module.register(`${import.meta.url}?hooks`);
}

export function load(url, context, nextLoad) {
  if (!url.startsWith('file:') || !/\.m?ts$/u.test(fileURLToPath(url))) return nextLoad(url, context);
  return { format: 'module', source: bundledModule(url, SETTINGS) ?? compile(url), shortCircuit: true };
}

function compile(url) {
  const text = readFileSync(new URL(url), 'utf8');
  const transform = () => require('esbuild').transformSync(text, { ...OPTIONS, sourcefile: url }).code;
  // Files in temporary folders never come again.
  return url.startsWith(ROOT)
    ? readFileSync(cachedFile('module.js', SETTINGS + url + text, transform), 'utf8')
    : transform();
}
