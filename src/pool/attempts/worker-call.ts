import { propagatedError } from '../../base/errors/failed-call.ts';
import type { RpcError } from '../../base/errors/rpc-error.ts';
import type { LogFields } from '../../base/interfaces/environment.ts';
import { CallObservation } from '../../rpc/calls/observed-calls.ts';
import { holdRequests, type ReleaseHold } from '../../rpc/streams/held-requests.ts';
import { type StreamSource, toRequests } from '../../rpc/streams/request-source.ts';
import { NO_METADATA, traceIdOf } from '../../rpc/wire/metadata.ts';
import { CallAttempts, type OutcomeHandler, type Sender } from './call-attempts.ts';
import type { ClientContext, ClusterCall } from './client-context.ts';
import type { Success } from './hedge-race.ts';

/**
 * Makes a call that has a single response to a pool. Calls with a stream of responses use
 * `WorkerStream` instead. Errors always reject the promise, and are never thrown synchronously.
 */
export function callForResponse(context: ClientContext, originalCall: ClusterCall): Promise<unknown> {
  const call =
    originalCall.method.kind === 'unary'
      ? originalCall
      : { ...originalCall, request: toRequests(originalCall.request as StreamSource<unknown>) };
  const releaseRequests = call === originalCall ? undefined : holdRequests(call.request);
  if (!context.ownCalls.beginUnary(call.options)) {
    releaseRequests?.();
    return context.ownCalls.refuse(call.method.name, call.options);
  }
  const outcomeHandler = new ResponseOutcomeHandler(context, call, releaseRequests);
  try {
    outcomeHandler.observation = observe(context, call);
    return new CallAttempts(context, call, UNARY_SENDER).run(outcomeHandler);
  } catch (thrown) {
    return new Promise(() => outcomeHandler.failed(thrown));
  }
}

/**
 * Starts observing a call for metrics and logging. Returns undefined if both are off.
 * @throws RpcError `INVALID_ARGUMENT` for an invalid filter.
 */
export function observe(
  { runtime, registry, isLogged }: ClientContext,
  { method, filter, options }: ClusterCall,
): CallObservation | undefined {
  const { clock, meter, logger } = runtime;
  if (!meter.isOn && !isLogged) return undefined;
  const { description } = registry.poolOf(filter).filter;
  const observer = {
    clock,
    meter: meter.isOn ? meter.to(description).of(method.name) : undefined,
    logger: isLogged ? logger : undefined,
  };
  return new CallObservation(observer, {
    method: method.name,
    workers: description,
    trace_id: traceIdOf(options.metadata ?? NO_METADATA),
  });
}

/** Returns the log fields for a failed call: its last worker and its number of attempts. */
export function attemptFields({ attempts }: RpcError): LogFields {
  return { worker: attempts.at(-1)?.worker, attempts: attempts.length };
}

class ResponseOutcomeHandler implements OutcomeHandler<unknown, unknown> {
  observation: CallObservation | undefined = undefined;
  readonly #context: ClientContext;
  readonly #call: ClusterCall;
  readonly #releaseRequests: ReleaseHold | undefined;

  constructor(context: ClientContext, call: ClusterCall, releaseRequests: ReleaseHold | undefined) {
    this.#context = context;
    this.#call = call;
    this.#releaseRequests = releaseRequests;
  }

  succeeded({ attempt, response, at }: Success<unknown>): unknown {
    attempt.succeed(at);
    this.observation?.end(undefined, { worker: attempt.worker.label, attempts: attempt.owner.attemptCount });
    this.#endCall(undefined);
    return response;
  }

  failed(thrown: unknown): never {
    const error = propagatedError(thrown, this.#call.method.name);
    this.observation?.end(error, attemptFields(error));
    this.#endCall(error);
    throw error;
  }

  #endCall(error: RpcError | undefined): void {
    this.#context.telemetry.countOutcome(this.#call.method, error);
    this.#releaseRequests?.();
    this.#context.ownCalls.endUnary(this.#call.options);
  }
}

const UNARY_SENDER: Sender<unknown> = {
  send({ owner: { route }, worker, startedAt, callOptions }, request) {
    return route.context.connections.client(worker, startedAt).unary(route.method, request, callOptions);
  },
};
