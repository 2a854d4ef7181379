import { peerError, RpcError } from '../../base/errors/rpc-error.ts';
import { type ByteReader, UnknownValueError } from '../../base/util/byte-reader.ts';
import { forApplication } from '../streams/shared-memory.ts';
import { describeUnknownValue } from '../wire/dynamic/unknown-value.ts';
import type { AnyMethod } from '../wire/method.ts';
import { malformedText } from '../wire/payloads.ts';

/**
 * Returns the request, or a promise of it if its schema is asynchronous.
 * @throws RpcError `INVALID_ARGUMENT` when the bytes are not a request of this method
 */
export function decodeRequest(method: AnyMethod, reader: ByteReader): unknown {
  // What a client sends wrong has no stack: see `peerError`.
  const { stackTraceLimit } = Error;
  const { bytes, position, end } = reader;
  Error.stackTraceLimit = 0;
  try {
    const request: unknown = method.request.decode(forApplication(reader));
    return request instanceof Promise ? checkedRequest(method, request) : request;
  } catch (error) {
    const named =
      error instanceof UnknownValueError &&
      method.schema &&
      describeUnknownValue(method.schema, bytes.subarray(position, end));
    throw named ? unreadRequest(malformedText(method.name, named)) : malformedRequest(method, error);
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
}

function checkedRequest(method: AnyMethod, request: Promise<unknown>): Promise<unknown> {
  const checked = request.catch((error) => Promise.reject(malformedRequest(method, error)));
  // The call may be refused for another reason before anything awaits it.
  checked.catch(() => undefined);
  return checked;
}

/** Whatever a codec throws at bytes from a client means that they are not what they should be. */
function malformedRequest(method: AnyMethod, cause: unknown): RpcError {
  return unreadRequest(malformedText(method.name, RpcError.from(cause).message));
}

/**
 * Whether the caller gets the error as `notTaken` is decided when it is sent: an interceptor may
 * catch it and run the handler.
 */
export function unreadRequest(message: string): RpcError {
  const error = peerError('INVALID_ARGUMENT', message);
  UNREAD_REQUESTS.add(error);
  return error;
}

/** Whether {@link unreadRequest} has made the error. */
export function isUnreadRequest(error: RpcError): boolean {
  return UNREAD_REQUESTS.has(error);
}

const UNREAD_REQUESTS = new WeakSet<RpcError>();
