import { expectText, invalidArgument } from '../../base/errors/expect.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { jsonCodec, jsonText } from '../../codecs/binary/json.ts';
import { emptyCodec } from '../../codecs/binary/scalars.ts';
import type { Codec, MethodDescriptor } from '../../codecs/layout/method.ts';
import type { CallContext } from '../calls/call-context.ts';
import type { CallOptions, Channel } from '../calls/channel.ts';
import { type ClientChannel, expectChannel } from '../calls/client-source.ts';
import { type CallLimit, priorityOf } from '../engine/call-limit.ts';
import { Gate } from '../streams/iteration.ts';
import type { MethodRegistration, ServiceRegistration } from './service.ts';

/**
 * Whether a service is able to serve calls. The status is `UNKNOWN` if the service is not
 * registered and no status has been set for its name.
 */
export type HealthStatus = 'SERVING' | 'NOT_SERVING' | 'UNKNOWN';

/**
 * The health status of a server and its services, as the application sets it. Clients can query it
 * if the server was created with `health: true`.
 *
 * The empty name stands for the whole server, which is `SERVING` from the start. A registered
 * service has the status that was set for it, or else the status of the whole server. Once the
 * server begins to close, every status is `NOT_SERVING`.
 *
 * In a cluster, a worker gets no calls while its server or the service is `NOT_SERVING`.
 *
 * @example
 * database.on('down', () => server.health.set('OrderService', 'NOT_SERVING'));
 */
export class ServerHealth {
  readonly #isRegistered: (service: string) => boolean;
  readonly #onChange: ((service: string) => void) | undefined;
  readonly #statusByService = new Map<string, HealthStatus>();
  readonly #watcherGates = new Set<Gate>();
  readonly #statusHolds = new Set<{ readonly service: string; readonly state: string }>();
  #isClosing = false;

  /** @param isRegistered whether the server has methods of a service @internal */
  constructor(isRegistered: (service: string) => boolean, onChange?: (service: string) => void) {
    this.#onChange = onChange;
    this.#isRegistered = isRegistered;
  }

  /**
   * Sets the status of a service, or of the whole server (`''`). The name does not have to belong
   * to a registered service, but a warning is logged if it looks like a misspelling of one.
   * @throws RpcError `INVALID_ARGUMENT` for anything but `SERVING` and `NOT_SERVING`.
   */
  set(service: string, status: 'SERVING' | 'NOT_SERVING'): void {
    if (service !== '') expectText('service', service);
    if (status !== 'SERVING' && status !== 'NOT_SERVING')
      throw invalidArgument('status', '"SERVING" or "NOT_SERVING"', status);
    this.#statusByService.set(service, status);
    this.#notifyWatchers();
    this.#onChange?.(service);
  }

