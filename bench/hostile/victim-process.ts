// A server and a gateway on loopback, which measure their own memory.
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import type { AnyMethod } from '../../src/codecs/layout/method.ts';
import { HttpGateway } from '../../src/http.ts';
import { type Interceptor, Server } from '../../src/index.ts';
import { answerCommands } from '../shared/answer-commands.ts';
import { type VictimHandler, victimMethods, victimService } from './generated/victim/index.ts';

/** `measure` returns by how many bytes the heap and buffers have grown since `listen`, without garbage. */
export type VictimCommand =
  | {
      readonly kind: 'listen';
      readonly cert: string;
      readonly key: string;
      readonly maxBufferedBytes: number;
      readonly interceptorMs: number;
    }
  | { readonly kind: 'measure' };

export interface VictimAddresses {
  readonly address: string;
  readonly httpPort: number;
}

const service = victimService({
  ...(Object.fromEntries(
    Object.keys(victimMethods).map((name) => [name, () => undefined]),
  ) as unknown as VictimHandler),
  async keep(value, { signal }) {
    await once(signal, 'abort');
    value.length = 0;
  },
  async upload(values) {
    for await (const value of values) await sleep(200, value);
  },
  download: async (bytes) => new Uint8Array(bytes),
  async *subscribe({ signal }) {
    yield 'hello';
    await once(signal, 'abort');
  },
});

let bytesBefore = 0;

answerCommands(async (command: VictimCommand): Promise<VictimAddresses | number> => {
  if (command.kind === 'measure') return Math.max(0, (await liveBytes()) - bytesBefore);
  const { cert, key, maxBufferedBytes, interceptorMs } = command;
  const slow: Interceptor = (next) => async (call) => {
    await sleep(interceptorMs);
    return next(call);
  };
  const server = new Server({ cert, key, interceptors: interceptorMs > 0 ? [slow] : [], tuning: { maxBufferedBytes } });
  server.register(service);
  const gateway = new HttpGateway(service);
  for (const method of Object.values(victimMethods) as AnyMethod[])
    if (method.kind === 'unary') gateway.route(`/${method.name}`, method);
  const http = createServer(gateway.listener).listen(0, '127.0.0.1');
  await once(http, 'listening');
  const address = await server.listen('127.0.0.1:0');
  bytesBefore = await liveBytes();
  return { address, httpPort: (http.address() as AddressInfo).port };
});

/** Buffers are freed a little after the collection that finds them. */
async function liveBytes(): Promise<number> {
  globalThis.gc?.();
  await sleep(20);
  globalThis.gc?.();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}
