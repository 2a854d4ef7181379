// npm run bench -- hostile: generates the victim's code, compiles it together with the library, runs the attacks.
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { compile, runStep } from '../shared/steps.mjs';

const folder = fileURLToPath(new URL('.', import.meta.url));

// Nothing that runs knows an earlier form of the service.
rmSync(join(folder, 'victim.rpc.lock.json'), { force: true });
runStep(process.execPath, ['--import', 'tsx', join(folder, 'generate.ts')]);
await compile(folder);
runStep(process.execPath, [join(folder, '../dist/bench/hostile/run.js'), ...process.argv.slice(2)]);
