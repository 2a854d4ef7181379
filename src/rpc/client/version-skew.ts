// Handles version skew. When a worker fails a request with INVALID_ARGUMENT, the request may be
// invalid, or it may come from a newer service definition than the worker's. If the caller's own
// definition accepts the request, another worker may be able to decode it, so the call may be
// retried there.
import Module from 'node:module';
import { changedError, isUnreadable, type RpcError, UNREADABLE } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { ByteReader } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import { OWN_FILE_PATH } from '../../base/util/own-file.ts';
import { waitFor } from '../../base/util/wait.ts';
import { describeUnknownValue } from '../../codecs/json/unknown-value.ts';
import type { AnyMethod, MethodLayout } from '../../codecs/layout/method.ts';
import { malformedText } from '../wire/payloads.ts';

/** A request that a worker has rejected, with everything that is needed to validate it locally. */
export interface SentRequest {
  readonly method: AnyMethod;
  /** The request, or the first message of an upload. */
  readonly message: unknown;
  /**
   * Whether the call is idempotent and has no stream of requests, so that it may be sent again even
   * if a handler ran.
   */
  readonly mayRepeat: boolean;
  /** The worker's layout (wire schema) of the method, if it differs from the caller's. */
  readonly layout: MethodLayout | undefined;
  /**
   * Whether the request has already passed the caller's own validation, after an earlier attempt.
   */
  readonly isChecked: boolean;
  readonly clock: Clock;
  readonly deadlineAt: number;
}

/**
 * Checks whether a rejected request is merely too new for its worker. If so, resolves with the
 * error to report, and the request should go to another worker. Otherwise resolves with undefined.
 * Never rejects.
 */
export async function detectVersionSkew(error: RpcError, sent: SentRequest): Promise<RpcError | undefined> {
  const { method, message, mayRepeat, layout } = sent;
  try {
    const writer = new ByteWriter(256);
    method.request.encode(message, writer);
    // An interceptor that rebuilds errors removes the mark of a decoding failure. The error's text
    // proves nothing, because a handler could throw the same text. So check the request against the
    // worker's layout (its wire schema). If the request contains a value that the layout lacks, the
    // worker cannot have decoded it, and no handler ran.
    const unknownValueText =
      isUnreadable(error) || layout === undefined ? undefined : describeUnknownValue(layout, writer.view());
    if (!isUnreadable(error) && unknownValueText === undefined && !mayRepeat) return undefined;
    if (!sent.isChecked && (await isInvalidLocally(new ByteReader(writer.view()), sent))) return undefined;
    if (unknownValueText === undefined) return error;
    return changedError(error, {
      message: malformedText(method.name, unknownValueText),
      notTaken: true,
      details: { reason: UNREADABLE },
    });
  } catch {
    // Encoding or decoding has failed, so the request is invalid under the caller's definition too.
    return undefined;
  }
}

/**
 * Returns whether the caller's own definition rejects the request. An asynchronous schema may wait
 * for a resource that only workers have. If the validation takes too long, this returns false and
 * leaves the decision to the other workers.
 */
async function isInvalidLocally(
  reader: ByteReader,
  { method: { request }, clock, deadlineAt }: SentRequest,
): Promise<boolean> {
  const { accepts } = request;
  const isAcceptedPromise = accepts
    ? withHandledPromises(() => accepts(reader))
    : Promise.resolve(request.decode(reader)).then(() => true);
  const checkTimeoutMs = Math.min(MAX_CHECK_MS, (deadlineAt - clock.now()) / 2);
  return (await waitFor(isAcceptedPromise, { clock, ms: checkTimeoutMs })) === 'done' && !(await isAcceptedPromise);
}

const MAX_CHECK_MS = 1_000;

/**
 * Runs `start`, and marks all promises that it creates as handled. zod starts all checks of a value
 * at once, and drops the promises of the other checks when one throws. Their unhandled rejections
 * would crash the process.
 */
function withHandledPromises<T>(start: () => T): T {
  // Bun has no promise hooks.
  if (process.versions.bun !== undefined) return start();
  const createdPromises: Promise<unknown>[] = [];
  // The module is loaded only here, because few processes need it. Node.js 22.0 to 22.2 lack
  // `process.getBuiltinModule`.
  const { promiseHooks } = Module.createRequire(OWN_FILE_PATH)('node:v8') as typeof import('node:v8');
  const stopPromiseHook = promiseHooks.onInit((promise) => void createdPromises.push(promise));
  try {
    return start();
  } finally {
    stopPromiseHook();
    for (const promise of createdPromises) promise.catch(() => undefined);
  }
}

/**
 * Returns whether the error says that the worker could not decode the request, and the method has a
 * definition against which the caller can validate the request.
 */
export function mayBeVersionSkew(error: RpcError, { name, fingerprint }: AnyMethod): boolean {
  if (error.code !== 'INVALID_ARGUMENT' || fingerprint === '') return false;
  return isUnreadable(error) || error.message.startsWith(malformedText(name, ''));
}
