import { setTimeout as sleep } from 'node:timers/promises';
import { type JoinOptions, joinCluster } from '../../src/cluster.ts';
import type { Caller, HostSettings } from './library.ts';
import { failoverService } from './service.ts';

export async function serve(settings: HostSettings): Promise<void> {
  const service = failoverService.implement({
    work: (ms) => sleep(ms),
    async *count(first) {
      for (let number = first; ; number++) yield await sleep(10, { number, nodeId: settings.address });
    },
  });
  await joinCluster({ ...joinOptions(settings), tags: { role: 'worker' }, services: [service] });
}

export async function connect(settings: HostSettings): Promise<Caller> {
  const client = (await joinCluster(joinOptions(settings))).client(failoverService);
  return {
    count: () => client.count(0, { resume: (_request, last) => last.number + 1 }),
    wait: (nodeId) => client.work(3_600_000, { nodeId, timeoutMs: 0 }),
  };
}

function joinOptions({ library, identity, address, workers }: HostSettings): JoinOptions {
  const transport = library === 'rpcnet-tls' ? 'tls' : 'auto';
  return { nodeId: address, listen: address, identity, seeds: workers, server: { transport } };
}
