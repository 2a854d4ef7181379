// npm run bench -- paced: generates the code of the service, compiles it together with the library, runs one program of this folder.
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { compile, installPeers, runStep } from '../shared/steps.mjs';

const folder = fileURLToPath(new URL('.', import.meta.url));
const [program, ...args] = process.argv.slice(2);

installPeers();
// Nothing that runs knows an earlier form of the service.
rmSync(join(folder, 'tokens.rpc.lock.json'), { force: true });
runStep(process.execPath, ['--import', 'tsx', join(folder, 'generate.ts')]);
await compile(folder);
runStep(process.execPath, [join(folder, `../dist/bench/paced/${program}.js`), ...args]);
