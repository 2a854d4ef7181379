// The forms in which a model server fails. Each becomes an `UNAVAILABLE` error of the attempt, so
// the pool treats it like any sick worker.

import { changedError, peerError, type RpcError } from '../../../base/errors/rpc-error.ts';
import type { RunOutcome } from '../../../rpc/meters/model-usage.ts';
import { badGateway, isObject, type JsonObject } from '../relay/openai-error.ts';
import { headerOf, type ResponseHead } from '../relay/relay-method.ts';

/** A whole response of a server. */
export interface ServerAnswer extends ResponseHead {
  readonly body: Buffer;
}

/** The `details` of a server's failure. Only the gateway makes them, so no worker can send them. */
export class ServerFailure {
  readonly outcome: RunOutcome;
  /** What the server said itself, for the client if no other server does better. */
  readonly answer: ServerAnswer | undefined;

  constructor(outcome: RunOutcome, answer?: ServerAnswer) {
    this.outcome = outcome;
    this.answer = answer;
  }
}

/**
 * `what` completes "The model server …". It is logged and shown to the client, so it quotes nothing
 * and names no address.
 */
export function serverFailed(outcome: RunOutcome, what: string): RpcError {
  return changedError(badGateway(what), { details: new ServerFailure(outcome) });
}

/** The server has answered with an error of its own: as a status, or in an event. */
export function serverAnswered(answer: ServerAnswer, what = `responded with ${answer.status}`): RpcError {
  const seconds = Number(headerOf(answer.headers, 'retry-after') ?? Number.NaN);
  const details = new ServerFailure(`${answer.status}`, answer);
  return changedError(badGateway(what), { details, retryAfterMs: seconds > 0 ? 1_000 * seconds : undefined });
}

/**
 * The server has responded with a 4xx. That is no failure of it, and no run: the pool takes it as
 * unfit, and asks another server.
 */
export function serverRefused(answer: ServerAnswer): RpcError {
  const details = new ServerFailure(`${answer.status}`, answer);
  return peerError('NOT_FOUND', `The model server responded with ${answer.status}`, { notTaken: true, details });
}

/** What the server said, if the error is its refusal. */
export function refusalOf(error: RpcError | undefined): ServerAnswer | undefined {
  return error?.code === 'NOT_FOUND' ? answerOf(error) : undefined;
}

/**
 * Whether a refusal with this status and body is kept from the client, so that another server can
 * be asked.
 */
export type SkipsRefusal = (status: number, body: Buffer) => boolean;

/**
 * How an error of an attempt counts for its server; undefined if the server never got the request.
 */
export function outcomeOf(error: RpcError | undefined): RunOutcome | undefined {
  if (error?.notTaken) return undefined;
  if (error?.details instanceof ServerFailure) return error.details.outcome;
  if (error?.code === 'UNAVAILABLE') return 'broke_off';
  return error?.code === 'INTERNAL' || error?.code === 'UNKNOWN' ? '500' : 'ok';
}

/** What the server said, if the error is its own answer. */
export function answerOf({ details }: RpcError): ServerAnswer | undefined {
  return details instanceof ServerFailure ? details.answer : undefined;
}

/** Whether a status is about the server. Other 4xx statuses are refusals. */
export function isFailureStatus(status: number): boolean {
  return status >= 500 || status === 429;
}

/** Whether a status says that this server will not serve this request. Another server may. */
export function isRefusalStatus(status: number): boolean {
  return status >= 400 && !isFailureStatus(status);
}

/**
 * The failure or the skipped refusal that an error event reports; undefined if the client gets the
 * event. `data` is its text.
 */
export function failureInEvent(event: JsonObject, data: string | Buffer, skips?: SkipsRefusal): RpcError | undefined {
  const { code, type } = isObject(event.error) ? event.error : event;
  const status = /^[45]\d\d$/u.test(String(code))
    ? Number(code)
    : (STATUS_OF_TYPE.get(code) ?? STATUS_OF_TYPE.get(type) ?? 400);
  const body = typeof data === 'string' ? Buffer.from(data) : data;
  if (isRefusalStatus(status) && !skips?.(status, body)) return undefined;
  const answer = { status, headers: [['content-type', 'application/json'] as const], body };
  return isRefusalStatus(status) ? serverRefused(answer) : serverAnswered(answer, `sent an error event with ${status}`);
}

/** The failure if a server gave up on a choice, as vLLM and SGLang do at SIGTERM. */
export function abortIn({ choices }: JsonObject): RpcError | undefined {
  if (!Array.isArray(choices)) return undefined;
  for (const choice of choices)
    if (choice?.finish_reason === 'abort' || choice?.finish_reason === 'error')
      return serverFailed('aborted', 'aborted the request');
  return undefined;
}

/** For error events that name their kind and have no number. */
const STATUS_OF_TYPE: ReadonlyMap<unknown, number> = new Map([
  ['server_error', 500],
  ['api_error', 500],
  ['internal_error', 500],
  ['InternalServerError', 500],
  ['overloaded_error', 503],
  ['rate_limit_error', 429],
  ['rate_limit_exceeded', 429],
]);
