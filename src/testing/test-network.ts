import { setImmediate } from 'node:timers';
import type { Clock, DatagramNetwork, Logger, Random, ScheduledTask } from '../base/interfaces/environment.ts';
import type { ListenerIdentity, PeerCertificate, Transport } from '../base/interfaces/transport.ts';
import { createConsoleLogger } from '../base/system/console-logger.ts';
import { type AllowUndefined, withoutUndefined } from '../base/util/allow-undefined.ts';
import { DeadlineTimer } from '../base/util/deadlines.ts';
import { Scheduler } from '../base/util/scheduler.ts';
import { ClusterMembership } from '../cluster/cluster-membership.ts';
import { ClientMeter } from '../rpc/meters/client-meter.ts';
import type { Runtime } from '../rpc/runtime/runtime.ts';
import { canonicalAddress, type MemoryConditions } from '../transports/memory/memory-connection.ts';
import { createMemoryNetwork, type MemoryNames, type MemoryNetwork } from '../transports/memory/memory-network.ts';
import { nextTick } from '../transports/next-tick.ts';
import { FakeClock, seededRandom } from './fake-clock.ts';

export interface TestNetworkOptions extends MemoryConditions {
  /** The seed of the network's random numbers. The same seed reproduces the same run. Default 1. */
  readonly seed?: number;
}

/**
 * Runs servers, clients and whole clusters in one process, on an in-memory network and a virtual
 * clock that moves only when the test advances it.
 *
 * Nothing has to be closed when a test ends, because no real sockets or timers are used.
 *
 * @example
 * const network = new TestNetwork();
 * const server = new Server({ ...identity, runtime: network.host('worker-1') });
 * await network.run(server.listen('worker-1:4000'));
 * const client = new Client('worker-1:4000', { runtime: network.host('caller') });
 * const answer = await network.run(client.callRaw('Echo.bytes', Buffer.from('hello')));
 */
export class TestNetwork {
  /** The virtual clock that all hosts share. {@link advance} and {@link run} move it forward. */
  readonly clock: FakeClock = new FakeClock();
  /**
   * The lines that servers, clients and nodes have logged at the level `info` or above, oldest
   * first. Each line begins with the name of its host.
   */
  readonly logs: string[] = [];
  readonly #random: Random;
  readonly #memoryNetwork: MemoryNetwork;
  /**
   * The running processes of each host, by host name. A host keeps its entry after it was killed.
   */
  readonly #processesByHost = new Map<string, TestHost[]>();

  /** @throws RpcError `INVALID_ARGUMENT` if one of the network conditions is out of range. */
  constructor(options: AllowUndefined<TestNetworkOptions> = {}) {
    const { seed = 1, ...conditions } = withoutUndefined(options);
    this.#random = seededRandom(seed);
    this.#memoryNetwork = createMemoryNetwork({ clock: this.clock, random: this.#random, latencyMs: 1, ...conditions });
  }

  /**
   * The network's simulated DNS records for host names and services, which are used to resolve the
   * seeds of a cluster. A host name without a record resolves to itself.
   */
  get names(): MemoryNames {
    return this.#memoryNetwork.names;
  }

  /**
   * Starts a simulated process on the host `name`, which is also the host's address. Pass the
   * result as the `runtime` option to the servers and clients that should run in that process.
   *
   * `certificate` is the certificate that the process presents to its peers. Default: one that has
   * the host's name as its common name, and is accepted for any `nodeId`. The options `cert`, `key`
   * and `ca` of the servers and clients can be any text.
   */
  host(
    name: string,
    certificate: Pick<PeerCertificate, 'commonName'> & AllowUndefined<Partial<PeerCertificate>> = { commonName: name },
  ): TestHost {
    const address = canonicalAddress({ host: name, port: 0 });
    const host = new TestHost(name, {
      clock: this.clock,
      random: this.#random,
      transport: this.#memoryNetwork.transport({ host: name, certificate: certificate as PeerCertificate }),
      datagrams: this.#memoryNetwork.datagrams({ host: name }),
      whenAwake: (task) => this.#memoryNetwork.hosts.whenAwake(address, task, 'timer'),
      log: (line) => void this.logs.push(`${name} ${line.trimEnd()}`),
    });
    this.#processesByHost.set(name, [...(this.#processesByHost.get(name) ?? []), host]);
    return host;
  }

