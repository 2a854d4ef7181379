// A server with all defaults, which watches its own event loop and memory.
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { HttpGateway } from '../../src/http.ts';
import { type Interceptor, Server } from '../../src/index.ts';
import type { AnyMethod } from '../../src/wire/method.ts';
import { answerCommands } from '../answer-commands.ts';
import { type Row, type VictimHandler, victimMethods, victimService } from './generated/victim/index.ts';
import { schemas } from './schemas.ts';

export type VictimCommand =
  | {
      readonly kind: 'listen';
      readonly cert: string;
      readonly key: string;
      readonly interceptorMs: number;
      readonly isReading: boolean;
      readonly keptRows: number;
    }
  | { readonly kind: 'report' };

export interface VictimAddresses {
  readonly address: string;
  readonly httpPort: number;
}

/** What has happened since the server began to listen. */
export interface Harm {
  /** The longest time for which the event loop was blocked. */
  readonly stallMs: number;
  /** Growth of heap and buffers that the garbage collector cannot free. */
  readonly heldBytes: number;
  /** The highest growth of the process, garbage included. */
  readonly peakBytes: number;
}

const ignoring = (methods: object) => Object.fromEntries(Object.keys(methods).map((name) => [name, () => undefined]));
const service = victimService({
  ...(ignoring(victimMethods) as unknown as VictimHandler),
  async keep(value, { signal }) {
    await once(signal, 'abort');
    value.length = 0;
  },
  async upload(values) {
    for await (const value of values) await sleep(200, value);
  },
  async keepFirst(values, { signal }) {
    for await (const value of values) {
      await once(signal, 'abort');
      value.length = 0;
    }
  },
  // Each in a turn of its own.
  recite: (length) => sleep(recited++ % 1_500).then(() => 'x'.repeat(length)),
  download: async (bytes) => new Uint8Array(bytes),
  fetch: () => sleep(500, MEGABYTE),
  async *broadcast() {
    nextBroadcast ??= sleep(1_000, MEGABYTE);
    yield await nextBroadcast;
  },
  list,
  compute: () => Promise.resolve().then(compute),
  async consume(values) {
    for await (const _ of values) compute();
  },
  async *produce() {
    for (; ; compute()) yield true;
  },
  async *count() {
    for (;;) yield 1;
  },
  async *subscribe({ signal }) {
    yield 'hello';
    await once(signal, 'abort');
  },
});

async function list(count: number): Promise<Row[]> {
  nextListing ??= sleep(100).then(() => (nextListing = undefined));
  await nextListing;
  if (listed.length !== count) listed = rows.slice(0, count);
  return listed;
}

function compute(): void {
  for (const until = performance.now() + 0.25; performance.now() < until; );
}

const MEGABYTE = new Uint8Array(1_000_000).fill(1);

const rows: Row[] = [];
let recited = 0;
let nextBroadcast: Promise<Uint8Array> | undefined;
let listed: Row[] = [];
let nextListing: Promise<unknown> | undefined;
let report: () => Promise<Harm>;

answerCommands(async (command: VictimCommand): Promise<VictimAddresses | Harm> => {
  if (command.kind === 'report') return report();
  const { cert, key, interceptorMs, isReading, keptRows } = command;
  for (let id = 0; id < keptRows; id++) rows.push({ id, name: `user ${id}`, score: id / 3, tags: ['new'] });
  const slow: Interceptor = (next) => async (call) => {
    await sleep(interceptorMs);
    return next(isReading ? { ...call } : call);
  };
  const server = new Server({ cert, key, interceptors: interceptorMs > 0 ? [slow] : [] });
  server.register(service).register(schemas.implement(ignoring(schemas.methods) as never));
  const gateway = new HttpGateway(service);
  for (const method of Object.values(victimMethods) as AnyMethod[]) if (method.kind === 'unary') gateway.route(`/${method.name}`, method);
  const http = createServer(gateway.listener).listen(0, '127.0.0.1');
  await once(http, 'listening');
  const address = await server.listen('127.0.0.1:0');
  report = await watch();
  return { address, httpPort: (http.address() as AddressInfo).port };
});

async function watch(): Promise<() => Promise<Harm>> {
  const heldBefore = await liveBytes();
  const before = process.memoryUsage.rss();
  const worst = { stallMs: 0, peakBytes: 0 };
  let last = performance.now();
  const timer = setInterval(() => {
    worst.stallMs = Math.max(worst.stallMs, performance.now() - last);
    worst.peakBytes = Math.max(worst.peakBytes, process.memoryUsage.rss() - before);
    last = performance.now();
  }, 1);
  return async () => {
    await sleep(5);
    clearInterval(timer);
    return { ...worst, heldBytes: Math.max(0, (await liveBytes()) - heldBefore) };
  };
}

/** Buffers are freed a little after the collection that finds them. */
async function liveBytes(): Promise<number> {
  globalThis.gc?.();
  await sleep(20);
  globalThis.gc?.();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}
