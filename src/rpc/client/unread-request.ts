// Tells a request of a newer definition from a bad one, after a worker has failed it with
// INVALID_ARGUMENT. The rule: if the caller's own definition accepts a request that a worker cannot
// read, another worker may.
import { changedError, isUnreadable, type RpcError, UNREADABLE } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { ByteReader } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import { waitFor } from '../../base/util/wait.ts';
import { describeUnknownValue } from '../wire/dynamic/unknown-value.ts';
import type { AnyMethod, MethodLayout } from '../wire/method.ts';
import { malformedText } from '../wire/payloads.ts';

/** What a call has sent. */
export interface SentRequest {
  readonly method: AnyMethod;
  /** The request, or the first message of an upload. */
  readonly message: unknown;
  /** Whether the call may run twice, and has no other message. */
  readonly mayRepeat: boolean;
  /** The worker's layout of the method, if it is not the caller's. */
  readonly layout: MethodLayout | undefined;
  /** Whether the caller's definition has accepted it at an earlier attempt. */
  readonly isChecked: boolean;
  readonly clock: Clock;
  readonly deadlineAt: number;
}

/**
 * Resolves with the error of the call if the request should go to another worker, and otherwise
 * with undefined. Never rejects.
 */
export async function findNewerRequest(error: RpcError, sent: SentRequest): Promise<RpcError | undefined> {
  const { method, message, mayRepeat, layout } = sent;
  try {
    const writer = new ByteWriter(256);
    method.request.encode(message, writer);
    // Workers of 0.2.0 do not say that no handler ran, and a handler could throw the same text.
    // Only their layout proves it.
    const unknown =
      isUnreadable(error) || layout === undefined ? undefined : describeUnknownValue(layout, writer.view());
    if (!isUnreadable(error) && unknown === undefined && !mayRepeat) return undefined;
    if (!sent.isChecked && (await isRefusedHere(new ByteReader(writer.view()), sent))) return undefined;
    if (unknown === undefined) return error;
    return changedError(error, {
      message: malformedText(method.name, unknown),
      notTaken: true,
      details: { reason: UNREADABLE },
    });
  } catch {
    // The caller's definition refuses the request too.
    return undefined;
  }
}

/**
 * A check may wait for something that only workers have. If it takes long, the other workers
 * decide.
 */
async function isRefusedHere(
  reader: ByteReader,
  { method: { request }, clock, deadlineAt }: SentRequest,
): Promise<boolean> {
  const { accepts } = request;
  const accepted = accepts
    ? withHandledPromises(() => accepts(reader))
    : Promise.resolve(request.decode(reader)).then(() => true);
  const ms = Math.min(MAX_CHECK_MS, (deadlineAt - clock.now()) / 2);
  return (await waitFor(accepted, { clock, ms })) === 'done' && !(await accepted);
}

const MAX_CHECK_MS = 1_000;

/**
 * Runs `start`, and marks the promises that it creates as handled. zod starts all checks of a value
 * at once, and drops the promises of the others when one throws. Their rejections would end this
 * process.
 */
function withHandledPromises<T>(start: () => T): T {
  // Bun has no promise hooks.
  if (process.versions.bun !== undefined) return start();
  const created: Promise<unknown>[] = [];
  const stop = process.getBuiltinModule('node:v8').promiseHooks.onInit((promise) => void created.push(promise));
  try {
    return start();
  } finally {
    stop();
    for (const promise of created) promise.catch(() => undefined);
  }
}

/**
 * Whether the error says that the worker could not read the request, and the caller has a
 * definition to check it with.
 */
export function mayBeNewerRequest(error: RpcError, { name, fingerprint }: AnyMethod): boolean {
  if (error.code !== 'INVALID_ARGUMENT' || fingerprint === '') return false;
  return isUnreadable(error) || error.message.startsWith(malformedText(name, ''));
}
