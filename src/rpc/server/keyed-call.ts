/**
 * The server's side of `@ownerOf`: a call passes a gate between its interceptors and its handler.
 */
import { KEY_HASH_KEY, KEY_MOVED_KEY, peerError, RpcError } from '../../base/errors/rpc-error.ts';
import { hashText } from '../../base/util/hash-text.ts';
import type { Linked, LinkedList } from '../../base/util/lists.ts';
import type { CallContext, MethodRegistration } from '../service.ts';
import { keyOf } from '../wire/method-key.ts';
import type { HandlerCall } from './handler-call.ts';
import { HandlerContext } from './handler-context.ts';

/** Runs, holds or refuses a call, and returns what its handler does. */
export type KeyGate = (keyed: KeyedCall) => unknown;

/** A call of a method with `ownerOf`, before its handler. */
export class KeyedCall implements Linked<KeyedCall> {
  readonly hash: number;
  /** The call's own context. An interceptor may give the handler another one. */
  readonly own: HandlerContext;
  readonly call: HandlerCall;
  readonly handle: () => unknown;
  list: LinkedList<KeyedCall> | undefined = undefined;
  previous: KeyedCall | undefined = undefined;
  next: KeyedCall | undefined = undefined;

  constructor(key: string, own: HandlerContext, handle: () => unknown) {
    this.hash = hashText(key);
    this.own = own;
    this.call = own.call;
    this.handle = handle;
  }

  /**
   * Has the caller look for the owner again. At `UNAVAILABLE`, a released client would resend the
   * call to this worker.
   */
  refuse(reason: string): never {
    const options = { notTaken: true, retryable: false, metadata: { [KEY_HASH_KEY]: String(this.hash) } };
    return this.refuseWith(
      peerError(
        'RESOURCE_EXHAUSTED',
        `This worker does not own the key of ${this.call.method.name}: ${reason}`,
        options,
      ),
    );
  }

  /**
   * Ends the call itself, because an interceptor might change the error. One that has retried the
   * call may have run its handler before.
   */
  refuseWith(refusal: RpcError): never {
    this.call.failNow(this.call.begunRuns > 1 ? KEY_MOVED : refusal);
    throw refusal;
  }
}

/** Ends a call whose handler has begun. */
export const KEY_MOVED: RpcError = peerError(
  'UNAVAILABLE',
  'The key of this call has moved to another worker. A stream follows it with the option resume',
  { metadata: { [KEY_MOVED_KEY]: '1' } },
);

/** Returns the registration with its handler behind the gate. */
export function behindGate(registration: MethodRegistration, gate: KeyGate): MethodRegistration {
  const { method } = registration;
  const handle = (request: never, context: CallContext, own: CallContext = context): unknown => {
    if (!(own instanceof HandlerContext))
      throw new TypeError(`An interceptor of ${method.name} must pass its call on as { ...call, context }`);
    return gate(new KeyedCall(keyOf(method, request), own, () => registration.handle(request, context)));
  };
  return { ...registration, handle } as MethodRegistration;
}

/** @throws RpcError `INVALID_ARGUMENT` for a method whose `ownerOf` cannot work. */
export function expectKeySupport({ method, kind, host }: MethodRegistration): void {
  if (method.ownerOf === undefined) return;
  const refuse = (reason: string): never => {
    throw new RpcError('INVALID_ARGUMENT', `${method.name} cannot have ownerOf, because ${reason}`);
  };
  if (host !== undefined)
    refuse('it runs in threads, where onOwnersChange cannot reach its state: register it without threaded()');
  if (kind === 'clientStreaming' || kind === 'bidirectional')
    refuse('it takes an upload: call it with affinity: { ownerOf } instead');
  if (method.fingerprint === '') refuse('it takes raw bytes: define it in a service');
}
