// The npm scripts that stand for several programs: npm run GROUP -- [NAME] [arguments of that program].
import { spawnSync } from 'node:child_process';
import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { GROUPS } from './programs.mjs';

const [group, ...words] = process.argv.slice(2);
const { programs, byDefault } = GROUPS[group];
const isNamed = words.length > 0 && !words[0].startsWith('-');
const name = isNamed ? words[0] : byDefault;
if (name === undefined || !Object.hasOwn(programs, name)) exitWithList();

const { before = [], command, env } = programs[name];
Object.assign(process.env, env);
for (const step of before) {
  const { status } = spawnSync(process.execPath, step.split(' '), { stdio: 'inherit' });
  if (status !== 0) process.exit(status ?? 1);
}
// The program runs in this process, so that it gets signals directly.
const [file, ...args] = command.split(' ');
process.argv = [process.execPath, resolve(file), ...args, ...words.slice(isNamed ? 1 : 0)];
await import(pathToFileURL(file).href);

function exitWithList() {
  const width = Math.max(...Object.keys(programs).map((key) => key.length));
  const lines = Object.entries(programs).map(
    ([key, { about }]) => `  ${key.padEnd(width)}  ${about}${key === byDefault ? ' (default)' : ''}`,
  );
  console.error(
    `Expected one of these names after "npm run ${group} --", got ${name === undefined ? 'none' : `"${name}"`}:\n${lines.join('\n')}`,
  );
  process.exit(2);
}
