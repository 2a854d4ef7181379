import { setImmediate } from 'node:timers';
import type { Clock, DatagramNetwork, Logger, Random, ScheduledTask } from '../base/interfaces/environment.ts';
import type { ListenerIdentity, PeerCertificate, Transport } from '../base/interfaces/transport.ts';
import { createConsoleLogger } from '../base/system/console-logger.ts';
import { type AllowUndefined, withoutUndefined } from '../base/util/allow-undefined.ts';
import { DeadlineTimer } from '../base/util/deadlines.ts';
import { Scheduler } from '../base/util/scheduler.ts';
import { ClusterMembership } from '../cluster/cluster-membership.ts';
import { ClientMeter } from '../rpc/meters/call-meter.ts';
import type { Runtime } from '../rpc/runtime.ts';
import { canonicalAddress, type MemoryConditions } from '../transports/memory/memory-connection.ts';
import { createMemoryNetwork, type MemoryNames, type MemoryNetwork } from '../transports/memory/memory-network.ts';
import { nextTick } from '../transports/next-tick.ts';
import { FakeClock, seededRandom } from './fake-clock.ts';

export interface TestNetworkOptions extends MemoryConditions {
  /** The same seed gives the same run. Default 1. */
  readonly seed?: number;
}

/**
 * Runs servers, clients and whole clusters in one process: on a network in memory and a clock that
 * moves only when the test says so.
 *
 * Nothing has to be closed when a test ends: no socket and no timer of the process is used.
 *
 * @example
 * const network = new TestNetwork();
 * const server = new Server({ ...identity, runtime: network.host('worker-1') });
 * await network.run(server.listen('worker-1:4000'));
 * const client = new Client('worker-1:4000', { runtime: network.host('caller') });
 * const answer = await network.run(client.callRaw('Echo.bytes', Buffer.from('hello')));
 */
export class TestNetwork {
  /** The time on all hosts. {@link advance} and {@link run} move it. */
  readonly clock: FakeClock = new FakeClock();
  /**
   * What servers, clients and nodes logged, from the level `info` up, oldest first. Each line
   * begins with its host.
   */
  readonly logs: string[] = [];
  readonly #random: Random;
  readonly #memory: MemoryNetwork;
  /** The processes of every host that was ever started. */
  readonly #running = new Map<string, TestHost[]>();

  /** @throws RpcError `INVALID_ARGUMENT` for conditions out of range. */
  constructor(options: AllowUndefined<TestNetworkOptions> = {}) {
    const { seed = 1, ...conditions } = withoutUndefined(options);
    this.#random = seededRandom(seed);
    this.#memory = createMemoryNetwork({ clock: this.clock, random: this.#random, latencyMs: 1, ...conditions });
  }

  /**
   * What host names and services stand for, for the seeds of clusters. A host name that is not set
   * stands for itself.
   */
  get names(): MemoryNames {
    return this.#memory.names;
  }

  /**
   * Starts a process on a host of this name, which is also its address: pass it as `runtime` to the
   * servers and clients that run there.
   *
   * `certificate` is what it shows to servers and clients. Default: one with the host's name as
   * common name, for any `nodeId`. The options `cert`, `key` and `ca` can be any text.
   */
  host(
    name: string,
    certificate: Pick<PeerCertificate, 'commonName'> & AllowUndefined<Partial<PeerCertificate>> = { commonName: name },
  ): TestHost {
    const address = canonicalAddress({ host: name, port: 0 });
    const host = new TestHost(name, {
      clock: this.clock,
      random: this.#random,
      transport: this.#memory.transport({ host: name, certificate: certificate as PeerCertificate }),
      datagrams: this.#memory.datagrams({ host: name }),
      whenAwake: (task) => this.#memory.hosts.whenAwake(address, task, 'timer'),
      log: (line) => void this.logs.push(`${name} ${line.trimEnd()}`),
    });
    this.#running.set(name, [...(this.#running.get(name) ?? []), host]);
    return host;
  }

  /**
   * Lets time pass until the promise settles, and returns its result.
   * @throws what the promise rejects with, or an Error when it is still pending after `limitMs`.
   * Default 60,000.
   */
  async run<T>(promise: Promise<T>, limitMs = 60_000): Promise<T> {
    let isSettled = false;
    const onSettled = (): void => {
      isSettled = true;
    };
    promise.then(onSettled, onSettled);
    const end = this.clock.now() + limitMs;
    for (await settle(); !isSettled; await settle()) {
      if (this.clock.now() >= end)
        throw new Error(`The promise is still pending after ${limitMs} ms on the test network's clock`);
      this.#step(end);
    }
    return promise;
  }

  /** Lets `ms` milliseconds pass on all hosts. */
  async advance(ms: number): Promise<void> {
    const end = this.clock.now() + ms;
    for (await settle(); this.clock.now() < end; await settle()) this.#step(end);
  }

