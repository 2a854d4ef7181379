// Makes the commands in dist executable. npx does that only the first time it sees a folder, so they would not run after a new clone or a clean build.
import { chmodSync, readFileSync } from 'node:fs';

const { bin } = JSON.parse(readFileSync('package.json', 'utf8'));
for (const file of Object.values(bin)) chmodSync(file, 0o755);
