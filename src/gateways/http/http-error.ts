import type { ErrorCode } from '../../base/errors/codes.ts';
import { isFromNoHandler, isUnreadable, RpcError } from '../../base/errors/rpc-error.ts';

/** A request that is refused with a status of its own. */
export class HttpError extends RpcError {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;

  constructor(
    status: number,
    code: ErrorCode,
    { message, headers = {} }: { readonly message: string; readonly headers?: Record<string, string> },
  ) {
    super(code, message, { retryable: false });
    this.status = status;
    this.headers = headers;
  }
}

/** An error as clients over HTTP see it. */
export interface PublicError {
  readonly status: number;
  /** Whether a browser should try again. */
  readonly mayPass: boolean;
  readonly body: {
    readonly code: ErrorCode;
    readonly message: string;
    readonly details?: unknown;
    readonly retryAfterMs?: number;
  };
}

/**
 * What a client may know of an error. What a handler meant for its caller is passed on. All else
 * could name workers and their addresses, so it gets a text that says nothing: `isHidden`.
 */
export function toPublicError(error: RpcError, details?: unknown): PublicError & { readonly isHidden: boolean } {
  const { retryAfterMs } = error;
  // The call reached no handler: unless its request was refused, the client has not caused that.
  const code =
    isFromNoHandler(error) && error.code !== 'DEADLINE_EXCEEDED' && !isUnreadable(error) ? 'UNAVAILABLE' : error.code;
  // Such as a message above `maxMessageBytes`. Clients repeat a request after 429, and this one can
  // never succeed.
  const isBeyondLimit = code === 'RESOURCE_EXHAUSTED' && !error.retryable && retryAfterMs === undefined;
  const status = error instanceof HttpError ? error.status : isBeyondLimit ? 413 : HTTP_STATUS[code];
  const hidden = HIDDEN_TEXTS[status];
  return {
    status,
    mayPass: status === 503 || (status === 429 && error.retryable),
    isHidden: hidden !== undefined,
    body: {
      code,
      message: hidden ?? error.message,
      ...(details === undefined ? {} : { details }),
      ...(retryAfterMs === undefined ? {} : { retryAfterMs }),
    },
  };
}

/** The status for each code. */
export const HTTP_STATUS: Readonly<Record<ErrorCode, number>> = {
  // Of a client that has left, nobody sees the answer: here this process has ended the call.
  CANCELLED: 503,
  UNKNOWN: 500,
  INVALID_ARGUMENT: 400,
  DEADLINE_EXCEEDED: 504,
  NOT_FOUND: 404,
  ALREADY_EXISTS: 409,
  PERMISSION_DENIED: 403,
  RESOURCE_EXHAUSTED: 429,
  FAILED_PRECONDITION: 400,
  ABORTED: 409,
  OUT_OF_RANGE: 400,
  UNIMPLEMENTED: 501,
  INTERNAL: 500,
  UNAVAILABLE: 503,
  DATA_LOSS: 500,
  UNAUTHENTICATED: 401,
};

const HIDDEN_TEXTS: Readonly<Record<number, string>> = {
  500: "The call failed; the gateway's log says why",
  501: 'The method is not available',
  503: 'The service is not available at the moment',
  504: 'The service did not answer in time',
};