  /**
   * Advances the virtual clock until the promise settles, and returns the promise's result.
   * @throws the promise's rejection, or an Error if the promise is still pending after `limitMs` of
   * virtual time. Default 60,000.
   */
  async run<T>(promise: Promise<T>, limitMs = 60_000): Promise<T> {
    let isSettled = false;
    const onSettled = (): void => {
      isSettled = true;
    };
    promise.then(onSettled, onSettled);
    const deadlineMs = this.clock.now() + limitMs;
    for (await yieldToEventLoop(); !isSettled; await yieldToEventLoop()) {
      if (this.clock.now() >= deadlineMs)
        throw new Error(`The promise is still pending after ${limitMs} ms on the test network's clock`);
      this.#stepClock(deadlineMs);
    }
    return promise;
  }

  /**
   * Advances the virtual clock by `ms` milliseconds, and runs everything that becomes due on any
   * host.
   */
  async advance(ms: number): Promise<void> {
    const endMs = this.clock.now() + ms;
    for (await yieldToEventLoop(); this.clock.now() < endMs; await yieldToEventLoop()) this.#stepClock(endMs);
  }

  /**
   * Changes the given network conditions, such as the latency, for everything that is sent from now
   * on.
   */
  setConditions(conditions: AllowUndefined<MemoryConditions>): void {
    this.#memoryNetwork.setConditions(withoutUndefined(conditions));
  }

  /**
   * Cuts the network between the hosts in `left` and those in `right`, until {@link heal} is
   * called. Datagrams between them are lost, and their connections stall. Each further call adds
   * another cut.
   */
  partition(left: readonly string[], right: readonly string[]): void {
    this.#memoryNetwork.partition(left, right);
  }

  /** Ends all partitions. Frozen hosts stay frozen. */
  heal(): void {
    this.#memoryNetwork.heal();
  }

