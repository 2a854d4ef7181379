/**
 * The closed list of reasons why a call gets a further attempt, why a stream moves, and why a
 * caller avoids a worker. Logs, metrics, spans, `error.attempts` and the dashboard show these
 * names, so a name must never change. `docs/reference/reasons.md` lists the same names and
 * sentences.
 */
const SENTENCES = {
  connection_lost: 'The connection to the worker broke.',
  worker_unreachable: 'The caller could not reach the worker, or its model server.',
  worker_failed: 'The cluster declared the worker failed.',
  machine_vanished: 'The worker was declared failed, and its machine does not respond.',
  worker_shutdown: 'The worker shut down.',
  thread_crashed: "The thread of the worker's service crashed.",
  key_moved: "The call's key has another owner.",
  retryable_error: 'The call failed with an error that allows a retry.',
  item_timeout: 'The stream sent no item in time.',
  hedging: 'The call took longer than 95 % of calls.',
  slow_at_ejected_worker: 'The call was slow, and its worker was ejected.',
  worker_full: 'The worker had no free slot, or was not ready.',
  worker_paused: 'The worker asked for a pause, as a read-only node does.',
  method_missing: 'The worker lacks the method, or has an incompatible definition.',
  request_too_new: "The worker's definition is older or stricter than the caller's.",
  calls_fail: "Most of the worker's calls fail.",
  calls_slow: "The worker's calls hang, or take far longer than usual.",
  high_error_rate: 'The worker returns far more errors of any code than the others.',
  server_error: 'The model server responded with 429 or 5xx, or broke off.',
  server_refused: 'The model server responded with another 4xx.',
  server_accepts_no_connections: 'The model server accepts no connections.',
  server_stalled: 'The model server sent nothing in time.',
  prompt_failed_before: 'The model server has just failed the same prompt.',
} as const;

/**
 * Why a call got a further attempt, or why a caller avoids a worker. A later version may add
 * reasons.
 */
export type Reason = keyof typeof SENTENCES;

/** The sentence that explains each reason to a user. */
export const REASONS: Readonly<Record<Reason, string>> = SENTENCES;

/** Whether a value is a reason that this version knows. */
export function isReason(value: unknown): value is Reason {
  return typeof value === 'string' && Object.hasOwn(REASONS, value);
}

/**
 * Records the reason for the further attempt that may follow an error, and returns the error. Only
 * the code that creates an error can tell, for example, an item's timeout from a handler's own.
 */
export function withReason<T extends Error>(error: T, reason: Reason | undefined): T {
  if (reason !== undefined) REASONS_BY_ERROR.set(error, reason);
  return error;
}

/** Returns the reason that {@link withReason} has recorded for an error. */
export function recordedReasonOf(error: Error): Reason | undefined {
  return REASONS_BY_ERROR.get(error);
}

const REASONS_BY_ERROR = new WeakMap<Error, Reason>();

/** Why a server has refused a call, so that the call reached no handler. */
export type RefusalReason = (typeof REFUSAL_REASONS)[number];

/** Every {@link RefusalReason}. */
export const REFUSAL_REASONS = [
  'serverFull',
  'serviceFull',
  'connectionFull',
  'memoryFull',
  'readOnly',
  'notServing',
  'unknownMethod',
  'otherDefinition',
  'late',
  'metadata',
] as const;
