// Installs the packages of folders that have their own, unless they are up to date: node scripts/install-tools.mjs site
import { execSync } from 'node:child_process';
import { statSync } from 'node:fs';

for (const cwd of process.argv.slice(2)) {
  const changedAt = (file) => statSync(`${cwd}/${file}`, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (changedAt('node_modules/.package-lock.json') < changedAt('package-lock.json'))
    execSync('npm ci --no-fund --no-audit --loglevel=error', { cwd, stdio: ['ignore', 'inherit', 'inherit'] });
}
