// One end of a link, in its namespace. The client prints a line of JSON for each measurement.
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { Client, defineService, type Identity, Server, stream } from '../../src/index.ts';

export interface Scenario {
  readonly transport: 'quic' | 'tls';
  /** What two callers move beside the tokens: 1 MB responses, 1 MB requests, or a stream of 64 KiB chunks. */
  readonly load: 'responses' | 'requests' | 'chunks';
  /** Whether the load has a connection of its own. */
  readonly isApart: boolean;
}

export interface Figures {
  readonly p99Ms: number;
  /** Of the load, in MB/s. */
  readonly rate: number;
}

export interface EndSettings {
  readonly identity: Required<Identity>;
  /** Absent for the server. */
  readonly scenarios?: readonly Scenario[];
  readonly ms: number;
}

const ADDRESS = '10.79.0.1:4000';
const STREAMS = 10;
const TOKEN_INTERVAL_MS = 20;
const MEGABYTE = new Uint8Array(1_000_000);
const CHUNK = new Uint8Array(65_536);

const Bytes = z.instanceof(Uint8Array);
const link = defineService('Link', {
  tokens: { input: z.null(), output: stream(z.number()) },
  delayOf: { input: z.number(), output: z.number() },
  get: { input: z.null(), output: Bytes },
  put: { input: Bytes, output: z.number() },
  file: { input: z.null(), output: stream(Bytes) },
});
type LinkClient = ReturnType<typeof link.client>;

const { identity, scenarios, ms } = JSON.parse(process.env.SETTINGS ?? '') as EndSettings;
if (scenarios === undefined) await serve();
for (const scenario of scenarios ?? []) console.log(JSON.stringify(await measure(scenario)));

async function serve(): Promise<void> {
  const service = link.implement({
    tokens: makeTokens,
    delayOf: (dueAt) => nowMs() - dueAt,
    get: () => MEGABYTE,
    put: ({ length }) => length,
    async *file() {
      for (;;) yield CHUNK;
    },
  });
  console.log(await new Server({ ...identity, clientAuth: 'request' }).register(service).listen(ADDRESS));
}

async function measure({ transport, load, isApart }: Scenario): Promise<Figures> {
  const connect = (): Promise<Client> =>
    Client.connect(ADDRESS, { ca: identity.ca, transport, serverName: 'localhost' });
  const first = await connect();
  const second = isApart ? await connect() : first;
  const [own, other] = [link.client(first), link.client(second)];
  const stop = new AbortController();
  const startedAt = nowMs();
  const moved = { bytes: 0, at: Number.NaN };
  const callers = [1, 2].map(async () => {
    for await (const bytes of move(other, load, stop.signal))
      Object.assign(moved, { bytes: moved.bytes + bytes, at: nowMs() });
  });
  const ended = Promise.allSettled(callers);
  const streams = Array.from({ length: STREAMS }, async (_, index) => {
    await sleep(index * 13);
    // Small messages flow in the direction of the load.
    if (load !== 'requests') return collect(own.tokens(null), (dueAt) => nowMs() - dueAt);
    return collect(makeTokens(), (dueAt) => own.delayOf(dueAt));
  });
  const delays = (await Promise.all(streams)).flat().sort((a, b) => a - b);
  stop.abort();
  for (const caller of await ended)
    if (caller.status === 'rejected' && caller.reason.code !== 'CANCELLED') throw caller.reason;
  await Promise.all([first.close(), second.close()]);
  // TCP still sends what its buffer holds.
  await sleep(transport === 'tls' ? 2_000 : 200);
  return {
    p99Ms: delays[Math.floor(delays.length * 0.99)] as number,
    rate: moved.bytes / 1_000 / (moved.at - startedAt),
  };
}

/** Yields the size of each message that has arrived. */
async function* move(client: LinkClient, load: Scenario['load'], signal: AbortSignal): AsyncGenerator<number> {
  const options = { signal, timeoutMs: 0 };
  if (load === 'chunks') for await (const { length } of client.file(null, options)) yield length;
  for (;;) yield load === 'requests' ? await client.put(MEGABYTE, options) : (await client.get(null, options)).length;
}

/** Each token is the time at which it was due, so a stream that is held up counts as late. */
async function* makeTokens(): AsyncGenerator<number> {
  const startedAt = nowMs();
  for (let dueAt = startedAt; dueAt < startedAt + ms; dueAt += TOKEN_INTERVAL_MS) {
    if (dueAt > nowMs()) await sleep(dueAt - nowMs());
    yield dueAt;
  }
}

async function collect(
  tokens: AsyncIterable<number>,
  delayOf: (dueAt: number) => number | Promise<number>,
): Promise<number[]> {
  const delays: (number | Promise<number>)[] = [];
  for await (const dueAt of tokens) delays.push(delayOf(dueAt));
  return Promise.all(delays);
}

/** Both ends are on one machine, so they share this clock. */
function nowMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}
