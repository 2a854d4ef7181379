import { join } from 'node:path';
import { BenchProcess } from '../shared/bench-process.ts';
import type { Measurement } from '../shared/closed-loop.ts';
import { type Broker, startBroker } from '../shared/nats-broker.ts';
import type { NodeCommand, Usage } from './node-process.ts';
import type { MeshFigures } from './report.ts';
import { type Library, type NodeSettings, REPLICAS, type Tier } from './shop.ts';

/** The processes of one library: a caller, and the replicas of Orders, Stock and Payments. */
export class Mesh {
  readonly library: Library;
  readonly #caller = createMember('caller', 'caller');
  /** In the order in which they join: a service before its callers. */
  readonly #members = [
    ...createReplicas('stock'),
    ...createReplicas('payments'),
    ...createReplicas('orders'),
    this.#caller,
  ];
  #broker: Broker | undefined;

  constructor(library: Library) {
    this.library = library;
  }

  async start(settings: Pick<NodeSettings, 'identity' | 'transport'>): Promise<void> {
    if (this.library === 'nats') this.#broker = await startBroker(settings.identity.cert, settings.identity.key);
    const seeds = this.#broker ? [`127.0.0.1:${this.#broker.port}`] : [];
    for (const { tier, nodeId, child } of this.#members) {
      const command = { kind: 'join', library: this.library, settings: { ...settings, tier, nodeId, seeds } } as const;
      seeds.push((await child.ask(command, TIMEOUT_MS)) as string);
    }
    // Moleculer opens a connection for every call that finds none yet, and keeps them all.
    await this.time(1, CONNECTING_REQUESTS);
  }

  /** Returns the milliseconds that this many requests take. */
  time(inFlight: number, requests: number): Promise<number> {
    return this.#caller.child.ask({ kind: 'count', inFlight, requests }, TIMEOUT_MS) as Promise<number>;
  }

  /**
   * Counts requests and not time, so that the JIT has compiled as much on a slow machine.
   * @throws Error when a replica has handled no call, so that a smaller mesh would be measured.
   */
  async warmUp(requests: number): Promise<void> {
    for (let done = 0; done < requests; ) done += (await this.#call(WARM_UP.inFlight, WARM_UP.ms)).operations;
    const usages = await this.#usages();
    const idle = this.#members.filter(({ tier }, index) => tier !== 'caller' && usages[index]?.handledCalls === 0);
    if (idle.length > 0)
      throw new Error(
        `Expected every replica of ${this.library} to handle calls, got none at ${idle.map(({ nodeId }) => nodeId).join(', ')}`,
      );
  }

  /** Keeps `inFlight` requests open for `ms`. @throws Error when a request fails or its response is wrong. */
  async measure(inFlight: number, ms: number): Promise<MeshFigures> {
    const before = await this.#usages();
    const { operations, elapsedMs, p50Us, p99Us } = await this.#call(inFlight, ms);
    const after = await this.#usages();
    const cpuUs = { caller: 0, orders: 0, stock: 0, payments: 0 };
    for (const [index, { tier }] of this.#members.entries())
      cpuUs[tier] += ((after[index] as Usage).cpuUs - (before[index] as Usage).cpuUs) / operations;
    return { perSecond: (1_000 * operations) / elapsedMs, p50Us, p99Us, cpuUs };
  }

  /** Like `measure`, while every process samples its stack. */
  async profile(inFlight: number, ms: number): Promise<MeshFigures> {
    await this.#askAll({ kind: 'resumeProfile' });
    const figures = await this.measure(inFlight, ms);
    await this.#askAll({ kind: 'pauseProfile' });
    return figures;
  }

  /** Has each process write what `profile` has sampled since the last time, as in `orders-1-at-8.cpuprofile`. */
  async writeProfiles(folder: string, inFlight: number): Promise<void> {
    for (const { nodeId, child } of this.#members)
      await child.ask({ kind: 'writeProfile', path: join(folder, `${nodeId}-at-${inFlight}.cpuprofile`) });
  }

  async end(): Promise<void> {
    await Promise.all(this.#members.map(({ child }) => child.end()));
    await this.#broker?.stop();
  }

  #call(inFlight: number, ms: number): Promise<Measurement> {
    return this.#caller.child.ask({ kind: 'call', inFlight, ms }, ms + TIMEOUT_MS) as Promise<Measurement>;
  }

  #usages(): Promise<Usage[]> {
    return this.#askAll({ kind: 'usage' }) as Promise<Usage[]>;
  }

  #askAll(command: NodeCommand): Promise<unknown[]> {
    return Promise.all(this.#members.map(({ child }) => child.ask(command)));
  }
}

interface Member {
  readonly tier: Tier;
  readonly nodeId: string;
  readonly child: BenchProcess<NodeCommand>;
}

function createReplicas(tier: Tier): Member[] {
  return Array.from({ length: REPLICAS }, (_, index) => createMember(tier, `${tier}-${index + 1}`));
}

function createMember(tier: Tier, nodeId: string): Member {
  return { tier, nodeId, child: new BenchProcess('mesh/node') };
}

const WARM_UP = { inFlight: 64, ms: 500 };
const CONNECTING_REQUESTS = 20;
const TIMEOUT_MS = 60_000;
