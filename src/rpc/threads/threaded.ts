/**
 * This folder runs services in worker threads. The server's thread admits each call as usual, and
 * forwards the encoded request to a worker thread. For that it uses a second connection of the call
 * engine, on a `MessagePort`. The worker thread's entry point is `thread-main.ts`.
 */

import { isAbsolute } from 'node:path';
import { pathToFileURL } from 'node:url';
import { expectInteger, expectNames, invalidArgument } from '../../base/errors/expect.ts';
import { RpcError, textOf } from '../../base/errors/rpc-error.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { VERSION } from '../../base/util/version.ts';
import { type AnyMethod, bytesCodec, rawMethod } from '../../codecs/layout/method.ts';
import type { HandlerCall } from '../server/handler-call.ts';
import type { HandlerContext } from '../server/handler-context.ts';
import type { MethodOwner, MethodRegistration, RegisterOptions, ServiceRegistration } from '../services/service.ts';
import { withDecodedMessages } from './decoded-messages.ts';
import { findModule, findThreadMain } from './find-module.ts';
import { ThreadPool, type ThreadPoolOptions } from './thread-pool.ts';

/** The options of a service that runs in worker threads. */
export interface ThreadedOptions extends RegisterOptions {
  /** How many threads run the service. Each loads the module. Default 1. */
  readonly threads?: number;
  /**
   * Passed to the module's default export, if that is a function. Each thread gets a copy, as from
   * `structuredClone`.
   */
  readonly data?: unknown;
  /**
   * Replaces a stuck thread. A thread is replaced if all calls that it is running have been
   * cancelled or have timed out, and it has then not responded for this many milliseconds. Default:
   * never, because legitimate work can take a long time, and a native addon can abort the process
   * when its thread is terminated.
   */
  readonly replaceStuckAfterMs?: number;
}

/**
 * A value that describes a service and its methods: a generated `xService` function, the result of
 * `defineService`, or a service registration, whose handler is ignored.
 */
export type ServiceDefinition =
  | ((handler: never) => ServiceRegistration)
  | { implement(handler: never): ServiceRegistration }
  | ServiceRegistration;

/**
 * Runs a service in worker threads, so that CPU-bound handlers do not block the server's event
 * loop. The threads start when the service is registered, and end when the server closes. Each call
 * goes to the thread with the fewest calls.
 *
 * While no thread has loaded the module, or all threads are stuck, the health of the service is
 * `NOT_SERVING` and calls wait. While the module fails to load, calls fail with `UNAVAILABLE`. A
 * thread that crashes is restarted. The calls that it had started fail with `UNAVAILABLE`, and its
 * other calls go to another thread.
 *
 * If an interceptor replaces the call's context, the handler does not see the replacement. When the
 * server has closed and its last call has ended, each thread runs its `exit` listeners and ends.
 *
 * TypeScript modules run through tsx or type stripping, and `./model.js` also finds `./model.ts`.
 *
 * @param definition a generated function such as `chatService`, the result of `defineService`, or a
 * service with any handler. It lets the server announce the service while the module loads.
 * @param module the module that the threads load. Its default export is the service with its
 * handler, or a function that takes `data` and returns that service or a promise of it.
 * @throws RpcError `INVALID_ARGUMENT` for a wrong argument, `NOT_FOUND` when there is no such file
 *
 * @example
 * // model.js: export default chatService({ complete });
 * server.register(threaded(chatService, new URL('./model.js', import.meta.url), { threads: 1 }));
 */
export function threaded(
  definition: ServiceDefinition,
  module: URL | string,
  options: AllowUndefined<ThreadedOptions> = {},
): ServiceRegistration & RegisterOptions {
  const { name, methods } = describeService(definition);
  expectNames('', options, { threads: true, capacity: true, data: true, replaceStuckAfterMs: true });
  const { threads = 1, capacity, data, replaceStuckAfterMs = Number.POSITIVE_INFINITY } = options;
  expectInteger('threads', threads, 1);
  if (replaceStuckAfterMs !== Number.POSITIVE_INFINITY) expectInteger('replaceStuckAfterMs', replaceStuckAfterMs, 1);
  const moduleUrl = findModule(toUrl(module));
  const service = new ThreadedService({
    threads,
    replaceStuckAfterMs,
    main: findThreadMain(moduleUrl),
    source: {
      name,
      url: moduleUrl.href,
      data: copyData(data),
      methods: methods.map(({ method: { name, kind, fingerprint } }) => ({ name, kind, fingerprint })),
    },
  });
  return {
    name,
    methods: methods.map((method) => relayMethod(method, service)),
    ...(capacity === undefined ? {} : { capacity }),
  };
}

/**
 * Owns the thread pool of a service. The pool runs as long as any server has a method of the
 * service registered, and the health status of those servers follows the pool's readiness.
 */
