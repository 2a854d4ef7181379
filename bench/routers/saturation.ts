// What a router delivers, and how long new clients wait, when more clients arrive than it can
// serve.
import { setTimeout as sleep } from 'node:timers/promises';
import { readOpenFiles } from '../../src/base/system/open-files.ts';
import { timeNewClients } from '../shared/new-clients.ts';
import { median } from '../shared/statistics.ts';
import { CONTENDERS, type Contender } from './contenders.ts';
import { BROKEN, DELIVERED, type Sample } from './figures.ts';
import type { Plan } from './plan.ts';
import { type Router, startMocks, startRouter } from './pool.ts';
import { StreamReaders } from './stream-readers.ts';

interface Sizes {
  readonly streams: number;
  /** The time within which all streams arrive, at a constant rate. */
  readonly rampMs: number;
  readonly seconds: number;
}

const STEP_MS = 20;
const TOKENS_PER_SECOND = 1_000 / STEP_MS;
const FULL = { streams: undefined, rampMs: 8_000, seconds: 10 };
const QUICK = { streams: 30, rampMs: 150, seconds: 0.5 };
/** The streams offer this multiple of the capacity of `rpcnet gateway --server`. */
const OVERLOAD = 1.5;
/** The search for that capacity adds so many streams in each step, within `SEARCH_STEP_MS`. */
const SEARCH_STEP_STREAMS = 750;
const SEARCH_STEP_MS = 2_000;
/** A stream takes two of a router's open files, and a thousand are left for everything else. */
const MAX_STREAMS = Math.min(20_000, Math.floor(((readOpenFiles()?.limit ?? 0) - 1_000) / 2));
const HEALTH_REQUEST = 'GET /health HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n';

/** Each router runs alone, because the mock servers and the clients need the other core. */
export async function measureSaturation(contenders: readonly Contender[], plan: Plan): Promise<Sample[]> {
  const defaults = plan.isQuick ? QUICK : FULL;
  const streams = plan.streams ?? defaults.streams ?? (await chooseStreamCount(plan));
  const sizes = { streams, rampMs: defaults.rampMs, seconds: plan.seconds ?? defaults.seconds };
  const table = `Saturation: ${streams} streams offer ${streams * TOKENS_PER_SECOND} tokens a second`;
  const samples: Sample[] = [];
  for (let round = 0; round < (plan.rounds ?? 1); round++)
    for (const contender of contenders) {
      const figures = await withRouter(contender, { ...plan, streams }, (router) => saturate(router, sizes));
      samples.push({ table, id: contender.id, figures });
    }
  return samples;
}

/** A fixed number of streams would not saturate the gateway on a faster machine. */
async function chooseStreamCount(plan: Plan): Promise<number> {
  const gateway = CONTENDERS.find(({ id }) => id === 'server') as Contender;
  const capacity = await withRouter(gateway, { ...plan, streams: MAX_STREAMS }, findCapacity);
  const streams = 100 * Math.round((OVERLOAD * capacity) / TOKENS_PER_SECOND / 100);
  console.log(`rpcnet gateway --server delivers about ${Math.round(capacity)} tokens a second on this machine.`);
  if (streams === 0)
    throw new Error('The limit on open files is too low to saturate the gateway: raise ulimit -Hn, or pass --streams');
  if (streams > MAX_STREAMS)
    console.log(
      `An overload needs at least ${streams} streams, but this run has only ${MAX_STREAMS}, so the gateway may keep up. ` +
        'For more streams, raise ulimit -Hn and pass --streams.',
    );
  return Math.min(streams, MAX_STREAMS);
}

/**
 * Adds streams until a fifth of their tokens is missing, and returns the tokens a second after
 * that.
 */
async function findCapacity({ port }: Router): Promise<number> {
  const readers = new StreamReaders(port);
  const rateDuring = async (work: Promise<unknown>): Promise<number> => {
    const before = { tokens: readers.tokens, at: performance.now() };
    await work;
    return (1_000 * (readers.tokens - before.tokens)) / (performance.now() - before.at);
  };
  for (let running = 0; running + SEARCH_STEP_STREAMS <= MAX_STREAMS; running += SEARCH_STEP_STREAMS) {
    const rate = await rateDuring(readers.open(SEARCH_STEP_STREAMS, SEARCH_STEP_MS / SEARCH_STEP_STREAMS));
    if (rate < 0.8 * running * TOKENS_PER_SECOND) break;
  }
  // Setting up chats takes a part of the capacity, so the rate counts only after the last arrival.
  await sleep(SEARCH_STEP_MS);
  const capacity = await rateDuring(sleep(2 * SEARCH_STEP_MS));
  readers.close();
  return capacity;
}

/**
 * Starts new mock servers for each router, so that no router meets the backlog of the one before.
 */
async function withRouter<T>(
  contender: Contender,
  { serverCount, profileFolder, streams }: Plan & { readonly streams: number },
  measure: (router: Router) => Promise<T>,
): Promise<T> {
  const mocks = await startMocks(serverCount, {
    slots: streams,
    stepMs: STEP_MS,
    tokensPerEvent: 1,
    hasTimeTokens: true,
  });
  const setup = { part: 'saturation', servers: mocks.ports, capacity: undefined, streams, profileFolder } as const;
  const router = await startRouter(contender, setup);
  const result = await measure(router);
  await router.site.close();
  await mocks.site.close();
  return result;
}

/**
 * The measurement starts when two thirds of the streams have arrived. The rest of the clients
 * arrive during the measurement, because a router that has stopped accepting looks healthy to the
 * clients that are already connected.
 */
async function saturate({ site, port }: Router, { streams, rampMs, seconds }: Sizes): Promise<Sample['figures']> {
  const readers = new StreamReaders(port);
  const earlyCount = Math.round(streams / OVERLOAD);
  await readers.open(earlyCount, rampMs / streams);
  const before = { tokens: readers.tokens, at: performance.now(), cpuUs: site.cpuUs() };
  const ms = 1_000 * seconds;
  const [healthMs, lagMs] = await Promise.all([
    timeNewClients({ port, request: HEALTH_REQUEST, token: 'HTTP/1.1 200', ms }),
    readers.watchLag(ms),
    readers.open(streams - earlyCount, rampMs / streams),
  ]);
  const tokens = readers.tokens - before.tokens;
  const figures = {
    [DELIVERED]: (1_000 * tokens) / (performance.now() - before.at),
    'CPU for each, µs': (site.cpuUs() - before.cpuUs) / tokens,
    'first token, ms': median(readers.firstTokenWaitsMs().slice(earlyCount)),
    '/health, ms': healthMs,
    'lag of a stream, ms': lagMs,
    [BROKEN]: readers.brokenCount,
    'peak memory, MB': site.peakMb(),
  };
  readers.close();
  return figures;
}
