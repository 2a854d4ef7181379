// What a router delivers, and how long a new client waits, when thousands of streams saturate it.
import { connect, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { timeNewClients } from '../shared/new-clients.ts';
import type { Contender } from './contenders.ts';
import { BROKEN, DELIVERED, type Sample } from './figures.ts';
import type { Plan } from './plan.ts';
import { type Router, startMocks, startRouter } from './pool.ts';

const ENGINE = { slots: 2_000, stepMs: 20, tokensPerEvent: 1 };
const FULL = { streams: 2_000, rampMs: 10_000, seconds: 10 };
const QUICK = { streams: 20, rampMs: 100, seconds: 0.5 };

/** Each router runs alone, because the mock servers and the clients need the other core. */
export async function measureSaturation(contenders: readonly Contender[], plan: Plan): Promise<Sample[]> {
  const defaults = plan.isQuick ? QUICK : FULL;
  const sizes = { ...defaults, seconds: plan.seconds ?? defaults.seconds };
  const mocks = await startMocks(plan.serverCount, ENGINE);
  const { profileFolder } = plan;
  const setup = { part: 'saturation', servers: mocks.ports, capacity: undefined, profileFolder } as const;
  const table = `Saturation: ${sizes.streams} streams of 50 tokens a second`;
  const samples: Sample[] = [];
  for (let round = 0; round < (plan.rounds ?? 1); round++)
    for (const contender of contenders) {
      const router = await startRouter(contender, setup);
      samples.push({ table, id: contender.id, figures: await saturate(router, sizes) });
      await router.site.close();
    }
  await mocks.site.close();
  return samples;
}

async function saturate({ site, port }: Router, { streams, rampMs, seconds }: typeof FULL): Promise<Sample['figures']> {
  const readers = new StreamReaders(port);
  const startedAt = performance.now();
  for (let index = 0; index < streams; index++) {
    while (performance.now() < startedAt + (index * rampMs) / streams) await sleep(1);
    readers.open();
  }
  await sleep(rampMs / 5);
  const before = { tokens: readers.tokens, at: performance.now(), cpuUs: site.cpuUs() };
  const waitMs = await timeNewClients({ port, request: chatRequest(1), token: TOKEN_MARK, ms: 1_000 * seconds });
  const tokens = readers.tokens - before.tokens;
  const figures = {
    [DELIVERED]: (1_000 * tokens) / (performance.now() - before.at),
    'CPU for each, µs': (site.cpuUs() - before.cpuUs) / tokens,
    "a new client's first token, ms": waitMs,
    [BROKEN]: readers.brokenCount,
    'peak memory, MB': site.peakMb(),
  };
  readers.close();
  return figures;
}

/** Clients that only count tokens. They use bare sockets, so that they take little from the router. */
class StreamReaders {
  tokens = 0;
  /** No stream reaches its end during the measurement, so each closed connection is a broken one. */
  brokenCount = 0;
  readonly #port: number;
  readonly #sockets: Socket[] = [];
  readonly #buffer = Buffer.allocUnsafeSlow(262_144);

  constructor(port: number) {
    this.#port = port;
  }

  open(): void {
    const callback = (length: number): boolean => {
      const text = this.#buffer.toString('latin1', 0, length);
      for (let at = text.indexOf(TOKEN_MARK); at >= 0; at = text.indexOf(TOKEN_MARK, at + 1)) this.tokens++;
      if (text.includes('"error"')) socket.destroy();
      return true;
    };
    const socket = connect({ port: this.#port, host: '127.0.0.1', onread: { buffer: this.#buffer, callback } });
    // The event `close` follows every error.
    socket.on('error', () => undefined).on('close', () => this.brokenCount++);
    socket.write(chatRequest(1_000_000));
    this.#sockets.push(socket);
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy();
  }
}

function chatRequest(tokens: number): string {
  const messages = [{ role: 'user', content: `${Math.random()}: why is the sky blue?` }];
  const body = JSON.stringify({ model: 'mock', stream: true, max_tokens: tokens, messages });
  const headers = `host: 127.0.0.1\r\ncontent-type: application/json\r\ncontent-length: ${body.length}`;
  return `POST /v1/chat/completions HTTP/1.1\r\n${headers}\r\n\r\n${body}`;
}

/** Each token begins with a space. */
const TOKEN_MARK = '"content":" ';
