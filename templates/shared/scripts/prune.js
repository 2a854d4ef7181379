// Deletes the compiled files whose source is gone, because the compiler leaves them in dist, where old tests would still run.
// The other files stay, because a running cluster may need them.
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';

/** @type {(folder: string) => string[]} */
const list = (folder) => readdirSync(folder, { recursive: true, encoding: 'utf8' });

const sources = new Set(list('src').map((path) => path.replace(/\.[cm]?[jt]sx?$/, '')));
for (const path of list('dist')) {
  const [, name] = /^(.*)\.[cm]?js(\.map)?$/.exec(path) ?? [];
  if (name !== undefined && !sources.has(name)) rmSync(join('dist', path), { recursive: true, force: true });
}
