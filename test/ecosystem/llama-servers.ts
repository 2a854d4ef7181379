import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { RunningProgram } from '../e2e/readme-project.ts';
import { freePorts } from '../support/free-ports.ts';

const FOLDER = resolve(process.env.RPCNET_LLAMA ?? '');
const LLAMA_SERVER = join(FOLDER, 'bin/llama-server');
const MODEL_FILE = join(FOLDER, 'model.gguf');
const FLAGS =
  '--alias smol --host 127.0.0.1 --offline --no-ui --threads 1 --poll 0 --ctx-size 2048 --parallel 2 --context-shift';

/** Skips a test where llama.cpp is not installed. */
export const NEEDS_LLAMA: { readonly skip: string | false } = {
  skip:
    !(existsSync(LLAMA_SERVER) && existsSync(MODEL_FILE)) &&
    'RPCNET_LLAMA names no folder with llama.cpp and its model: see scripts/llama/install.sh',
};

/** Real llama.cpp servers with the model `smol`, and the programs that a test runs beside them. */
export class LlamaServers {
  readonly #programs: RunningProgram[] = [];
  readonly #byUrl = new Map<string, RunningProgram>();
  #killed: RunningProgram | undefined;

  /** Returns the URLs of the servers when they are healthy. */
  async start(count: number, flags = ''): Promise<string[]> {
    for (const port of await freePorts(count))
      this.#byUrl.set(
        `http://127.0.0.1:${port}`,
        this.run(`exec "${LLAMA_SERVER}" --model "${MODEL_FILE}" --port ${port} ${FLAGS} ${flags}`),
      );
    await this.#untilHealthy();
    return [...this.#byUrl.keys()];
  }

  /** Starts a program that ends with the servers. */
  run(command: string, folder: string = FOLDER): RunningProgram {
    const program = new RunningProgram(command, folder);
    this.#programs.push(program);
    return program;
  }

  /** The server that is generating. */
  async findBusy(): Promise<RunningProgram | undefined> {
    for (const [url, server] of this.#byUrl) {
      const slots = (await (await fetch(`${url}/slots`)).json()) as { is_processing: boolean }[];
      if (slots.some((slot) => slot.is_processing)) return server;
    }
    return undefined;
  }

  async killBusy(): Promise<void> {
    this.#killed = await this.findBusy();
    assert.ok(this.#killed, 'no server was generating');
    this.#killed.kill();
  }

  async restartKilled(): Promise<void> {
    const [url, killed] =
      [...this.#byUrl].find(([, server]) => server === this.#killed) ?? assert.fail('no server was killed');
    await killed.ended;
    this.#byUrl.set(url, this.run(killed.command));
    await this.#untilHealthy();
  }

  /** Polls for something. @throws Error with what the programs printed */
  async until<T>(what: string, find: () => Promise<T | false | undefined> | T | undefined): Promise<T> {
    for (const endMs = performance.now() + 30_000; performance.now() < endMs; await sleep(50)) {
      const found = await find();
      if (found) return found;
    }
    const printed = this.#programs.map(({ command, printed }) => `${command}\n${printed.slice(-1_000)}`);
    throw new Error(`Waited 30 s for ${what}. The processes last printed:\n${printed.join('\n')}`);
  }

  /** Waits out a gateway's first `--wait` seconds, in which an unknown model gets 503 instead of 404. */
  async untilModelsAreFinal(baseURL: string, apiKey = 'unused'): Promise<void> {
    await this.until('a gateway that expects no more models', async () => {
      const response = await fetch(`${baseURL}/models/unknown`, { headers: { authorization: `Bearer ${apiKey}` } });
      await response.body?.cancel();
      return response.status === 404;
    });
  }

  close(): void {
    for (const program of this.#programs) program.kill();
  }

  async #untilHealthy(): Promise<void> {
    for (const url of this.#byUrl.keys())
      await this.until(`a healthy server at ${url}`, () =>
        fetch(`${url}/health`).then(
          ({ ok }) => ok,
          () => false,
        ),
      );
  }
}
