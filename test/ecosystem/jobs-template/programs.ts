// The project that `rpcnet init --template jobs` writes, with links to the packages of this checkout.
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { RunningProgram } from '../../e2e/readme-project.ts';
import { REPOSITORY } from '../../unit/docs/markdown.ts';
import { shell } from '../shell.ts';

/** Builds the project, and starts and kills its programs by name. */
export class Programs {
  readonly folder: string = mkdtempSync(join(tmpdir(), 'jobs-template-'));
  readonly #commands = new Map<string, string>();
  readonly #running = new Map<string, RunningProgram>();

  build(): void {
    const { folder } = this;
    for (const name of ['shared', 'jobs']) cpSync(join(REPOSITORY, 'templates', name), folder, { recursive: true });
    mkdirSync(join(folder, 'node_modules'));
    symlinkSync(REPOSITORY, join(folder, 'node_modules/rpcnet'));
    for (const name of ['@types', 'ioredis', 'jose'])
      symlinkSync(join(REPOSITORY, 'node_modules', name), join(folder, 'node_modules', name));
    this.run(`node ${REPOSITORY}/dist/cli/rpcnet.js certs && node ${REPOSITORY}/dist/cli/rpcnet-gen.js --input src`);
    this.run('tsc && npm run build:page');
  }

  /** Runs a command in the project, with the tools of this checkout. */
  run(command: string): void {
    shell(`export PATH="${REPOSITORY}/node_modules/.bin:$PATH" && ${command}`, this.folder);
  }

  define(name: string, command: string): void {
    this.#commands.set(name, command);
  }

  /** Resolves when the program is ready. */
  async start(name: string, variables = ''): Promise<void> {
    const program = new RunningProgram(`${variables} exec ${this.#commands.get(name)}`, this.folder);
    this.#running.set(name, program);
    await program.waitFor(name === 'redis' ? 'Ready to accept' : 'is ready', 0, 90_000);
  }

  get(name: string): RunningProgram | undefined {
    return this.#running.get(name);
  }

  async kill(name: string): Promise<void> {
    this.get(name)?.kill();
    await this.get(name)?.ended;
    this.#running.delete(name);
  }

  async close(): Promise<void> {
    for (const name of [...this.#running.keys()]) await this.kill(name);
    rmSync(this.folder, { recursive: true, force: true });
  }
}
