// Lets a handler give the typed error of a call that it has made to its own caller.
import type { ErrorCode } from '../../base/errors/codes.ts';
import {
  callOutcome,
  changedError,
  isCallOutcome,
  isFromNoHandler,
  peerError,
  RpcError,
} from '../../base/errors/rpc-error.ts';
import { isBytes } from '../../base/util/built-ins.ts';
import { encodeDetails, type ServerCall } from '../engine/server-call.ts';

/**
 * Throws the error of an inner call again. If it is a typed error whose details fit the error type
 * of the handler's own service, the handler's caller then receives those details instead of
 * `INTERNAL`. The inner message and metadata are never sent, and neither is a server's fault.
 *
 * The types are matched by their shape and not by their name, so give each error a `kind`.
 *
 * @example
 * const receipt = await payments.charge(card, cents, context.callOptions()).catch(passOn);
 */
export function passOn(error: unknown): never {
  if (!(error instanceof RpcError && isCallOutcome(error)) || FAULT_CODES.has(error.code)) throw error;
  // The details of a refusal are RpcNet's own, and bytes are details that could not be decoded.
  if (error.details === undefined || isBytes(error.details) || isFromNoHandler(error)) throw error;
  // Other handlers may await the same call, so only a copy is marked.
  const copy = Object.assign(callOutcome(changedError(error, {})), { stack: error.stack });
  throw Object.defineProperty(copy, PASSED_ON_MARK, { value: true });
}

/**
 * Calls `use` with the error that the caller of `call` receives in place of `thrown`, or with
 * undefined unless {@link passOn} has thrown an error that the call's method declares. `use` runs
 * later if the method's error has an asynchronous schema.
 * @internal
 */
export function withPassedError(thrown: unknown, call: ServerCall, use: (passed: RpcError | undefined) => void): void {
  if (!(thrown instanceof RpcError && PASSED_ON_MARK in thrown)) {
    use(undefined);
    return;
  }
  const { details } = thrown;
  const code = KEPT_CODES.has(thrown.code) ? thrown.code : 'ABORTED';
  const useIfEncoded = (bytes: Uint8Array | undefined): void =>
    use(bytes && peerError(code, `${call.method.name} failed; the details say why`, { details }));
  const encoded = encodeDetails(call, details);
  if (encoded instanceof Promise) void encoded.then(useIfEncoded);
  else useIfEncoded(encoded);
}

/** The details of such an error can hold a database's message, and the log must get the error. */
const FAULT_CODES: ReadonlySet<ErrorCode> = new Set(['INTERNAL', 'UNKNOWN', 'DATA_LOSS']);
/**
 * Other codes make a caller repeat the call, as `UNAVAILABLE` and `UNAUTHENTICATED` do, or count
 * against this worker.
 */
const KEPT_CODES: ReadonlySet<ErrorCode> = new Set([
  'INVALID_ARGUMENT',
  'NOT_FOUND',
  'ALREADY_EXISTS',
  'PERMISSION_DENIED',
  'FAILED_PRECONDITION',
  'OUT_OF_RANGE',
]);
/** The symbol is registered, because the handler's copy of the package may not be the server's. */
const PASSED_ON_MARK = Symbol.for('rpcnet.passedOn');
