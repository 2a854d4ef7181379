// Passes the number of crashed workers on from a nested call to the callers above it. A page that
// resumes its stream needs that number, or it would resend a request that crashes workers forever.
// Only the HTTP gateway acts on the number. The retry policy of a Node.js caller ignores it.
import { type RpcError, type RpcErrorOptions, recordedCrashesOf } from '../../base/errors/rpc-error.ts';
import { CRASHED_KEY } from '../wire/payloads.ts';

/** Returns how many workers have crashed with a failed call or with its nested calls. At most 2. */
export function crashesOf(error: RpcError): number {
  const { metadata } = error;
  const ownCrashes = Math.max(recordedCrashesOf(error), metadata[CRASHED_KEY] === undefined ? 0 : 1);
  const reported = metadata[INNER_CRASHES_KEY];
  const innerCrashes = reported === '1' || reported === '2' ? Number(reported) : 0;
  return Math.min(ownCrashes + innerCrashes, 2);
}

/** Returns the options with which an error reports the crashes of the nested call that caused it. */
export function innerCrashOptions(nestedError: RpcError): RpcErrorOptions {
  const crashes = nestedError.code === 'UNAVAILABLE' ? crashesOf(nestedError) : 0;
  return crashes === 0 ? {} : { metadata: { [INNER_CRASHES_KEY]: String(crashes) } };
}

/** A metadata key of `UNAVAILABLE` errors. Its value is `1` or `2`. */
const INNER_CRASHES_KEY = 'rpcnet-inner-crashes';
