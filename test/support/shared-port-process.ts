import cluster from 'node:cluster';
import { setTimeout as pause } from 'node:timers/promises';
import { isMainThread, parentPort, threadId, Worker } from 'node:worker_threads';
import { rawMethod } from '../../src/codecs/layout/method.ts';
import { Server } from '../../src/node/server.ts';
import type { ServerOptions } from '../../src/rpc/server/server-options.ts';
import { codeOf, scenarioInput } from './child-scenario.ts';

/** What a test hands to this script. */
export interface SharedPortInput {
  readonly address: string;
  readonly options: ServerOptions;
  /** Who listens: this process, two threads of it, or two workers of `node:cluster`. */
  readonly by: 'process' | 'threads' | 'cluster';
}

/**
 * Prints the address of each server once it listens, or the code of its error. The servers close when standard input ends, and give their calls time.
 *
 * `Test.work` keeps the core busy for as many milliseconds as it is told and returns who did it; `Test.ticks` sends that again and again.
 */
const { address, options, by } = scenarioInput() as SharedPortInput;

/** This script again; threads do not take over what makes Node.js read TypeScript. */
const THREAD = `import('tsx/esm/api').then(({ register }) => (register(), import(${JSON.stringify(import.meta.url)})));`;
const print = (message: unknown): void => console.log(JSON.stringify(message));

if (by === 'threads' && isMainThread) {
  for (let i = 0; i < 2; i += 1) {
    const thread = new Worker(THREAD, { eval: true }).on('message', print);
    process.stdin.on('end', () => thread.postMessage('close'));
  }
  process.stdin.resume();
} else if (by === 'cluster' && cluster.isPrimary) {
  for (let i = 0; i < 2; i += 1) {
    const worker = cluster.fork().on('message', print);
    process.stdin.on('end', () => worker.send('close'));
  }
  process.stdin.resume();
} else {
  await serve();
}

async function serve(): Promise<void> {
  const name = `${process.pid}/${threadId}`;
  const server = new Server(options);
  server.registerRaw('Test.work', (ms) => {
    const until = performance.now() + Number(String(ms));
    while (performance.now() < until);
    return Buffer.from(name);
  });
  server.registerMethod({
    kind: 'serverStreaming',
    method: rawMethod('Test.ticks', 'serverStreaming'),
    async *handle(_request: Uint8Array) {
      for (;;) {
        yield Buffer.from(name);
        await pause(5);
      }
    },
  });
  const close = (): void => {
    void server.close().then(() => process.disconnect?.());
  };
  const result = await server.listen(address).catch((error) => codeOf(Promise.reject(error)));
  if (parentPort !== null) parentPort.once('message', close).postMessage(result);
  else if (process.send !== undefined) process.once('message', close).send?.(result);
  else {
    print(result);
    process.stdin.on('end', close).resume();
  }
}
