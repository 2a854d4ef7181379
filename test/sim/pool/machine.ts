import { DeadlineTimer } from '../../../src/base/util/deadlines.ts';
import { waitFor } from '../../../src/base/util/wait.ts';
import type { Clock, Connection, Lane, Runtime, Transport } from '../../../src/index.ts';
import type { TestHost } from '../../../src/testing.ts';
import type { Plan } from './plan.ts';

/** A test host that also lists the library's timers, and whose lanes overtake each other as on QUIC. */
export class Machine {
  readonly runtime: Runtime;
  /** For the timers of the user's program, which are not listed. */
  readonly clock: Clock;
  /** The timers that would keep the process alive. */
  readonly timers: Set<{ readonly delayMs: number; readonly task: () => void }> = new Set();
  /** The delay of a packet to another machine. */
  readonly latencyMs: number;
  readonly #laneDelayMs: number;

  constructor(host: TestHost, { latencyMs = 0, laneDelayMs = 0 }: Plan['network']) {
    this.latencyMs = latencyMs;
    this.clock = host.clock;
    this.#laneDelayMs = laneDelayMs;
    const clock = { ...host.clock, schedule: this.#schedule };
    const transport = laneDelayMs > 0 ? this.#delayTransport(host.transport) : host.transport;
    this.runtime = { ...host, clock, transport, deadlines: new DeadlineTimer(clock) };
  }

  /** @throws the reason of the signal. */
  async sleep(ms = 0, signal?: AbortSignal): Promise<void> {
    if (ms > 0) await waitFor(undefined, { clock: this.clock, ms, signal });
    signal?.throwIfAborted();
  }

  readonly #schedule: Clock['schedule'] = (delayMs, task, options) => {
    if (options?.unref) return this.clock.schedule(delayMs, task, options);
    const entry = { delayMs, task };
    this.timers.add(entry);
    const timer = this.clock.schedule(delayMs, () => {
      this.timers.delete(entry);
      task();
    });
    return {
      cancel: () => {
        this.timers.delete(entry);
        timer.cancel();
      },
    };
  };

  #delayTransport(transport: Transport): Transport {
    return {
      name: transport.name,
      listen: (options) =>
        transport.listen({
          ...options,
          onConnection: (accepted) => options.onConnection(this.#delayConnection(accepted)),
        }),
      connect: async (...parameters) => this.#delayConnection(await transport.connect(...parameters)),
    };
  }

  #delayConnection(connection: Connection): Connection {
    return {
      peer: connection.peer,
      isPeerMachineUp: (timeoutMs) => connection.isPeerMachineUp!(timeoutMs),
      close: (code, reason) => connection.close(code, reason),
      openLane: () => this.#delayLane(connection.openLane()),
      setHandler: (handler) =>
        connection.setHandler({
          onLane: (lane) => handler.onLane(this.#delayLane(lane)),
          onClose: (info) => this.clock.schedule(this.#laneDelayMs, () => handler.onClose(info)),
        }),
    };
  }

  #delayLane(lane: Lane): Lane {
    if (this.runtime.random.next() < 0.5) return lane;
    return {
      write: (bytes) => lane.write(bytes),
      setHandler: (handler) =>
        lane.setHandler({
          onDrain: () => handler.onDrain(),
          onEnd: (...reason) => this.clock.schedule(this.#laneDelayMs, () => handler.onEnd(...reason)),
          onData: (bytes) => this.clock.schedule(this.#laneDelayMs, () => handler.onData(bytes)),
        }),
    };
  }
}
