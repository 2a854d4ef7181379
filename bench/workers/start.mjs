// npm run bench -- workers: compiles what it needs of the benchmark together with the library, runs it.
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { compile, runStep } from '../shared/steps.mjs';

const folder = fileURLToPath(new URL('.', import.meta.url));

await compile(folder);
runStep(process.execPath, ['--enable-source-maps', join(folder, '../dist/bench/workers/run.js'), ...process.argv.slice(2)]);
