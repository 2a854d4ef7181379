// What a token, a small request and a large body cost a router. All routers stay up, and are measured one at a time in each round.
import { setMaxListeners } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { median } from '../shared/statistics.ts';
import { ask, post } from './client.ts';
import type { Contender } from './contenders.ts';
import { EMBEDDINGS_CPU, PROMPT_CPU, REQUEST_CPU, type Sample, TOKEN_CPU } from './figures.ts';
import { createLargePrompt } from './large-bodies.ts';
import type { Plan } from './plan.ts';
import { type Router, startMocks, startRouter } from './pool.ts';

const ENGINE = { slots: 400, stepMs: 20, tokensPerEvent: 1 };
const STREAMS = 64;
// V8 keeps optimizing a gateway for over 10,000 requests.
const FULL = { rounds: 3, windowMs: 2_000, requests: 400, warmUpRequests: 16_000, warmUpStreams: 300, warmUpMs: 3_000 };
const QUICK = { rounds: 1, windowMs: 300, requests: 20, warmUpRequests: 16, warmUpStreams: 8, warmUpMs: 100 };
const WARM_UP_CLIENTS = 16;
const FULL_LARGE = { warmUpRounds: 2, prompts: 100, embeddings: 30 };
const QUICK_LARGE = { warmUpRounds: 0, prompts: 2, embeddings: 1 };
const CONVERSATIONS = 10;

export async function measureCost(contenders: readonly Contender[], plan: Plan): Promise<Sample[]> {
  const sizes = plan.isQuick ? QUICK : FULL;
  const mocks = await startMocks(plan.serverCount, ENGINE);
  const setup = {
    part: 'cost',
    servers: mocks.ports,
    capacity: ENGINE.slots,
    profileFolder: plan.profileFolder,
  } as const;
  const routers = new Map<string, Router>();
  for (const contender of contenders) {
    const router = await startRouter(contender, setup);
    routers.set(contender.id, router);
    await Promise.all(
      Array.from({ length: WARM_UP_CLIENTS }, () => timeRequests(router.port, sizes.warmUpRequests / WARM_UP_CLIENTS)),
    );
    await measureTokens(router, sizes.warmUpStreams, sizes.warmUpMs);
  }
  const samples: Sample[] = [];
  const rounds = plan.rounds ?? sizes.rounds;
  for (let round = 0; round < rounds; round++) {
    for (const [id, router] of routers) {
      const directMs = await timeRequests(mocks.ports[0] as number, sizes.requests);
      const cpuBefore = router.site.cpuUs();
      const routedMs = await timeRequests(router.port, sizes.requests);
      const requests = {
        [REQUEST_CPU]: (router.site.cpuUs() - cpuBefore) / sizes.requests,
        'added p50, ms': routedMs - directMs,
      };
      const tokens = await measureTokens(router, STREAMS, sizes.windowMs);
      const figures = { ...tokens, ...requests, 'resident, MB': router.site.residentMb() };
      samples.push({
        table: `Cost: ${STREAMS} streams of 50 tokens a second; small requests one at a time`,
        id,
        figures,
      });
    }
  }
  // These come last, so that the resident memory above is that of ordinary traffic.
  samples.push(...(await measureLargeBodies(routers, rounds, plan.isQuick ? QUICK_LARGE : FULL_LARGE)));
  await Promise.all([...routers.values()].map(({ site }) => site.close()));
  await mocks.site.close();
  return samples;
}

async function measureLargeBodies(
  routers: ReadonlyMap<string, Router>,
  rounds: number,
  sizes: typeof FULL_LARGE,
): Promise<Sample[]> {
  const prompts = Array.from({ length: sizes.prompts }, (_, index) => createLargePrompt(index % CONVERSATIONS));
  const inputs = Array.from({ length: sizes.embeddings }, () => JSON.stringify({ model: 'mock', input: ['a'] }));
  const samples: Sample[] = [];
  for (let round = -sizes.warmUpRounds; round < rounds; round++) {
    for (const [id, router] of routers) {
      const figures = {
        [PROMPT_CPU]: await measureCpuUs(router, '/v1/chat/completions', prompts),
        [EMBEDDINGS_CPU]: await measureCpuUs(router, '/v1/embeddings', inputs),
        'peak memory, MB': router.site.peakMb(),
      };
      if (round >= 0) samples.push({ table: 'Cost: large bodies, one at a time', id, figures });
    }
  }
  return samples;
}

/** The mean CPU time of a request. */
async function measureCpuUs(
  { site, port }: Router,
  path: string,
  bodies: readonly (string | Buffer)[],
): Promise<number> {
  const before = site.cpuUs();
  for (const body of bodies) await post(port, path, body);
  return (site.cpuUs() - before) / bodies.length;
}

/** The median time of a request without a stream, in ms. */
async function timeRequests(port: number, count: number): Promise<number> {
  const times: number[] = [];
  while (times.length < count) {
    const { sentAt, endedAt, isWhole } = await ask(port, { stream: false });
    if (!isWhole) throw new Error(`A small request to port ${port} failed`);
    times.push(endedAt - sentAt);
  }
  return median(times);
}

/** Measures a window in which all streams have begun and none ends. */
async function measureTokens({ site, port }: Router, streams: number, windowMs: number): Promise<Sample['figures']> {
  const leave = new AbortController();
  setMaxListeners(0, leave.signal);
  const begun = new Set<number>();
  let tokens = 0;
  const calls = Array.from({ length: streams }, (_, index) => {
    const onToken = (): void => {
      begun.add(index);
      tokens++;
    };
    return ask(port, { max_tokens: 8_000 }, { signal: leave.signal, onToken });
  });
  await site.waitUntil(`${streams} streams have begun`, async () => begun.size === streams);
  await sleep(windowMs / 10);
  const before = { tokens, at: performance.now(), cpuUs: site.cpuUs() };
  await sleep(windowMs);
  const arrived = tokens - before.tokens;
  const due = (streams * (performance.now() - before.at)) / ENGINE.stepMs;
  const figures = {
    [TOKEN_CPU]: (site.cpuUs() - before.cpuUs) / arrived,
    'tokens delivered, %': (100 * arrived) / due,
  };
  leave.abort();
  await Promise.all(calls);
  // The router cancels the streams before the next measurement starts.
  await sleep(windowMs / 10);
  return figures;
}