  /**
   * Makes a host vanish, as in a power cut: other hosts notice only that it no longer responds. The
   * host's timers never fire and its promises never settle, so do not await them. Call {@link host}
   * again to restart the host.
   */
  crash(name: string): void {
    for (const host of this.#processesByHost.get(name)?.splice(0) ?? []) host.kill();
    this.#memoryNetwork.crash(name);
  }

  /**
   * Kills the processes on a host, like `kill -9`. In contrast to {@link crash}, the machine stays
   * up, so it resets the open connections and refuses new ones. Call {@link host} again to start a
   * new process.
   * @throws RangeError for a host that was never started.
   */
  kill(name: string): void {
    for (const host of this.#processesOf(name).splice(0)) host.kill();
    this.#memoryNetwork.hosts.kill(name);
  }

  /**
   * Freezes a host, like SIGSTOP or a blocked event loop. The host's timers and incoming messages
   * are held until {@link thaw} is called. Killing or crashing the host also ends the freeze.
   * @throws RangeError for a host that was never started.
   */
  freeze(name: string): void {
    if (this.#processesOf(name).length > 0) this.#memoryNetwork.hosts.freeze(name);
  }

  /**
   * Resumes a frozen host, which first runs its overdue timers and then handles its held messages.
   * Does nothing if the host is not frozen.
   * @throws RangeError for a host that was never started.
   */
  thaw(name: string): void {
    if (this.#processesOf(name).length > 0) this.#memoryNetwork.hosts.thaw(name);
  }

  #processesOf(name: string): TestHost[] {
    const processes = this.#processesByHost.get(name);
    if (processes !== undefined) return processes;
    const knownHostNames = [...this.#processesByHost.keys()].join(', ') || 'it has none';
    throw new RangeError(`Expected a host of this network (${knownHostNames}), got ${JSON.stringify(name)}`);
  }

  /** Advances the clock to the next timer on any host, but not beyond the time `end`. */
  #stepClock(end: number): void {
    const now = this.clock.now();
    this.clock.advance(Math.max(0, Math.min(this.clock.nextDueAt ?? end, end) - now));
  }
}

interface HostDependencies {
  readonly clock: Clock;
  readonly random: Random;
  readonly transport: Transport;
  readonly datagrams: DatagramNetwork;
  readonly whenAwake: (task: () => void) => void;
  readonly log: (line: string) => void;
}

/**
 * A simulated process on a host of a {@link TestNetwork}. Pass it as the `runtime` option of the
 * servers and clients that should run in that process.
 */
export class TestHost implements Runtime {
  /** @internal */
  readonly cluster: typeof ClusterMembership = ClusterMembership;
  /** @internal */
  readonly isSimulated = true;
  /** @internal */
  readonly identity: ListenerIdentity = { cert: 'any', key: 'any', ca: 'any' };
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** @internal */
  readonly deadlines: DeadlineTimer;
  /** @internal */
  readonly scheduler: Scheduler;
  /** @internal */
  readonly meter: ClientMeter = new ClientMeter();
  /** @internal */
  readonly transport: Transport;
  /** @internal */
  readonly datagrams: DatagramNetwork;
  /** @internal */
  readonly nextTick = (task: () => void): void => nextTick(this.#whileAlive(task));
  readonly #dependencies: HostDependencies;
  #isKilled = false;

  /** @internal */
  constructor(host: string, parts: HostDependencies) {
    const { clock, transport, datagrams } = parts;
    this.#dependencies = parts;
    this.random = parts.random;
    this.clock = {
      now: () => clock.now(),
      wallNow: () => clock.wallNow(),
      schedule: (delayMs, task, options) => (this.#isKilled ? NO_TASK : this.#schedule(delayMs, task, options)),
      afterInput: (task) => clock.afterInput(this.#whileAlive(task)),
    };
    this.deadlines = new DeadlineTimer(this.clock);
    this.scheduler = new Scheduler(this.clock);
    this.logger = createConsoleLogger({ level: 'info', clock, write: (line) => !this.#isKilled && parts.log(line) });
    this.transport = {
      ...transport,
      listen: (options) =>
        this.#hangIfKilled(() => transport.listen({ ...options, address: replaceLocalHost(host, options.address) })),
      connect: (address, options, signal) =>
        this.#hangIfKilled(() => transport.connect(replaceLocalHost(host, address), options, signal)),
    };
    this.datagrams = {
      ...datagrams,
      bind: (address, onMessage) =>
        this.#hangIfKilled(() => datagrams.bind(replaceLocalHost(host, address), onMessage)),
    };
  }

  /** @internal */
  kill(): void {
    this.#isKilled = true;
  }

  #schedule(delayMs: number, task: () => void, options: Parameters<Clock['schedule']>[2]): ScheduledTask {
    // A timer that becomes due while the host is frozen has already fired on the shared clock, and
    // its task is held until the thaw. This flag lets `cancel` still prevent the task from running.
    let isCancelled = false;
    const runUnlessCancelled = this.#whileAlive(() => isCancelled || task());
    const timer = this.#dependencies.clock.schedule(delayMs, runUnlessCancelled, options);
    return {
      cancel: () => {
        isCancelled = true;
        timer.cancel();
      },
    };
  }

  #whileAlive(task: () => void): () => void {
    return () => this.#dependencies.whenAwake(() => this.#isKilled || task());
  }

  #hangIfKilled<T>(begin: () => Promise<T>): Promise<T> {
    return this.#isKilled ? new Promise(() => undefined) : begin();
  }
}

const NO_TASK: ScheduledTask = { cancel: () => undefined };

/**
 * Replaces a loopback or wildcard address with the host's name, because each simulated host has a
 * loopback interface of its own.
 */
function replaceLocalHost(host: string, address: string): string {
  return address.replace(/^(?:0\.0\.0\.0|127\.0\.0\.1|localhost|\[::1?\])(?=:\d+$)/, host);
}

/**
 * Waits for three iterations of the real event loop, so that pending promise chains can finish,
 * along with any work that they defer to the next iteration.
 */
function yieldToEventLoop(): Promise<void> {
  // Use a single promise for all three iterations. This function runs at every step of the clock,
  // and each promise is costly because node:test tracks it.
  return new Promise((resolve) => setImmediate(() => setImmediate(() => setImmediate(resolve))));
}