class ThreadedService {
  readonly #options: ThreadPoolOptions;
  readonly #attachedServers = new Set<AttachedServer>();
  #pool: ThreadPool | undefined;

  constructor(options: ThreadPoolOptions) {
    this.#options = options;
  }

  get pool(): ThreadPool {
    if (this.#pool !== undefined) return this.#pool;
    throw new RpcError(
      'UNAVAILABLE',
      `${this.#options.source.name} has no threads: they run while it is registered on an open server`,
    );
  }

  attach(server: MethodOwner): (graceMs: number, exitMs?: number) => Promise<void> {
    const attachedServer: AttachedServer = { server, notReadyReason: undefined, releaseHealth: undefined };
    this.#pool ??= new ThreadPool(this.#options, server, () => this.#updateHealth());
    this.#attachedServers.add(attachedServer);
    this.#updateHealth();
    return async (graceMs, exitMs) => {
      const pool = this.#pool;
      this.#attachedServers.delete(attachedServer);
      attachedServer.releaseHealth?.();
      if (this.#attachedServers.size > 0) return;
      this.#pool = undefined;
      await pool?.close(graceMs, exitMs);
    };
  }

  #updateHealth(): void {
    const notReadyReason = this.#pool?.notReadyReason;
    for (const attachedServer of this.#attachedServers) {
      if (attachedServer.notReadyReason === notReadyReason) continue;
      const releaseFormerHold = attachedServer.releaseHealth;
      attachedServer.notReadyReason = notReadyReason;
      attachedServer.releaseHealth =
        notReadyReason && attachedServer.server.health.hold(this.#options.source.name, notReadyReason);
      releaseFormerHold?.();
    }
  }
}

/** A server on which a method of the threaded service is registered. */
interface AttachedServer {
  readonly server: MethodOwner;
  /** The reason for not being ready that was last reported to the server's health. */
  notReadyReason: ThreadPool['notReadyReason'];
  releaseHealth: (() => void) | undefined;
}

/**
 * Returns a registration that forwards the method's calls to the threads. Clients see the original
 * method, but its messages stay encoded on the server's thread, because codecs and schemas run in
 * the worker thread.
 */
function relayMethod(registration: MethodRegistration, service: ThreadedService): MethodRegistration {
  const { kind, method } = registration;
  const { error: _, ...described } = method;
  const threadMethod: AnyMethod = rawMethod(method.name, kind);
  return {
    ...registration,
    method: { ...described, request: bytesCodec, response: bytesCodec },
    handle: (request: unknown, context: HandlerContext<HandlerCall>) =>
      service.pool.call({ method: threadMethod, request, context }),
    host: {
      version: VERSION,
      attach: (server) => service.attach(server),
      adapt: (interceptors) => withDecodedMessages(method, interceptors),
    },
  } as MethodRegistration;
}

/** @throws RpcError `INVALID_ARGUMENT` */
function describeService(definition: ServiceDefinition): ServiceRegistration {
  // Only the method descriptors are needed, so the service is built with a dummy handler that
  // appears to have every method. The dummy is never called.
  const stubHandler = new Proxy({}, { get: () => () => undefined }) as never;
  const isDefinedService = typeof definition === 'object' && definition !== null && 'implement' in definition;
  const service =
    typeof definition === 'function'
      ? definition(stubHandler)
      : isDefinedService
        ? definition.implement(stubHandler)
        : definition;
  if (typeof service?.name === 'string' && Array.isArray(service.methods)) return service;
  const expectedText =
    "a generated function such as chatService or the result of defineService, as in threaded(chatService, new URL('./model.js', import.meta.url))";
  throw invalidArgument(
    'the first argument of threaded',
    expectedText,
    definition instanceof URL ? definition.href : definition,
  );
}

/** @throws RpcError `INVALID_ARGUMENT` */
function toUrl(module: URL | string): URL {
  if (module instanceof URL) return module;
  if (typeof module === 'string' && isAbsolute(module)) return pathToFileURL(module);
  if (typeof module === 'string' && URL.canParse(module)) return new URL(module);
  throw invalidArgument(
    'the module',
    "a URL or an absolute path, such as new URL('./model.js', import.meta.url)",
    module,
  );
}

/**
 * Takes a snapshot of the option `data`, so that a restarted thread receives the same value as the
 * first thread.
 * @throws RpcError `INVALID_ARGUMENT`
 */
function copyData(data: unknown): unknown {
  try {
    return structuredClone(data);
  } catch (cause) {
    throw new RpcError(
      'INVALID_ARGUMENT',
      `The option data cannot be copied to a thread: ${textOf(cause)} Pass plain values`,
      { cause },
    );
  }
}
