// Runs the test files of the named groups: node scripts/run-tests.mjs unit sim [-- name-part …]
// Node 20 takes no globs after --test, so the files are listed here.
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';

const separator = process.argv.indexOf('--');
const groups = process.argv.slice(2, separator === -1 ? undefined : separator);
const parts = separator === -1 ? [] : process.argv.slice(separator + 1);

// The demo starts many processes, so it runs alone; the others may share the processors.
const files = groups.flatMap((group) => testFiles(join('test', group))).filter(isWanted);
const isAlone = (file) => file.endsWith('demo.test.ts');
const batches = [files.filter((file) => !isAlone(file)), files.filter(isAlone)];
if (files.length === 0) {
  console.error(`No test file matches ${[...groups, ...parts].join(' ') || '(no group named)'}. Groups are the folders of test/.`);
  process.exit(1);
}
const temporary = mkdtempSync(join(tmpdir(), 'rpcnet-tests-'));
let status = 0;
for (const batch of batches) if (batch.length > 0) status = run(toEntryPoints(batch)) || status;
rmSync(temporary, { recursive: true });
process.exit(status);

function run(batch) {
  // A test that hangs fails after ten minutes.
  const options = [
    '--import',
    './test/support/load-typescript.mjs',
    '--import',
    './test/support/exit-after-tests.mjs',
    '--test',
    // Tests with sockets spend much of their time waiting. Those that start many processes need their share of the processors.
    `--test-concurrency=${availableParallelism() + (groups.includes('e2e') || groups.includes('ecosystem') ? 0 : 1)}`,
    '--test-timeout=600000',
    '--test-reporter=./scripts/test-reporter.mjs',
  ];
  const env = { ...process.env, RPCNET_TEST_FILES: String(batch.length) };
  return spawnSync(process.execPath, [...options, ...batch], { stdio: 'inherit', env }).status ?? 1;
}

/**
 * Unit, sim and bench tests run through a file that imports the seed and then the tests. Most unit tests take less time than the start of a process, so those of a
 * folder share one such file.
 */
function toEntryPoints(batch) {
  const others = [];
  const imports = new Map();
  for (const file of batch) {
    const [, group, name] = /^test.(unit|sim|bench).([\w-]+)/.exec(file) ?? [];
    const entry = join(temporary, `${group}-${name}.mjs`);
    if (group === undefined) others.push(file);
    else imports.set(entry, [...(imports.get(entry) ?? ['test/support/seed.ts']), file]);
  }
  for (const [entry, paths] of imports) writeFileSync(entry, paths.map((path) => `import '${pathToFileURL(resolve(path))}';\n`).join(''));
  return [...imports.keys(), ...others];
}

function isWanted(file) {
  return parts.length === 0 || parts.some((part) => file.includes(part));
}

function testFiles(folder) {
  return readdirSync(folder, { recursive: true })
    .filter((name) => name.endsWith('.test.ts'))
    .map((name) => join(folder, name))
    .sort();
}
