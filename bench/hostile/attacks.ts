import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect as connectTcp } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from 'node:tls';
import type { Client } from '../../src/index.ts';
import { FrameBuffer, FrameFlag, FrameType } from '../../src/wire/frame.ts';
import { writeHelloFrames } from '../../src/wire/hello.ts';
import { NO_METADATA } from '../../src/wire/metadata.ts';
import type { AnyMethod } from '../../src/wire/method.ts';
import { writeRequestHead } from '../../src/wire/payloads.ts';
import { victimMethods as methods } from './generated/victim/index.ts';
import { encode, findMost, isWithinBudget } from './messages.ts';
import { RecordClient, splitClientHello } from './record-client.ts';
import type { VictimAddresses } from './victim-process.ts';

export interface Target extends VictimAddresses {
  readonly client: Client;
  readonly ca: string;
}

/** What one connection does to a server. The harm is measured when `run` has resolved. */
export interface Attack {
  run(target: Target): Promise<unknown>;
  /** The server has an interceptor that takes so long. */
  readonly interceptorMs?: number;
  /** Then that interceptor reads the request itself. */
  readonly isReading?: boolean;
  /** The application keeps so many objects, which makes each full garbage collection slow. */
  readonly keptRows?: number;
}

const parts = (count: number, bytes = 0): Uint8Array[] => new Array(count).fill(new Uint8Array(bytes));

/** Nearly all that one message may cost. A larger one would only be refused. */
const COSTLY = parts(await findMost((count) => isWithinBudget([methods.parts, () => ({ value: parts(count) })], 0)));

/** Three bytes say that 2 MiB follow. */
const HUGE_NAME = Buffer.concat([Buffer.from([0xff, 0xff, 0x7f]), randomBytes(2 ** 21 - 1)]);

/** Attacks with many messages. */
export const FLOODS: Readonly<Record<string, Attack>> = {
  'costly requests': calls(60, methods.parts, COSTLY),
  'costly requests behind an interceptor': { ...calls(60, methods.keep, COSTLY), interceptorMs: 300 },
  'costly requests that an interceptor reads late': { ...calls(60, methods.parts, COSTLY), interceptorMs: 300, isReading: true },
  'costly requests that handlers keep': calls(200, methods.keep, COSTLY),
  'small requests that handlers keep': calls(5_000, methods.keep, parts(1_000)),
  'large requests that handlers keep': calls(100, methods.keep, parts(1, 4_000_000)),
  'requests that wait in an interceptor': { ...calls(2_500, methods.keep, parts(1, 240_000)), interceptorMs: 60_000 },
  'streams of costly messages': uploads(50, methods.upload, COSTLY),
  'as many streams of small messages as fit': uploads(150, methods.upload, parts(1_000)),
  'more streams of small messages than fit': uploads(250, methods.upload, parts(1_000)),
  'streams of large messages': uploads(100, methods.upload, parts(1, 2_000_000)),
  'thousands of tiny calls, then large messages of streams': flood(13_000, ({ client }, index) =>
    index < 300 ? client.unary(methods.keepFirst, late(parts(1, 100_000))) : client.stream(methods.subscribe, undefined).next(),
  ),
  'silent subscriptions': flood(16_384, ({ client }) => client.stream(methods.subscribe, undefined).next()),
  'a stream of tiny items': downloads(8, methods.count),
  'thousands of streams of tiny items': downloads(16_000, methods.count),
  'handlers that compute after an await': flood(16_000, ({ client }) => client.unary(methods.compute, undefined)),
  'handlers that compute for each item that they get': uploads(500, methods.consume, true),
  'handlers that compute for each item that they send': downloads(500, methods.produce),
  'requests for layouts, with huge names that are not UTF-8': flood(10, ({ client }) => client.callRaw('rpcnet.layout', HUGE_NAME)),
  'malformed requests': unread(100_000, methods.text, Buffer.from([99])),
  'requests that are begun and cancelled, after a large one': { ...abandoned(50_000, methods.parts), keptRows: 1_000_000 },
  'small answers, never read': unread(16_000, methods.download, encode([methods.download, (bytes) => ({ bytes })], 16_000)),
  'answers of text, never read': unread(3_400, methods.recite, encode([methods.recite, (length) => ({ length })], 16_378)),
  'small answers that take time, never read': {
    ...unread(16_000, methods.download, encode([methods.download, (bytes) => ({ bytes })], 16_000)),
    interceptorMs: 500,
  },
  'large answers that take time, never read': {
    ...unread(16_000, methods.download, encode([methods.download, (bytes) => ({ bytes })], 1_000_000)),
    interceptorMs: 500,
  },
  'large answers of slow handlers, never read': unread(16_000, methods.fetch, Buffer.alloc(0)),
  'a broadcast above the maxMessageBytes of the client': bare(requests(5_000, methods.broadcast, Buffer.alloc(0)), 1_024),
  'large answers, never read': unread(16_000, methods.download, encode([methods.download, (bytes) => ({ bytes })], 1_000_000)),
  'large lists after many short ones': lists(600, 35_000),
  'thousands of lists after many short ones': lists(5_000, 400),
  'HTTP body with more different keys than are decoded': {
    run({ httpPort }) {
      const object = (at: number) => Object.fromEntries(Array.from({ length: 16 }, (_, index) => [`k${at}.${index}`, true]));
      const body = JSON.stringify({ value: Array.from({ length: 1_330 }, (_, at) => object(at)) });
      const headers = { 'content-type': 'application/json' };
      return fetch(`http://127.0.0.1:${httpPort}/${methods.records.name}`, { method: 'POST', headers, body });
    },
  },
  'TLS key updates': records((client) => client.keyUpdate()),
  'TLS records of one byte': records((client, at) => client.data([unknownFrames(at)])),
  'TLS records of one byte, after an error': records((client) => client.data([255])),
  'TLS records that are mostly empty': records((client, at) => client.data(at % 32 === 0 ? [unknownFrames(at / 32)] : [])),
  'TLS handshake in records of one byte': {
    async run({ address }) {
      const socket = connectTcp(portOf(address), '127.0.0.1').on('error', () => undefined);
      socket.unref().write(splitClientHello(130_000));
      await sleep(FLOOD_MS);
    },
  },
};