  /**
   * The services that were set to `NOT_SERVING`, or that {@link hold} keeps in that status. The
   * empty name stands for the whole server.
   * @internal
   */
  get notServing(): readonly string[] {
    const serviceNames = new Set([
      ...this.#statusByService.keys(),
      ...[...this.#statusHolds].map(({ service }) => service),
    ]);
    return [...serviceNames].filter(
      (service) => this.#isHeld(service) || this.#statusByService.get(service) === 'NOT_SERVING',
    );
  }

  /** The names that were given a status but do not belong to a registered service. @internal */
  get unregisteredNames(): readonly string[] {
    return [...this.#statusByService.keys()].filter((service) => service !== '' && !this.#isRegistered(service));
  }

  /** A description of each active {@link hold}, such as `Model is loading`. @internal */
  get holdDescriptions(): readonly string[] {
    return [...new Set([...this.#statusHolds].map(({ service, state }) => `${service || 'the server'} is ${state}`))];
  }

  /**
   * Forces a service to `NOT_SERVING` until the returned function is called. After that, the status
   * that the application has set applies again. @internal
   */
  hold(service: string, state = 'loading'): () => void {
    const statusHold = { service, state };
    const changeHolds = (how: 'add' | 'delete'): void => {
      this.#statusHolds[how](statusHold);
      this.#notifyWatchers();
      this.#onChange?.('');
    };
    changeHolds('add');
    return () => changeHolds('delete');
  }

  #isHeld(service: string): boolean {
    for (const statusHold of this.#statusHolds) if (statusHold.service === service) return true;
    return false;
  }

  /** Returns the status of a service, or of the whole server if no name is given. */
  status(service = ''): HealthStatus {
    const explicitStatus = this.#statusByService.get(service);
    if (explicitStatus === undefined && service !== '' && !this.#isRegistered(service)) return 'UNKNOWN';
    if (this.#isClosing || this.#isHeld(service) || this.#isHeld('')) return 'NOT_SERVING';
    return explicitStatus ?? this.#statusByService.get('') ?? 'SERVING';
  }

  /**
   * Yields the current status and then each change, until the signal aborts or the server begins to
   * close. Changes in quick succession may be merged into one.
   */
  async *watch(service: string, signal: AbortSignal): AsyncGenerator<HealthStatus, undefined, undefined> {
    const changeGate = new Gate();
    const onAbort = (): void => changeGate.open();
    signal.addEventListener('abort', onAbort, { once: true });
    this.#watcherGates.add(changeGate);
    try {
      for (let lastStatus: HealthStatus | undefined; !signal.aborted; ) {
        const status = this.status(service);
        if (status !== lastStatus) {
          yield status;
          lastStatus = status;
        } else if (this.#isClosing) {
          return undefined;
        } else {
          await changeGate.wait();
        }
      }
      return undefined;
    } finally {
      this.#watcherGates.delete(changeGate);
      signal.removeEventListener('abort', onAbort);
    }
  }

  /**
   * Called by the server when it begins to close. Sets every status to `NOT_SERVING` and notifies
   * the watchers. @internal
   */
  close(): void {
    this.#isClosing = true;
    this.#notifyWatchers();
  }

  /**
   * Called by the server after it has registered a service. Notifies the watchers, because the
   * status of that service may no longer be `UNKNOWN`. @internal
   */
  serviceRegistered(): void {
    if (this.#watcherGates.size > 0) this.#notifyWatchers();
  }

  #notifyWatchers(): void {
    for (const changeGate of this.#watcherGates) changeGate.open();
  }
}

const serviceCodec: Codec<string> = jsonCodec(
  (service) => ({ service }),
  (json) => jsonText(json, 'service', ''),
);

/**
 * The method that returns the health of a service, or of the whole server for the empty name. Its
 * messages are JSON: `{"service":""}` and `{"status":"SERVING"}`.
 */
export const healthCheckMethod: MethodDescriptor<string, HealthStatus> = {
  name: 'rpcnet.health.check',
  kind: 'unary',
  request: serviceCodec,
  response: jsonCodec((status) => ({ status }), readStatus),
  fingerprint: '',
  idempotent: true,
  safe: true,
};

/**
 * The method that streams the current health status and then each change. When the server closes,
 * the stream sends `NOT_SERVING` and ends.
 */
export const healthWatchMethod: MethodDescriptor<string, HealthStatus> = {
  ...healthCheckMethod,
  name: 'rpcnet.health.watch',
  kind: 'serverStreaming',
};

/**
 * Returns the service that serves health checks over the network. The server responds to a check
 * even if it has reached its limit of calls in flight.
 */
export function healthService(health: ServerHealth): ServiceRegistration {
  return {
    name: 'rpcnet.health',
    methods: [
      {
        kind: 'unary',
        method: healthCheckMethod,
        handle: (service: string) => health.status(service),
        isAlwaysTaken: true,
      },
      {
        kind: 'serverStreaming',
        method: healthWatchMethod,
        handle: (service: string, context: CallContext) => health.watch(service, context.signal),
      },
    ],
  };
}

/**
 * The method with which a node reserves a call slot, after its call was refused because a service
 * or the whole server was full. The server sends an item when a slot is free. The slot stays
 * reserved for the caller until the caller closes the stream, for one second at most.
 *
 * Interceptors do not see this method, so its handler itself refuses plain clients and expelled
 * (banned) nodes. Otherwise they could reserve every slot without ever making a call.
 */
export const slotReservationMethod: MethodDescriptor<string, void> = {
  name: 'rpcnet.room',
  kind: 'serverStreaming',
  request: serviceCodec,
  response: emptyCodec,
  fingerprint: '',
  idempotent: true,
  safe: true,
};

/**
 * The slot reservation method for callers outside the cluster. Its calls pass through the
 * application's interceptors, so a caller that an interceptor refuses cannot reserve a slot.
 */
export const outsideSlotReservationMethod: MethodDescriptor<string, void> = {
  ...slotReservationMethod,
  name: 'rpcnet.pool.room',
};

interface SlotReservationParts {
  readonly server: CallLimit;
  readonly services: ReadonlyMap<string, CallLimit>;
  readonly clock: Clock;
  /** Throws unless the caller may reserve a slot. */
  readonly expectCaller: (context: CallContext) => void;
}

/**
 * Returns the handler registration for {@link slotReservationMethod} or
 * {@link outsideSlotReservationMethod}. @internal
 */
export function slotReservationRegistration(
  method: typeof slotReservationMethod,
  { server, services, clock, expectCaller }: SlotReservationParts,
): MethodRegistration {
  async function* handleSlotWait(service: string, context: CallContext): AsyncGenerator<undefined, undefined> {
    const { peer, signal, closing } = context;
    expectCaller(context);
    const expiryController = new AbortController();
    const slotRequest = {
      peer,
      priority: priorityOf(context.metadata),
      signals: [signal, closing, expiryController.signal],
    };
    for await (const _ of services.get(service)?.waitForSlot(slotRequest) ?? [undefined]) {
      for await (const _ of server.waitForSlot(slotRequest)) {
        // The calling node may have been expelled while it waited.
        expectCaller(context);
        clock.schedule(SLOT_RESERVATION_MS, () => expiryController.abort(), { unref: true });
        // The reservation is also announced in metadata, which is not subject to flow control. The
        // item alone could be delayed if unread streams hold all of the connection's credit.
        context.setResponseMetadata({ 'rpcnet-room': 'kept' });
        yield undefined;
      }
    }
    return undefined;
  }
  return { kind: 'serverStreaming', method, handle: handleSlotWait, isAlwaysTaken: true };
}

/**
 * How long a slot stays reserved if the call for which it was reserved does not arrive. @internal
 */
export const SLOT_RESERVATION_MS = 1_000;

/** Parses a health response. A status that only a later version defines is read as `UNKNOWN`. */
function readStatus(json: unknown): HealthStatus {
  const status = jsonText(json, 'status');
  return status === 'SERVING' || status === 'NOT_SERVING' ? status : 'UNKNOWN';
}

/**
 * Queries the health of a server. The server must have been created with `health: true`, or the
 * calls fail with `UNIMPLEMENTED`.
 *
 * @example
 * const health = new HealthClient(await Client.connect('127.0.0.1:61000', { ca }));
 * console.log(await health.check('ComputeService'));
 */
export class HealthClient {
  readonly #channel: ClientChannel;

  /**
   * @param channel makes the calls, for example a `Client`. You remain responsible
   * for closing it.
   */
  constructor(channel: Channel) {
    this.#channel = expectChannel(channel);
  }

  /** Returns the health of a service, or of the whole server if no name is given. */
  check(service = '', options?: AllowUndefined<CallOptions>): Promise<HealthStatus> {
    return this.#channel.unary(healthCheckMethod, service, options);
  }

  /**
   * Streams the current health status and then each change. When the server closes, the stream
   * delivers `NOT_SERVING` and ends. It fails with `UNAVAILABLE` if the connection is lost.
   */
  watch(service = '', options?: AllowUndefined<CallOptions>): AsyncIterableIterator<HealthStatus> {
    return this.#channel.stream(healthWatchMethod, service, options);
  }
}
