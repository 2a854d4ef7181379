// Follows the pages of docs/guide as a reader does. The paragraph before a block says what to do with the block:
// - Code goes into the last file that the paragraph names: see `applyCode`.
// - A `console` block has commands with their output. Without a command, it shows the terminal of `npm run dev`.
// - An `sh` block is a script.
// - A paragraph that begins with "Stop" and mentions Ctrl+C interrupts all running programs.
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { ReadmeProject } from '../e2e/readme-project.ts';
import { REPOSITORY, readDocument } from '../unit/docs/markdown.ts';
import { freePorts } from './free-ports.ts';

/** The page on jobs starts another project, which needs the npm registry, so test/ecosystem follows it. */
export const GUIDE_PAGES = readdirSync(join(REPOSITORY, 'docs/guide'))
  .filter((page) => page !== '10-jobs.md')
  .sort();

export class GuideReader {
  project;
  /** The commands that were not run, because they need the npm registry, a browser or Docker. */
  skipped = [];
  #ports;
  #programs = [];
  #dev;
  /** The length of the output of `npm run dev` at the latest edit, until the cluster has restarted. */
  #editedAt;
  /** The worker that a page means by each process id that it shows. */
  #workersByShownId = new Map();

  static async create() {
    const reader = new GuideReader();
    reader.project = await ReadmeProject.create();
    const [http, seed, admin] = await freePorts(3);
    reader.#ports = { 8080: http, 4001: seed, 9700: admin };
    const installed = { 'node_modules/rpcnet': { resolved: 'https://registry.npmjs.org/rpcnet/-/rpcnet-1.0.0.tgz' } };
    await reader.project.write('node_modules/.package-lock.json', JSON.stringify({ packages: installed }));
    return reader;
  }

  /** Makes the page's edits, runs its commands, and compares their output. */
  async follow(page) {
    const text = readDocument(`docs/guide/${page}`).replace(/(?<=127\.0\.0\.1:)\d+/g, (port) => this.#ports[port]);
    let paragraph = '';
    for (const [whole, language, block] of text.matchAll(/^```(\w+)\n([\s\S]*?)^```$|^.+$/gm))
      if (language === undefined) {
        paragraph = whole;
        if (/^Stop .*Ctrl\+C/.test(paragraph)) await this.#stopAll();
      } else if (language === 'console') await this.#followConsole(block);
      else if (language === 'sh') await this.project.run(`set -e; cd hello\n${block}`);
      else this.#edit(paragraph, block);
  }

  /** Waits until `npm run dev` has restarted the cluster with all edits. */
  async restarted() {
    if (this.#editedAt === undefined) return;
    const from = await this.#dev.waitFor('The dashboard is at', this.#editedAt, LIMIT_MS);
    for (const name of ['The gateway', 'worker-1', 'worker-2'])
      await this.#dev.waitFor(`${name} is ready`, from, LIMIT_MS);
    this.#editedAt = undefined;
  }

  /** The id of the worker's latest process. */
  processOf(workerId) {
    const output = this.#programs.map(({ stdout }) => stdout).join('');
    return Number([...output.matchAll(new RegExp(`${workerId} is ready.*kill -9 (\\d+)`, 'g'))].at(-1)[1]);
  }

  #edit(paragraph, code) {
    const [, name] = [...paragraph.matchAll(/`((?:src|page)\/[\w.]+)`/g)].at(-1) ?? assert.fail(paragraph);
    const path = join(this.project.folder, 'hello', name);
    mkdirSync(dirname(path), { recursive: true });
    const isWhole = !existsSync(path) || paragraph.includes('the whole file');
    writeFileSync(path, isWhole ? code : applyCode(readFileSync(path, 'utf8'), code, paragraph));
    if (name.startsWith('src/')) this.#editedAt ??= this.#dev?.stdout.length;
  }

  async #followConsole(block) {
    for (const [, workerId, id] of block.matchAll(/^(\S+) is ready.*kill -9 (\d+)/gm))
      this.#workersByShownId.set(id, workerId);
    if (!block.startsWith('$ ')) return waitForLines(this.#dev, block);
    for (const [, command, output] of block.matchAll(/^\$ (.*)\n((?:[^$].*\n)*)/gm)) {
      await this.restarted();
      if (/^(docker|npm install|npx vite)/.test(command)) this.skipped.push(command);
      else if (command.startsWith('npx rpcnet init')) await this.project.run('npx rpcnet init hello --no-install');
      else if (command.startsWith('kill')) await this.#kill(command);
      else await this.#run(command, output);
    }
  }

  async #run(command, output) {
    const admin = command === 'npm run dev' ? `RPCNET_ADMIN=127.0.0.1:${this.#ports[9700]}` : '';
    const settings = `export SEED=127.0.0.1:${this.#ports[4001]} PORT=${this.#ports[8080]} ${admin} ${ENVIRONMENT}`;
    const program = this.project.start(`cd hello; ${settings}; ${command}`);
    if (/npm (run dev|start)|dist\/(worker|gateway)/.test(command)) {
      this.#programs.push(program);
      if (admin) this.#dev = program;
      return waitForLines(program, output);
    }
    if (command.startsWith('curl -N')) {
      await program.waitFor('"number":2,', 0, LIMIT_MS);
      process.kill(this.processOf(/worker-\d/.exec(program.stdout)[0]), 'SIGKILL');
    }
    assert.equal(await program.ended, /^breaking:/m.test(output) ? 1 : 0, program.printed);
    // At a terminal, curl prints no progress. Its server-sent events are shown without their empty lines.
    const printed = command.startsWith('curl') ? program.stdout.replaceAll('\n\n', '\n') : program.printed;
    assert.match(printed.trim(), new RegExp(`^${patternOf(output.trim())}$`));
  }

