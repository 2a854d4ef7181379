/** Runs ffmpeg or ffprobe for a job, so that it outlasts a request to shut down, but never the worker. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { RpcError } from 'rpcnet';
import { serviceError } from './failures.ts';

export class Program {
  /** The lines of its standard error. */
  readonly log: string[] = [];
  /** Known once `lines` has ended. */
  exitCode: number | null = null;
  readonly #name: string;
  readonly #args: string[];
  readonly #signal: AbortSignal;

  constructor(name: string, args: string[], signal: AbortSignal) {
    this.#name = name;
    this.#args = args;
    this.#signal = signal;
  }

  /**
   * Runs the program, and yields the lines of its standard output.
   *
   * @throws RpcError `UNAVAILABLE` if a signal has stopped it, so that the job runs again
   */
  async *lines(): AsyncGenerator<string> {
    // In a process group of its own, the program does not get the Ctrl+C that asks the worker to
    // finish its job. On Windows, that option would open a window.
    const detached = process.platform !== 'win32';
    const child = spawn(this.#name, this.#args, { signal: this.#signal, killSignal: 'SIGKILL', detached });
    const guard = detached && child.pid !== undefined ? killWithThisProcess(child.pid) : undefined;
    child.on('exit', () => guard?.kill('SIGKILL'));
    const closed = once(child, 'close');
    // The error of a cancelled run is thrown below, or not at all if the reader has left.
    closed.catch(() => {});
    createInterface(child.stderr).on('line', (line) => this.#addToLog(line));
    try {
      yield* createInterface(child.stdout);
      await closed;
    } finally {
      child.kill('SIGKILL');
    }
    this.exitCode = child.exitCode;
    if (this.#wasStopped(child)) throw new RpcError('UNAVAILABLE', `A signal has stopped ${this.#name}`);
    if (child.signalCode) throw serviceError('The converter has crashed.', child.signalCode);
  }

  #addToLog(line: string): void {
    this.log.push(line);
    // A damaged file can cause a message for each frame. The first and the last ones are enough.
    if (this.log.length > MAX_LOG_LINES) this.log.splice(MAX_LOG_LINES / 2, 1);
  }

  /** ffmpeg catches SIGINT and SIGTERM. It then exits with 255, or with an error if it was still opening the file. */
  #wasStopped({ exitCode, signalCode }: ChildProcess): boolean {
    if (signalCode) return ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGKILL'].includes(signalCode);
    return exitCode === 255 || this.log.some((line) => line.endsWith('Immediate exit requested'));
  }
}

/** Starts a shell that waits for the end of its input, which comes even if this process is killed. */
function killWithThisProcess(pid: number): ChildProcess {
  const guard = spawn('/bin/sh', ['-c', `read line; kill -9 ${pid}`], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  });
  return guard.on('error', console.error);
}

const MAX_LOG_LINES = 2_000;
