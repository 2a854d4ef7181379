import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { describe, it } from 'node:test';
import { freePorts } from '../support/free-ports.ts';
import { filesOf } from '../support/manual-files.ts';
import { codeBlocks, readDocument } from '../unit/docs/markdown.ts';
import { ReadmeProject, type RunningProgram } from './readme-project.ts';

const CERTS = 'npx rpcnet certs';
const GENERATE = `${CERTS} && npx rpcnet-gen --input . --output generated`;
/** The tutorial's other way to a certificate. */
const OPENSSL = codeBlocks(readDocument('examples/cluster/tutorial.md'), 'sh')[0] ?? '';

describe('a reader who follows a page word by word sees what it shows', { concurrency: 2 }, () => {
  for (const [page, preparation, program] of [
    ['examples/cluster/tutorial.md', 'true'],
    ['examples/cluster/tutorial.md', OPENSSL, 'openssl'],
    ['docs/how-to/streams.md', CERTS],
    ['docs/how-to/microservices.md', CERTS],
    ['docs/how-to/cache.md', CERTS],
    ['docs/how-to/threads.md', CERTS],
    ['docs/how-to/membership.md', 'true'],
    ['docs/how-to/http.md', GENERATE, 'curl'],
    ['docs/how-to/interceptors.md', GENERATE],
    ['docs/reference/limits.md', GENERATE],
  ] as const) {
    const skip =
      program !== undefined && spawnSync(program, ['--help']).error !== undefined && `${program} is not installed`;
    it(program ? `${page}, with ${program}` : page, { skip }, async (context) => {
      const project = await ReadmeProject.create();
      context.after(() => project.close());
      await project.write('package.json', '{ "type": "module" }');
      const files = [...filesOf(page, { hasContinuations: false })];
      const [text = '', ...codes] = await withFreePorts([readDocument(page), ...files.map(([, code]) => code)]);
      for (const [index, [path]] of files.entries()) await project.write(path, codes[index] ?? '');
      await project.run(preparation);
      const reader = new Reader(project);
      // The installation needs the network: ecosystem/compatibility does it.
      for (const [, sentence = '', block = ''] of text.matchAll(/^(.*)\n\n```console\n([^`]*)\n/gm))
        if (!block.includes('npm install') && !(preparation === OPENSSL && block.includes(CERTS)))
          await reader.follow(block.split('\n'), /terminal (\d)/.exec(sentence)?.[1]);
    });
  }
});

/** Types what a block says into the terminal that the sentence before it names, and waits for its output. Commands without a terminal run to their end. */
class Reader {
  readonly #project: ReadmeProject;
  readonly #terminals = new Map<string | undefined, { readonly program: RunningProgram; seen: number }>();
  /** The real process for each one in the page. */
  readonly #processes = new Map<string, string | undefined>();

  constructor(project: ReadmeProject) {
    this.#project = project;
  }

  async follow(lines: readonly string[], name: string | undefined): Promise<void> {
    const [first = ''] = lines;
    if (first.startsWith('$ ')) {
      const command = first.slice(2).replace(/(?<=^kill -9 )\d+/, (shown) => String(this.#processes.get(shown)));
      this.#terminals.set(name, {
        program: this.#project.start(name === undefined ? command : `exec env ${command}`),
        seen: 0,
      });
    }
    const terminal = this.#terminals.get(name);
    assert.ok(terminal, `nothing runs in terminal ${name}`);
    const { program } = terminal;
    if (first === '^C') program.interrupt();
    for (const line of lines.filter((line) => !/^(\$ |\^C|…)/.test(line))) {
      const shown = /process (\d+)/.exec(line)?.[1];
      for (const part of `${line}\n`.split(/(?<=task-|process )\d+/))
        terminal.seen = await program.waitFor(part, terminal.seen);
      // Under npx, the process that prints is not the one that was started.
      if (shown !== undefined)
        this.#processes.set(shown, /.*process (\d+)/s.exec(program.stdout.slice(0, terminal.seen))?.[1]);
    }
    if (name === undefined || first === '^C') assert.equal(await program.ended, 0, program.printed);
  }
}

async function withFreePorts(texts: readonly string[]): Promise<string[]> {
  const shown = [...new Set(texts.join().match(/127\.0\.0\.1:\d+/g))];
  const ports = await freePorts(shown.length);
  return texts.map((text) =>
    text.replace(/127\.0\.0\.1:[1-9]\d*/g, (address) => `127.0.0.1:${ports[shown.indexOf(address)]}`),
  );
}
