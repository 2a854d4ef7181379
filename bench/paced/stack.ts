import { setTimeout as sleep } from 'node:timers/promises';
import { BenchProcess } from '../shared/bench-process.ts';
import type { BenchIdentity } from '../shared/contender.ts';
import type { MemoryUse } from '../shared/memory.ts';
import { timeNewClients } from '../shared/new-clients.ts';
import type { StackCommand } from './stack-process.ts';
import { TokenReaders } from './token-readers.ts';

/** What carries tokens from a worker through a gateway, as the tables name it. */
export const STACK_NAMES = {
  'rpcnet-quic': 'RpcNet on QUIC',
  'rpcnet-tls': 'RpcNet on TLS',
  'grpc-js': 'grpc-js',
  floor: 'node:http alone',
} as const;

export type StackId = keyof typeof STACK_NAMES;

/** What was measured while streams ran. Times are in microseconds. */
export interface TokenFigures {
  readonly tokensPerSecond: number;
  /** CPU for each token. */
  readonly workerUs: number;
  readonly gatewayUs: number;
  /** The delay of a token. */
  readonly p50Us: number;
  readonly p99Us: number;
  /** The median time from a new client's connection to its first token. */
  readonly newClientUs: number;
}

/** A worker process and a gateway process. */
export class Stack {
  readonly #worker: BenchProcess<StackCommand>;
  readonly #gateway: BenchProcess<StackCommand>;
  #port = 0;
  #name = '';

  constructor(nodeOptions: readonly string[]) {
    this.#worker = new BenchProcess('paced/stack', nodeOptions);
    this.#gateway = new BenchProcess('paced/stack', nodeOptions);
  }

  async start(stack: StackId, identity: BenchIdentity): Promise<void> {
    this.#name = STACK_NAMES[stack];
    const worker = (await this.#worker.ask({ kind: 'work', stack, identity })) as string;
    this.#port = (await this.#gateway.ask({ kind: 'serve', stack, identity, worker })) as number;
  }

  /** Keeps so many streams open while `task` runs. */
  async withStreams<T>(streams: number, pauseMs: number, task: (readers: TokenReaders) => Promise<T>): Promise<T> {
    const readers = new TokenReaders();
    try {
      await readers.open(this.#port, streams, pauseMs);
      return await task(readers);
    } catch (cause) {
      throw new Error(`${this.#name} has failed with ${streams} streams`, { cause });
    } finally {
      readers.close();
      // The handlers end at their next token.
      await sleep(pauseMs + CLOSE_MS);
    }
  }

  async measure(readers: TokenReaders, ms: number): Promise<TokenFigures> {
    const [workerBefore, gatewayBefore] = await this.#ask<number>('cpu');
    const startedAt = performance.now();
    readers.clear();
    const request = 'GET /?pauseMs=1 HTTP/1.1\r\nHost: gateway\r\n\r\n';
    const newClientMs = await timeNewClients({ port: this.#port, request, token: 'data: "', ms });
    const [worker, gateway] = await this.#ask<number>('cpu');
    readers.check();
    const { tokens, delays } = readers;
    return {
      tokensPerSecond: (tokens / (performance.now() - startedAt)) * 1_000,
      workerUs: (worker - workerBefore) / tokens,
      gatewayUs: (gateway - gatewayBefore) / tokens,
      p50Us: delays.percentile(0.5),
      p99Us: delays.percentile(0.99),
      newClientUs: 1_000 * newClientMs,
    };
  }

  /** Of the worker and of the gateway. Needs `--expose-gc`. */
  memory(): Promise<[MemoryUse, MemoryUse]> {
    return this.#ask('memory');
  }

  async end(): Promise<void> {
    await Promise.all([this.#gateway.end(), this.#worker.end()]);
  }

  #ask<T>(kind: 'cpu' | 'memory'): Promise<[T, T]> {
    return Promise.all([this.#worker.ask({ kind }), this.#gateway.ask({ kind })]) as Promise<[T, T]>;
  }
}

const CLOSE_MS = 150;