  async #kill(command) {
    const id = this.processOf(this.#workersByShownId.get(/\d+$/.exec(command)[0]));
    process.kill(id, command.includes('-9') ? 'SIGKILL' : 'SIGTERM');
    // A reader types the next command later than a worker stops.
    while ((await this.project.try(`kill -0 ${id}`)).status === 0) await sleep(50);
  }

  async #stopAll() {
    await this.restarted();
    this.#dev = undefined;
    for (const program of this.#programs.splice(0)) {
      program.interrupt();
      await program.ended;
    }
  }
}

/** Programs that run together print their lines in any order. */
async function waitForLines(program, output) {
  const deadline = AbortSignal.timeout(LIMIT_MS);
  for (const line of output.trim().split('\n'))
    while (!new RegExp(patternOf(line)).test(program.printed)) {
      assert.ok(!deadline.aborted, `${program.command} did not print "${line}", but:\n${program.printed}`);
      await sleep(50);
    }
}

/** Process ids, times and the choice between the first two workers differ from run to run. */
function patternOf(shown) {
  return shown
    .replace(/[.*+?^${}()|[\]\\]/g, '\\$&')
    .replace(/\n?…\n?/g, '[^]*')
    .replace(/(?<=kill -9 )\d+|\d+\\\.\d+(?= s|ms)/g, '[\\d.]+')
    .replace(/worker-[12](?! is ready)/g, 'worker-[12]');
}

/**
 * Imports go to the top, in place of an import of the same first name. If the paragraph says "replace", the other code
 * takes the place of each statement that begins like one of its own. Otherwise it follows the last method or route.
 */
function applyCode(file, block, paragraph) {
  const imports = block.match(/^import .*\n/gm) ?? [];
  const code = block.replace(/^import .*\n+/gm, '');
  const removed = [/remove the import of `(\w+)`/.exec(paragraph)?.[1], ...imports.map(importedName)];
  const text =
    imports.join('') + file.replace(/^import .*\n/gm, (line) => (removed.includes(importedName(line)) ? '' : line));
  if (code === '') return text;
  if (!/replace/i.test(paragraph))
    return text.replace(/^( {2}};\n}\n(?![\s\S])|}\n(?![\s\S])|\n\/\/ At a shutdown)/m, (end) => code + end);
  const [indent] = /^ */.exec(code);
  const heads = code.match(
    new RegExp(`^${indent}(export \\w+ \\w+|const \\w+|gateway\\.route\\('.*?'|\\w+[:(])`, 'gm'),
  );
  const marked = heads.reduce((result, head) => {
    const rest = head.startsWith('export') ? '.*\\n' : `(.*[;,]\\n|.*\\n([^]*?\\n)??${indent}[\\]}].*\\n)`;
    return result.replace(new RegExp(`^( *\\/\\*\\*.*\\n)?${head.replace(/[.(]/g, '\\$&')}${rest}`, 'm'), '\0\n');
  }, text);
  assert.ok(marked.includes('\0\n'), `nothing to replace with:\n${code}`);
  return marked.replace('\0\n', () => code).replaceAll('\0\n', '');
}

function importedName(line) {
  return /^import (?:type )?\{? ?(\w+)/.exec(line)[1];
}

/** A committer for git, and the report that `node --test` prints at a terminal. */
const ENVIRONMENT = [
  'GIT_CONFIG_GLOBAL=/dev/null',
  ...['AUTHOR', 'COMMITTER'].map((role) => `GIT_${role}_NAME=Test GIT_${role}_EMAIL=test@example.com`),
  'NODE_OPTIONS=--test-reporter=spec',
].join(' ');
const LIMIT_MS = 90_000;
