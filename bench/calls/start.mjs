// npm run bench: installs what the benchmark is measured beside, compiles it together with the library, runs it.
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { compile, installPeers, runStep } from '../shared/steps.mjs';

const bench = fileURLToPath(new URL('..', import.meta.url));
const [program, ...args] = process.argv.slice(2);

installPeers();
// The project of the whole `bench` folder, so that this also checks the types of the benchmarks that run uncompiled.
await compile(bench);
runStep(process.execPath, ['--enable-source-maps', join(bench, `dist/bench/calls/${program}.js`), ...args]);
