// Starts mock servers, and a router in front of them.
import type { ChildProcess } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { ask } from './client.ts';
import { type Contender, type Setup, toOrigin } from './contenders.ts';
import type { EngineSettings, EngineStats } from './mock-engine.ts';
import { findFreePort, Site } from './site.ts';

export interface Mocks {
  readonly site: Site;
  readonly child: ChildProcess;
  readonly ports: readonly number[];
}

export interface Router {
  readonly site: Site;
  readonly port: number;
}

const MOCK_PROCESS = fileURLToPath(new URL('mock-process.ts', import.meta.url));

/** Starts `count` servers in one process. */
export async function startMocks(count: number, settings: EngineSettings): Promise<Mocks> {
  const site = new Site();
  const ports = await Promise.all(Array.from({ length: count }, findFreePort));
  const child = site.run(process.execPath, [
    '--import',
    import.meta.resolve('tsx'),
    MOCK_PROCESS,
    JSON.stringify(settings),
    ...ports,
  ]);
  await site.waitUntil('the mock servers respond', async () => (await readStats(ports)).length === count);
  return { site, child, ports };
}

/** Resolves when every server has had a request through the router: sidecars join one by one. */
export async function startRouter(contender: Contender, setup: Omit<Setup, 'port'>): Promise<Router> {
  const site = new Site();
  const port = await findFreePort();
  const before = await readStats(setup.servers);
  await contender.start?.(site, { ...setup, port });
  await site.waitUntil(`${contender.id} responds`, async () => (await ask(port, { stream: false })).isWhole);
  await site.waitUntil(`${contender.id} uses every server`, async () => {
    // Enough at once that a router which prefers one server has to use the others.
    const perServer = Math.max(8, setup.hasFallback ? 4 * (setup.capacity ?? 0) : 0);
    await Promise.all(Array.from({ length: perServer * setup.servers.length }, () => ask(port, { max_tokens: 5 })));
    return (await readStats(setup.servers)).every(({ requests }, index) => requests > (before[index]?.requests ?? 0));
  });
  return { site, port };
}

export function readStats(ports: readonly number[]): Promise<EngineStats[]> {
  return Promise.all(
    ports.map(async (port) => (await fetch(`${toOrigin(port)}/stats`)).json() as Promise<EngineStats>),
  );
}
