import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from 'node:tls';
import { ByteWriter } from '../../src/base/util/byte-writer.ts';
import type { AnyMethod } from '../../src/codecs/layout/method.ts';
import { type Client, RpcError } from '../../src/index.ts';
import { FrameBuffer, FrameFlag, FrameType } from '../../src/rpc/wire/frame.ts';
import { writeHelloFrames } from '../../src/rpc/wire/hello.ts';
import { NO_METADATA } from '../../src/rpc/wire/metadata.ts';
import { writeRequestHead } from '../../src/rpc/wire/payloads.ts';
import { victimMethods as methods } from './generated/victim/index.ts';
import type { VictimAddresses } from './victim-process.ts';

export interface Target extends VictimAddresses {
  readonly client: Client;
  readonly ca: string;
}

/** What one connection does to a server. Its memory is measured when `run` has resolved. */
export interface Attack {
  /** Returns the outcome of a single request. */
  run(target: Target): Promise<string | undefined>;
  /** The input is past a limit, and the outcome must match this. */
  readonly refusal?: RegExp;
  /** Another client must be served meanwhile. A flood that fills `maxBufferedBytes` may make it wait. */
  readonly mustServeOthers?: boolean;
  /** The server has an interceptor that takes so long. */
  readonly interceptorMs?: number;
}

const many = <T>(count: number, item: (index: number) => T): T[] =>
  Array.from({ length: count }, (_, index) => item(index));
const parts = (count: number, bytes = 0): Uint8Array[] => new Array(count).fill(new Uint8Array(bytes));
/** Some of the 28 optional fields, chosen by a number. */
const someFields = (seed: number) =>
  Object.fromEntries(
    many(28, (index) => [`f${index}`, true]).filter((_, index) => Math.floor(Math.sin(seed * 29 + index) * 1e6) & 1),
  );

const OVER_BUDGET = /^INVALID_ARGUMENT.*too much memory/;

export const ATTACKS: Readonly<Record<string, Attack>> = {
  'limit: 5 MB of text': {
    ...message(methods.text, () => 'a'.repeat(5_000_000)),
    refusal: /^RESOURCE_EXHAUSTED.*maxMessageBytes/,
  },
  'limit: a million levels': { ...raw(methods.json, () => nestedLists(1_000_000)), refusal: /^INVALID_ARGUMENT.*64/ },
  'limit: four million empty objects': {
    ...message(methods.items, () => new Array(4_000_000).fill({})),
    refusal: OVER_BUDGET,
  },
  'limit: four million empty byte arrays': { ...message(methods.parts, () => parts(4_000_000)), refusal: OVER_BUDGET },
  'limit: combinations of optional fields': {
    ...message(methods.sparse, () => many(100_000, someFields)),
    refusal: OVER_BUDGET,
  },
  'limit: colliding keys': {
    ...message(methods.keys, () => new Set(many(20_000, (at) => BigInt(at) << 64n))),
    refusal: OVER_BUDGET,
  },
  'limit: HTTP, 5 MB of text': { ...post(methods.text, () => `"${'a'.repeat(5_000_000)}"`), refusal: /^413/ },
  'limit: HTTP, a million levels': {
    ...post(methods.json, () => '['.repeat(1e6) + ']'.repeat(1e6)),
    refusal: /^400.*(64|deep)/,
  },
  'limit: HTTP, a long key': { ...post(methods.json, () => `{"${'k'.repeat(20_000)}":1}`), refusal: /^400.*16,?383/ },
  'message: short strings': message(methods.texts, () => new Array(1_300_000).fill('ab')),
  'message: records with key 1023': message(methods.records, () => new Array(500_000).fill({ 1023: true })),
  'message: JSON with different keys': message(methods.json, () => many(300_000, (at) => ({ [`k${at}`]: null }))),
  'message: HTTP, empty objects': post(methods.items, () => `[${'{},'.repeat(1_390_000)}{}]`),
  'flood: malformed requests': { ...unread(100_000, methods.text, Buffer.from([99])), mustServeOthers: true },
  'flood: requests that are begun and cancelled': { ...abandoned(50_000, methods.parts), mustServeOthers: true },
  'flood: costly requests that handlers keep': calls(200, methods.keep, parts(100_000)),
  'flood: small requests that handlers keep': calls(5_000, methods.keep, parts(1_000)),
  'flood: large requests that handlers keep': calls(100, methods.keep, parts(1, 4_000_000)),
  'flood: costly requests behind an interceptor': { ...calls(200, methods.keep, parts(100_000)), interceptorMs: 300 },
  'flood: requests that wait in an interceptor': {
    ...calls(2_500, methods.keep, parts(1, 240_000)),
    interceptorMs: 60_000,
  },
  'flood: streams of costly messages': uploads(50, methods.upload, parts(100_000)),
  'flood: streams of large messages': uploads(100, methods.upload, parts(1, 2_000_000)),
  'flood: silent subscriptions': flood(16_384, ({ client }) => client.stream(methods.subscribe, undefined).next()),
  'flood: small responses, never read': unread(16_000, methods.download, encode(methods.download, { bytes: 16_000 })),
  'flood: large responses, never read': unread(
    16_000,
    methods.download,
    encode(methods.download, { bytes: 1_000_000 }),
  ),
};

