// The table `containers`: a worker dies together with its address, so that no ICMP report reaches its caller.
import { setTimeout as sleep } from 'node:timers/promises';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { NamespaceNetwork, whyNoNamespaces } from '../../test/support/namespace-network.ts';
import { BenchProcess } from '../shared/bench-process.ts';
import { formatTable } from '../shared/format.ts';
import { median } from '../shared/statistics.ts';
import type { ContainerCommand, Observations } from './container-process.ts';
import { type Library, machineTimeMs } from './library.ts';

const DEATHS = ['killed container', 'vanished machine'] as const;
type Death = (typeof DEATHS)[number];

/** A quick run has one round of the default transport. @throws Error if a stream breaks or has a wrong item. */
export async function measureContainers(isQuick: boolean): Promise<string> {
  const obstacle = whyNoNamespaces();
  if (obstacle !== undefined) return `Skipped the table of containers: ${obstacle}`;
  const libraries: Library[] = isQuick ? ['rpcnet-quic'] : ['rpcnet-quic', 'rpcnet-tls', 'grpc-js'];
  const rows: string[][] = [];
  for (const death of DEATHS)
    for (const library of libraries) {
      const rounds: Observations[] = [];
      while (rounds.length < (isQuick ? 1 : 3)) rounds.push(await measureDeath(library, death));
      const seconds = (event: keyof Observations): string =>
        `${(median(rounds.map((round) => round[event])) / 1_000).toFixed(2)} s`;
      rows.push([death, library, seconds('streamResumedAt'), seconds('callFailedAt')]);
    }
  return formatTable(['death', 'library', 'a stream resumes after', 'a long call fails after'], rows);
}

/** Starts three workers and a caller, and ends the worker of the caller's stream. Times are counted from the death. */
async function measureDeath(library: Library, death: Death): Promise<Observations> {
  const { node, ca } = await createDevelopmentCertificates();
  const network = new NamespaceNetwork(4);
  const addresses = [0, 1, 2, 3].map((host) => `${network.ip(host)}:4001`);
  const hosts = addresses.map((_, host): Host => new BenchProcess('failover/container', [], network.commandOn(host)));
  const common = { library, identity: { ...node, ca: ca.cert }, workers: addresses.slice(0, 3) };
  const ask = (host: number, kind: ContainerCommand['kind']): Promise<unknown> =>
    (hosts[host] as Host).ask({ kind, ...common, address: addresses[host] as string }, 60_000);
  try {
    await Promise.all([0, 1, 2].map((host) => ask(host, 'serve')));
    const victim = addresses.indexOf(String(await ask(3, 'call')));
    await sleep(3_000);
    if (death === 'killed container') network.endWithProcesses(victim);
    else network.setLink(victim, false);
    const diedAt = machineTimeMs();
    await hosts[victim]?.kill();
    const { streamResumedAt, callFailedAt } = (await ask(3, 'report')) as Observations;
    return { streamResumedAt: streamResumedAt - diedAt, callFailedAt: callFailedAt - diedAt };
  } finally {
    await Promise.all(hosts.map((host) => host.end()));
    network.remove();
  }
}

type Host = BenchProcess<ContainerCommand>;
