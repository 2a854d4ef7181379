import { CALLERS_OWN, recordedCauseOf } from '../../base/errors/causes.ts';
import type { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { countedError, Durations, entryOf, isFailure } from './call-meter.ts';
import { OutcomeCounter } from './call-outcomes.ts';
import { faultCauseOf, isCountedFault } from './fault-causes.ts';

interface ArrivedRequest {
  readonly method: string;
  readonly isEncrypted: boolean;
  /** Undefined if the gateway serves nothing at the request's path. */
  readonly route: string | undefined;
}

/** How an HTTP request has ended. */
interface HttpOutcome {
  /** The status that was sent. */
  status: number | undefined;
  /** The status of the request's error, even if a stream had sent 200 before it failed. */
  errorStatus: number | undefined;
  /** Set if the request has failed in the gateway itself. */
  faultCause: string | undefined;
}

/** A running HTTP request that the meter will record. */
interface MeteredRequest extends HttpOutcome {
  recordError(method: { readonly kind: string }, error: RpcError, status: number): void;
  end(): void;
}

/** Counts the requests of HTTP gateways. No client can add a label value of its own. */
export class HttpMeter {
  /** One counter for all routes, because one bad token would be a large share of a rare route. */
  readonly outcomes: OutcomeCounter = new OutcomeCounter();
  readonly series: Map<string, { readonly attributes: Record<string, string>; readonly value: Durations }> = new Map();

  /**
   * Set `status` on the result when the response begins, and call `end` once, when it has ended.
   */
  begin(request: ArrivedRequest, clock: Clock): MeteredRequest {
    const startedAt = clock.now();
    const end = (): void => this.#record(request, counted, clock.now() - startedAt);
    const recordError: MeteredRequest['recordError'] = (method, error, status) => {
      // As in the metrics of calls, a stream whose key has moved has not failed.
      if (isFailure(countedError(method, error).code)) counted.errorStatus = status;
    };
    const counted: MeteredRequest = {
      status: undefined,
      errorStatus: undefined,
      faultCause: undefined,
      recordError,
      end,
    };
    return counted;
  }

  /**
   * Like {@link begin} for a request that has a route, but counts only its outcome. Outcomes are
   * always counted, because a gateway cannot know whether an operator looks at a node of its
   * process.
   */
  beginUntimed(): MeteredRequest {
    return new UntimedRequest(this.outcomes);
  }

  /**
   * Returns the cause of a fault that no pool and no `Jobs` has counted, and undefined for any
   * other error. Such a request has failed in a login, in a route's function, in the gateway's own
   * service, or in a plain `Client`. Only a 5xx response or a recorded cause is a fault here,
   * because a login or a route's function may enforce a rate limit with 429.
   */
  ownFaultOf(error: RpcError, status: number): string | undefined {
    const recorded = recordedCauseOf(error);
    if (isCountedFault(error) || recorded === CALLERS_OWN || (status < 500 && recorded === undefined)) return undefined;
    // A pool takes a cancel for the wish of its caller. Here that caller is the gateway, and not
    // the user.
    return `${faultCauseOf(error) ?? `error ${error.code}`} at the gateway`;
  }

  /**
   * Whether a login or a route's function has failed only because of a call that a pool has
   * counted.
   */
  isFromCountedCall({ cause }: RpcError): boolean {
    return isCountedFault(cause as RpcError);
  }

  #record({ method: sentMethod, isEncrypted, route }: ArrivedRequest, outcome: HttpOutcome, ms: number): void {
    const { status, errorStatus = status ?? 0 } = outcome;
    const errorType = errorStatus >= 500 ? String(errorStatus) : undefined;
    const scheme = isEncrypted ? 'https' : 'http';
    const method = KNOWN_METHODS.has(sentMethod) ? sentMethod : '_OTHER';
    const series = entryOf(this.series, `${method} ${scheme} ${status} ${errorType} ${route}`, () => ({
      attributes: {
        'http.request.method': method,
        'url.scheme': scheme,
        ...(route !== undefined && { 'http.route': route }),
        ...(status !== undefined && { 'http.response.status_code': String(status) }),
        ...(errorType !== undefined && { 'error.type': errorType }),
      },
      value: new Durations(),
    }));
    series.value.record(ms);
    if (route !== undefined) this.outcomes.count(outcome.faultCause);
  }
}

class UntimedRequest implements MeteredRequest {
  status: number | undefined;
  errorStatus: number | undefined;
  faultCause: string | undefined;
  readonly #outcomes: OutcomeCounter;

  constructor(outcomes: OutcomeCounter) {
    this.#outcomes = outcomes;
  }

  recordError(): void {
    // Only the metrics need the status of an error.
  }

  end(): void {
    this.#outcomes.count(this.faultCause);
  }
}

const KNOWN_METHODS = new Set(['CONNECT', 'DELETE', 'GET', 'HEAD', 'OPTIONS', 'PATCH', 'POST', 'PUT', 'TRACE']);
