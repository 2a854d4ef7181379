import { getHeapStatistics } from 'node:v8';
import { invalidArgument } from '../../base/errors/expect.ts';
import type { Clock, DatagramNetwork, Logger, Random } from '../../base/interfaces/environment.ts';
import type { ListenerIdentity, Transport } from '../../base/interfaces/transport.ts';
import { createNodeLogger, systemLogger } from '../../base/system/console-logger.ts';
import { type OpenFiles, readOpenFiles } from '../../base/system/open-files.ts';
import { type ProcessShutdown, systemShutdown } from '../../base/system/process-shutdown.ts';
import { systemClock, systemRandom } from '../../base/system/system-clock.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { DeadlineTimer } from '../../base/util/deadlines.ts';
import { Scheduler } from '../../base/util/scheduler.ts';
import { autoTransport } from '../../transports/auto/auto-transport.ts';
import { nextTick } from '../../transports/next-tick.ts';
import { quicTransport } from '../../transports/quic/quic-transport.ts';
import { tlsTransport } from '../../transports/tls/tls-transport.ts';
import type { CallEnvironment } from '../engine/call-settings.ts';
import { ClientMeter } from '../meters/client-meter.ts';
import { wrapLogger } from './application-logger.ts';
import { LoopWatch } from './loop-watch.ts';

/**
 * The environment in which a server or client runs: its clock, random numbers, logger and network.
 * The default is the real process and network. `rpcnet/testing` provides simulated runtimes.
 */
export interface Runtime {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** The timer that all connections share for their deadlines. @internal */
  readonly deadlines: CallEnvironment['deadlines'];
  /** @internal */
  readonly nextTick: CallEnvironment['nextTick'];
  /** @internal */
  readonly scheduler: CallEnvironment['scheduler'];
  /** Counts the calls and connections of all clients of the process. @internal */
  readonly meter: ClientMeter;
  /** Whether this is a host of the test network, whose clock does not wait for real work. @internal */
  readonly isSimulated?: true;
  /** Used in place of the library's own transports. @internal */
  readonly transport?: Transport;
  /** The network that carries gossip datagrams. Default: UDP. @internal */
  readonly datagrams?: DatagramNetwork;
  /** Used by `joinCluster` in place of certificate files. @internal */
  readonly identity?: ListenerIdentity;
  /**
   * Closes open servers and nodes when the process receives a termination signal. If absent,
   * signals are not handled. @internal
   */
  readonly shutdown?: ProcessShutdown;
  /**
   * Logs which handlers block the event loop. If absent, the event loop is not watched. @internal
   */
  readonly loopWatch?: LoopWatch;
  /** Reads the process's use of file descriptors. If absent, they count as unlimited. @internal */
  readonly readOpenFiles?: () => OpenFiles | undefined;
  /** The size at which the heap is full. If absent, the heap counts as unlimited. @internal */
  readonly heapLimitBytes?: number;
  /** The container's memory limit. If absent, memory counts as unlimited. @internal */
  readonly memoryLimitBytes?: number;
}

/**
 * Returns the runtime for the options `runtime` and `logger`. All clients and servers that use the
 * default runtime share one timer for deadlines.
 */
export function resolveRuntime({
  runtime = SYSTEM_RUNTIME,
  logger,
}: AllowUndefined<{ runtime?: Runtime; logger?: Logger }>): Runtime {
  return logger === undefined ? runtime : { ...runtime, logger: wrapLogger(logger, runtime.logger) };
}

/**
 * Lets the default logger name a node in each line. The application's own logger gets no further
 * field, because it can add one itself.
 * @internal
 */
export function withNodeInLog(runtime: Runtime, readNodeId: () => string | undefined): Runtime {
  return runtime.logger === systemLogger ? { ...runtime, logger: createNodeLogger(readNodeId) } : runtime;
}

const SYSTEM_RUNTIME: Runtime = {
  clock: systemClock,
  random: systemRandom,
  logger: systemLogger,
  deadlines: new DeadlineTimer(systemClock),
  nextTick,
  scheduler: new Scheduler(systemClock),
  meter: new ClientMeter(),
  shutdown: systemShutdown,
  loopWatch: new LoopWatch(),
  readOpenFiles,
  heapLimitBytes: getHeapStatistics().heap_size_limit,
  memoryLimitBytes: process.constrainedMemory?.() || Number.POSITIVE_INFINITY,
};

/**
 * Selects the transport for calls. `auto` uses QUIC, and falls back to TLS on TCP where QUIC does
 * not get through. A server then listens with both on the same port. `quic` and `tls` use only that
 * transport. You can also pass a transport of your own.
 */
export type TransportChoice = 'auto' | 'quic' | 'tls' | Transport;

/**
 * Returns the transport that the option `transport` selects.
 * @throws RpcError `INVALID_ARGUMENT`
 * @internal
 */
export function chooseTransport(
  choice: TransportChoice = 'auto',
  runtime: Pick<Runtime, 'logger' | 'transport'>,
): Transport {
  switch (choice) {
    case 'auto':
      return runtime.transport ?? autoTransport({ logger: runtime.logger });
    case 'quic':
      return runtime.transport ?? quicTransport();
    case 'tls':
      return runtime.transport ?? tlsTransport();
    default:
      // A JavaScript program can pass a value of any type.
      if (typeof choice !== 'object' || choice === null || typeof choice.connect !== 'function')
        throw invalidArgument('transport', '"auto", "quic", "tls" or a transport', choice);
      return choice;
  }
}
