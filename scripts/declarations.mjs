// Writes the published types: node scripts/declarations.mjs FOLDER
import { spawnSync } from 'node:child_process';
import { appendFileSync, copyFileSync } from 'node:fs';
import { join } from 'node:path';

const [folder] = process.argv.slice(2);
if (folder === undefined) throw new Error('Expected a folder for the types: node scripts/declarations.mjs dist');
const args = ['node_modules/typescript/bin/tsc', '-p', 'tsconfig.build.json', '--outDir', folder];
const { status } = spawnSync(process.execPath, args, { stdio: 'inherit' });
if (status !== 0) process.exit(status ?? 1);

// The sources are compiled without the deprecated members. An entry point declares them if it loads their adapters.
copyFileSync('src/deprecated/members.d.ts', join(folder, 'deprecated/members.d.ts'));
for (const name of ['rpc', 'cluster']) appendFileSync(join(folder, `deprecated/${name}.d.ts`), "import './members.ts';\n");
