import { z } from 'zod';
import { waitFor } from '../../src/base/util/wait.ts';
import { type DefinedService, defineService, type ServiceClient, type StreamSchema, stream } from '../../src/index.ts';
import { createPool, type Pool, type PoolOptions } from '../../src/node/create-pool.ts';
import { type ClusterNode, type JoinOptions, joinCluster } from '../../src/node/join-cluster.ts';
import { type TestHost, TestNetwork, type TestNetworkOptions } from '../../src/testing.ts';

type Methods = {
  run: { input: z.ZodNumber; output: z.ZodString };
  count: { input: z.ZodNumber; output: StreamSchema<z.ZodNumber> };
};

/** `run` takes so many milliseconds and returns its worker's name. `count` yields up to 10, a number every 100 ms. */
export const work: Pick<DefinedService<Methods, never>, 'client' | 'implement'> = defineService('Work', {
  run: { input: z.number(), output: z.string() },
  count: { input: z.number(), output: stream(z.number()) },
});

/** A cluster on virtual time whose seed is called `seed`, and callers of `createPool`. */
export class OutsideCluster {
  readonly network: TestNetwork;

  constructor(options: TestNetworkOptions = {}) {
    this.network = new TestNetwork(options);
  }

  node(nodeId: string, options: JoinOptions = {}): Promise<ClusterNode> {
    const runtime = this.network.host(nodeId, { commonName: nodeId, subjectNames: [`URI:rpcnet:node:${nodeId}`] });
    return this.network.run(joinCluster({ nodeId, listen: `${nodeId}:1`, seeds: ['seed:1'], runtime, ...options }));
  }

  worker(name: string, { capacity, ...options }: JoinOptions & { capacity?: number } = {}): Promise<ClusterNode> {
    const { clock } = this.network;
    const service = work.implement({
      run: (ms, { signal }) => waitFor(undefined, { clock, ms, signal }).then(() => name),
      async *count(from) {
        for (let next = from; next <= 10; next++) yield await waitFor(undefined, { clock, ms: 100 }).then(() => next);
      },
    });
    return this.node(name, {
      tags: { role: 'worker', name },
      services: [{ ...service, ...(capacity && { capacity }) }],
      ...options,
    });
  }

  /** A host with a client's certificate. */
  clientHost(name = 'web'): TestHost {
    return this.network.host(name, { commonName: name, subjectNames: [] });
  }

  caller(options: Partial<PoolOptions> = {}): {
    pool: Pool;
    call(filter?: string): Promise<string>;
    client: ServiceClient<Methods>;
  } {
    const pool = createPool({ seeds: ['seed:1'], runtime: this.clientHost(), ...options });
    const call = (filter?: string) => this.network.run(work.client(pool.workers.channel(filter)).run(0));
    return { pool, call, client: work.client(pool.workers.channel()) };
  }
}
