/** A service whose calls crash or hang their thread on request. Each handler first writes its request into the file `book`. */
import { appendFileSync, existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { type AnyMethod, rawMethod } from '../../../src/codecs/layout/method.ts';
import { batched } from '../../../src/rpc/server/batched.ts';
import type { ServiceRegistration } from '../../../src/rpc/services/service.ts';

export const RUN: AnyMethod = rawMethod('Sick.run');
export const BATCH: AnyMethod = rawMethod('Sick.batch');
/** Yields its request, acts on it, and yields `end`. */
export const STREAM: AnyMethod = rawMethod('Sick.stream', 'serverStreaming');
export const JOIN: AnyMethod = rawMethod('Sick.join', 'clientStreaming');
export const ECHO: AnyMethod = rawMethod('Sick.echo', 'bidirectional');

export function sickService(book: string): ServiceRegistration {
  /** A request is a list of steps, with spaces between them. Other words are ignored. */
  const act = async (request: Uint8Array): Promise<Uint8Array> => {
    const text = String(Buffer.from(request));
    appendFileSync(book, `${text}\n`);
    for (const step of text.split(' ')) {
      if (step === 'block')
        while (!existsSync(`${book}.open`)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
      if (step === 'spin') for (;;);
      if (step === 'hang') await new Promise(() => undefined);
      if (step === 'exit') process.exit(3);
      if (step === 'reject') await new Promise(() => void Promise.reject(new Error('out of luck')));
      if (step === 'throw') await new Promise(() => setImmediate(() => JSON.parse('{')));
      if (step === 'print') for (const line of [1, 2, 3]) print(line);
      if (step === 'flood') for (let line = 0; line < 20_000; line++) process.stderr.write(`${line}\n`);
      if (step === 'onExit') process.on('exit', (code) => print(`exit ${code}`));
      if (step === 'onBeforeExit') process.once('beforeExit', () => sleep(50).then(() => print('exported')));
      if (step === 'slowExit') process.on('exit', () => flushSlowly(book));
    }
    return request;
  };
  async function* stream(request: Uint8Array): AsyncGenerator<Uint8Array> {
    yield request;
    await act(request);
    yield Buffer.from('end');
  }
  async function* echo(requests: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const request of requests) yield act(request);
  }
  const join = async (requests: AsyncIterable<Uint8Array>): Promise<Uint8Array> => {
    const all: Uint8Array[] = [];
    for await (const request of echo(requests)) all.push(request);
    return Buffer.concat(all);
  };
  const batch = batched({ maxItems: 4, maxWaitMs: 0 }, (requests: readonly Uint8Array[]) =>
    Promise.all(requests.map(act)),
  );
  const methods = [
    { kind: 'unary', method: RUN, handle: act },
    { kind: 'unary', method: BATCH, handle: batch },
    { kind: 'serverStreaming', method: STREAM, handle: stream },
    { kind: 'clientStreaming', method: JOIN, handle: join },
    { kind: 'bidirectional', method: ECHO, handle: echo },
  ] as const;
  return { name: 'Sick', methods };
}

function flushSlowly(book: string): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_500);
  appendFileSync(book, 'flushed\n');
}

function print(value: unknown): void {
  for (const stream of [process.stdout, process.stderr]) stream.write(`${JSON.stringify(value)}\n`);
}

export default sickService;