/** The encoder refuses such a value, so this repeats the two bytes that begin a list of one item. */
function nestedLists(depth: number): Buffer {
  const bytes = encode(methods.json, { value: [null] });
  return Buffer.concat([bytes.subarray(0, -3), Buffer.alloc(2 * depth, bytes.subarray(-3, -1)), bytes.subarray(-1)]);
}

function message(method: AnyMethod, value: () => unknown): Attack {
  return raw(method, () => encode(method, { value: value() }));
}

function raw(method: AnyMethod, request: () => Buffer): Attack {
  return {
    run: ({ client }) =>
      client.callRaw(method.name, request(), { timeoutMs: RESPONSE_TIMEOUT_MS }).then(
        () => 'accepted',
        (error: unknown) => `${RpcError.from(error).code} ${RpcError.from(error).message}`,
      ),
  };
}

function post(method: AnyMethod, json: () => string): Attack {
  return {
    async run({ httpPort }) {
      const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: `{"value":${json()}}` };
      const response = await fetch(`http://127.0.0.1:${httpPort}/${method.name}`, {
        ...request,
        signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS),
      });
      return `${response.status} ${await response.text()}`;
    },
  };
}

function calls(count: number, method: AnyMethod, value: unknown): Attack {
  const bytes = encode(method, { value });
  return flood(count, ({ client }) => client.callRaw(method.name, bytes));
}

function uploads(count: number, method: AnyMethod, value: unknown): Attack {
  async function* endless(): AsyncGenerator<unknown> {
    for (;;) yield value;
  }
  return flood(count, ({ client }) => client.unary(method, endless()));
}

function flood(count: number, call: (target: Target, index: number) => Promise<unknown>): Attack {
  return {
    run(target) {
      void Promise.allSettled(Array.from({ length: count }, (_, index) => call(target, index)));
      return sleep(FLOOD_MS, undefined);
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
  out.addFlags(
    start,
    writeRequestHead({ method, remainingMs: Number.POSITIVE_INFINITY, metadata: NO_METADATA }, out.writer),
  );
  return start;
}

/** Sends a HELLO and further frames over a bare TLS socket, and reads nothing. */
function bare(write: (out: FrameBuffer) => void): Attack {
  return {
    async run({ address, ca }) {
      const out = hello();
      write(out);
      const socket = connect({ host: '127.0.0.1', port: portOf(address), ca, ALPNProtocols: ['rpcnet/1'] });
      await once(socket, 'secureConnect');
      // The socket is reset when the victim ends.
      socket.on('error', () => undefined).unref();
      socket.write(out.take());
      return sleep(FLOOD_MS, undefined);
    },
  };
}

function hello(): FrameBuffer {
  const out = new FrameBuffer();
  const limits = {
    maxMessageBytes: 2 ** 22,
    maxCalls: 0,
    maxLanes: 1,
    callCreditBytes: 2 ** 18,
    connectionCreditBytes: 2 ** 22,
  };
  writeHelloFrames({ minVersion: 1, maxVersion: 1, features: 0, ...limits, methods: [] }, out);
  return out;
}

function portOf(address: string): number {
  return Number(address.split(':')[1]);
}

function encode(method: AnyMethod, request: unknown): Buffer {
  const writer = new ByteWriter();
  method.request.encode(request, writer);
  return writer.view();
}

const FLOOD_MS = 2_000;
const RESPONSE_TIMEOUT_MS = 5_000;
