// Type-checks each template as the project that `rpcnet init` makes of it, against the types in dist.
import { spawnSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';

for (const template of readdirSync('templates').filter((name) => name !== 'shared')) {
  const project = mkdtempSync(join(tmpdir(), 'rpcnet-template-'));
  try {
    if (compiles(template, project)) continue;
    console.error(`These errors are in templates/${template} or templates/shared.`);
    process.exitCode = 1;
  } finally {
    rmSync(project, { recursive: true });
  }
}

/** @type {(template: string, cwd: string) => boolean} */
function compiles(template, cwd) {
  for (const name of ['shared', template]) cpSync(join('templates', name), cwd, { recursive: true });
  mkdirSync(join(cwd, 'node_modules'));
  symlinkSync(resolve('.'), join(cwd, 'node_modules/rpcnet'), 'junction');
  const { dependencies = {} } = JSON.parse(readFileSync(join(cwd, 'package.json'), 'utf8'));
  for (const name of ['@types', ...Object.keys(dependencies)]) {
    symlinkSync(resolve('node_modules', name), join(cwd, 'node_modules', name), 'junction');
  }
  const projects = ['.', 'page'].filter((folder) => existsSync(join(cwd, folder, 'tsconfig.json')));
  const steps = [
    [resolve('dist/cli/rpcnet-gen.js'), '--input', 'src'],
    ...projects.map((folder) => [resolve('node_modules/typescript/bin/tsc'), '--noEmit', '-p', folder]),
  ];
  return steps.every((args) => spawnSync(process.execPath, args, { cwd, stdio: 'inherit' }).status === 0);
}