function calls(count: number, method: AnyMethod, value: unknown): Attack {
  const bytes = encode([method, () => ({ value })], 0);
  return flood(count, ({ client }) => client.callRaw(method.name, bytes));
}

function uploads(count: number, method: AnyMethod, value: unknown): Attack {
  async function* endless(): AsyncGenerator<unknown> {
    for (;;) yield value;
  }
  return flood(count, ({ client }) => client.unary(method, endless()));
}

function downloads(count: number, method: AnyMethod): Attack {
  return flood(count, async ({ client }) => {
    for await (const _ of client.stream(method, undefined));
  });
}

/** After short lists, the server expects short ones and starts all handlers at once. The client does not decode them. */
function lists(count: number, rows: number): Attack {
  const list = (client: Client, length: number): Promise<unknown> =>
    client.callRaw(methods.list.name, encode([methods.list, (count) => ({ count })], length));
  return {
    keptRows: rows,
    async run(target) {
      await Promise.all(Array.from({ length: 600 }, () => list(target.client, 1)));
      await flood(count, ({ client }) => list(client, rows)).run(target);
    },
  };
}

async function* late<T>(value: T): AsyncGenerator<T> {
  yield await sleep(FLOOD_MS / 2, value);
}

function flood(count: number, call: (target: Target, index: number) => Promise<unknown>): Attack {
  return {
    run(target) {
      void Promise.allSettled(Array.from({ length: count }, (_, index) => call(target, index)));
      return sleep(FLOOD_MS);
    },
  };
}

/** Sends requests over a bare TLS socket, and reads nothing. */
function unread(count: number, method: AnyMethod, request: Buffer): Attack {
  return bare(requests(count, method, request));
}

function requests(count: number, method: AnyMethod, request: Buffer): (out: FrameBuffer) => void {
  return (out) => {
    for (let id = 1; id <= count; id++) {
      const start = beginRequest(out, method, id);
      out.writer.writeRaw(request);
      out.finish(start);
    }
  };
}

/** Sends a request of 4 MB, then the first byte of each of many others. */
function abandoned(count: number, method: AnyMethod): Attack {
  return bare((out) => {
    for (let id = 1; id <= count; id++) {
      const start = beginRequest(out, method, id);
      out.addFlags(start, FrameFlag.MORE);
      out.writer.writeUint8(0);
      out.finish(start);
      for (let left = id === 1 ? 250 : 0; left > 0; left--) {
        const fragment = out.begin(FrameType.MESSAGE, left > 1 ? FrameFlag.MORE : 0, id);
        out.writer.writeRaw(new Uint8Array(16_000));
        out.finish(fragment);
      }
      out.finish(out.begin(FrameType.CANCEL, 0, id));
    }
  });
}

function beginRequest(out: FrameBuffer, method: AnyMethod, id: number): number {
  const start = out.begin(FrameType.REQUEST, FrameFlag.DATA, id);
  out.addFlags(start, writeRequestHead({ method, remainingMs: Number.POSITIVE_INFINITY, metadata: NO_METADATA }, out.writer));
  return start;
}

/** Sends a HELLO and further frames over a bare TLS socket, and reads nothing. */
function bare(write: (out: FrameBuffer) => void, maxMessageBytes?: number): Attack {
  return {
    async run({ address, ca }) {
      const out = hello(maxMessageBytes);
      write(out);
      const socket = connect({ host: '127.0.0.1', port: portOf(address), ca, ALPNProtocols: ['rpcnet/1'] });
      await once(socket, 'secureConnect');
      // The socket is reset when the victim ends.
      socket.on('error', () => undefined).unref();
      socket.write(out.take());
      await sleep(FLOOD_MS);
    },
  };
}

/** Sends a HELLO, then megabytes of TLS records at once. */
function records(make: (client: RecordClient, index: number) => Buffer): Attack {
  return {
    async run({ address, ca }) {
      const client = await RecordClient.connect(portOf(address), { ca, ALPNProtocols: ['rpcnet/1'] });
      client.socket.unref().write(client.data(hello().take()));
      client.socket.write(Buffer.concat(Array.from({ length: 150_000 }, (_, index) => make(client, index))));
      await sleep(FLOOD_MS);
    },
  };
}

/** A byte of an endless row of empty frames that a server ignores. */
function unknownFrames(at: number): number {
  return at % 8 === 2 ? 99 : 0;
}

function hello(maxMessageBytes = 2 ** 22): FrameBuffer {
  const out = new FrameBuffer();
  const limits = { maxMessageBytes, maxCalls: 0, maxLanes: 1, callCreditBytes: 2 ** 18, connectionCreditBytes: 2 ** 22 };
  writeHelloFrames({ minVersion: 1, maxVersion: 1, features: 0, ...limits, methods: [] }, out);
  return out;
}

function portOf(address: string): number {
  return Number(address.split(':')[1]);
}

const FLOOD_MS = 2_000;
