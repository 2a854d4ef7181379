// Lets Node.js import TypeScript: node --import ./test/support/load-typescript.mjs FILE
// The tests start hundreds of processes, and each takes twice as long to start with tsx, which also resolves imports and inspects JavaScript.
import { createHash, randomUUID } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import module from 'node:module';
import { fileURLToPath } from 'node:url';

const require = module.createRequire(import.meta.url);
const ROOT = new URL('../../', import.meta.url).href;
const CACHE = fileURLToPath(`${ROOT}node_modules/.cache/rpcnet-tests/`);
const OPTIONS = { loader: 'ts', target: 'node20', sourcemap: 'inline', sourcesContent: false, tsconfigRaw: require('../../tsconfig.json') };
const SETTINGS = JSON.stringify([OPTIONS, require('esbuild/package.json').version]);

// `register` loads this file again, in a thread of its own. Newer versions of Node.js warn of it.
if (!import.meta.url.endsWith('?hooks')) {
  process.setSourceMapsEnabled(true);
  if (Number.parseInt(process.versions.node, 10) >= 25) module.registerHooks({ load });
  else module.register(`${import.meta.url}?hooks`);
}

export function load(url, context, nextLoad) {
  if (!url.startsWith('file:') || !/\.m?ts$/u.test(fileURLToPath(url))) return nextLoad(url, context);
  return { format: 'module', source: compile(url), shortCircuit: true };
}

function compile(url) {
  const text = readFileSync(new URL(url), 'utf8');
  const cached = CACHE + createHash('sha256').update(SETTINGS).update(url).update(text).digest('hex');
  if (existsSync(cached)) return readFileSync(cached, 'utf8');
  const { code } = require('esbuild').transformSync(text, { ...OPTIONS, sourcefile: url });
  // Files in temporary folders never come again.
  if (url.startsWith(ROOT)) store(cached, code);
  return code;
}

/** Another process must never read half a file. */
function store(path, code) {
  const partial = CACHE + randomUUID();
  mkdirSync(CACHE, { recursive: true });
  writeFileSync(partial, code);
  try {
    renameSync(partial, path);
  } catch (error) {
    rmSync(partial);
    // Windows does not replace a file that another process has just stored and is reading.
    if (!existsSync(path)) throw error;
  }
}