  /** Changes some of the conditions, for everything that is sent from now on. */
  setConditions(conditions: AllowUndefined<MemoryConditions>): void {
    this.#memory.setConditions(withoutUndefined(conditions));
  }

  /**
   * Cuts the hosts on the left off from those on the right, until {@link heal}. Datagrams are lost,
   * and connections stall. Further calls add cuts.
   */
  partition(left: readonly string[], right: readonly string[]): void {
    this.#memory.partition(left, right);
  }

  /** Ends all partitions. Frozen hosts stay frozen. */
  heal(): void {
    this.#memory.heal();
  }

  /**
   * Makes a host vanish, as in a power cut: the others notice only its silence. Its timers never
   * fire and its promises never settle, so do not wait for them. Call {@link host} again to restart
   * it.
   */
  crash(name: string): void {
    for (const host of this.#running.get(name)?.splice(0) ?? []) host.kill();
    this.#memory.crash(name);
  }

  /**
   * Kills the processes on a host, like `kill -9`. Unlike after {@link crash}, the machine is still
   * there: it resets their connections and refuses new ones. Call {@link host} again to restart it.
   * @throws RangeError for a host that was never started.
   */
  kill(name: string): void {
    for (const host of this.#processesOf(name).splice(0)) host.kill();
    this.#memory.hosts.kill(name);
  }

  /**
   * Freezes a host, like SIGSTOP or a blocked event loop: its timers and input wait for
   * {@link thaw}. A kill or a crash also ends the freeze.
   * @throws RangeError for a host that was never started.
   */
  freeze(name: string): void {
    if (this.#processesOf(name).length > 0) this.#memory.hosts.freeze(name);
  }

  /**
   * Lets a frozen host continue, first with its overdue timers and then with its input. Does
   * nothing if it is not frozen.
   * @throws RangeError for a host that was never started.
   */
  thaw(name: string): void {
    if (this.#processesOf(name).length > 0) this.#memory.hosts.thaw(name);
  }

  #processesOf(name: string): TestHost[] {
    const processes = this.#running.get(name);
    if (processes !== undefined) return processes;
    const known = [...this.#running.keys()].join(', ') || 'it has none';
    throw new RangeError(`Expected a host of this network (${known}), got ${JSON.stringify(name)}`);
  }

  /** To the next timer on any host, or to `end`. */
  #step(end: number): void {
    const now = this.clock.now();
    this.clock.advance(Math.max(0, Math.min(this.clock.nextDueAt ?? end, end) - now));
  }
}

interface HostParts {
  readonly clock: Clock;
  readonly random: Random;
  readonly transport: Transport;
  readonly datagrams: DatagramNetwork;
  readonly whenAwake: (task: () => void) => void;
  readonly log: (line: string) => void;
}

/**
 * What a process on a host of a {@link TestNetwork} runs on: the `runtime` of its servers and
 * clients.
 */
export class TestHost implements Runtime {
  /** @internal */
  readonly cluster: typeof ClusterMembership = ClusterMembership;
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
  readonly #parts: HostParts;
  #isKilled = false;

  /** @internal */
  constructor(host: string, parts: HostParts) {
    const { clock, transport, datagrams } = parts;
    this.#parts = parts;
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
        this.#orNever(() => transport.listen({ ...options, address: onHost(host, options.address) })),
      connect: (address, options, signal) =>
        this.#orNever(() => transport.connect(onHost(host, address), options, signal)),
    };
    this.datagrams = {
      ...datagrams,
      bind: (address, onMessage) => this.#orNever(() => datagrams.bind(onHost(host, address), onMessage)),
    };
  }

  /** @internal */
  kill(): void {
    this.#isKilled = true;
  }

  #schedule(delayMs: number, task: () => void, options: Parameters<Clock['schedule']>[2]): ScheduledTask {
    // A timer that became due during a freeze has left the clock, but can still be cancelled.
    let isCancelled = false;
    const run = this.#whileAlive(() => isCancelled || task());
    const timer = this.#parts.clock.schedule(delayMs, run, options);
    return {
      cancel: () => {
        isCancelled = true;
        timer.cancel();
      },
    };
  }

  #whileAlive(task: () => void): () => void {
    return () => this.#parts.whenAwake(() => this.#isKilled || task());
  }

  #orNever<T>(begin: () => Promise<T>): Promise<T> {
    return this.#isKilled ? new Promise(() => undefined) : begin();
  }
}

const NO_TASK: ScheduledTask = { cancel: () => undefined };

/** Each host has a loopback interface and wildcard addresses of its own. */
function onHost(host: string, address: string): string {
  return address.replace(/^(?:0\.0\.0\.0|127\.0\.0\.1|localhost|\[::1?\])(?=:\d+$)/, host);
}

/**
 * Lets promise chains of several links run, and what they put off to the next turn of the event
 * loop.
 */
function settle(): Promise<void> {
  // One promise for three iterations: this runs at every step of the clock, and node:test tracks
  // each promise.
  return new Promise((resolve) => setImmediate(() => setImmediate(() => setImmediate(resolve))));
}
