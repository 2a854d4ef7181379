/**
 * The error codes, with gRPC's names and numbers. Programs branch on the code; the message is for
 * people.
 *
 * | code | when RpcNet raises it |
 * |---|---|
 * | `CANCELLED` | the caller aborted, left a stream, or lost its connection |
 * | `UNKNOWN` | a page repeated a request whose outcome is unknown; a peer sent an unknown code |
 * | `INVALID_ARGUMENT` | a value does not match its type, an option is invalid, a request is malformed |
 * | `DEADLINE_EXCEEDED` | a call, connecting or joining took too long |
 * | `NOT_FOUND` | a file, node or tag does not exist |
 * | `ALREADY_EXISTS` | already joined, node name or port in use, a file would be overwritten |
 * | `PERMISSION_DENIED` | the peer may not do this, for example call internal methods without a verified certificate |
 * | `RESOURCE_EXHAUSTED` | a limit was reached: message size, calls in flight, connections |
 * | `FAILED_PRECONDITION` | the state does not allow it: not joined, closed, definitions or protocol versions differ |
 * | `ABORTED` | a handler ended the call with a typed error of its own: see `details` |
 * | `OUT_OF_RANGE` | left to applications |
 * | `UNIMPLEMENTED` | the server has no such method, or one of another kind |
 * | `INTERNAL` | a handler threw another error (see the server's log), or a response is malformed |
 * | `UNAVAILABLE` | no connection, a lost connection, a server that is shutting down, no matching worker |
 * | `DATA_LOSS` | left to applications |
 * | `UNAUTHENTICATED` | TLS rejected a certificate: unknown CA, expired, wrong server name |
 */
export const ERROR_CODES = {
  CANCELLED: 1,
  UNKNOWN: 2,
  INVALID_ARGUMENT: 3,
  DEADLINE_EXCEEDED: 4,
  NOT_FOUND: 5,
  ALREADY_EXISTS: 6,
  PERMISSION_DENIED: 7,
  RESOURCE_EXHAUSTED: 8,
  FAILED_PRECONDITION: 9,
  ABORTED: 10,
  OUT_OF_RANGE: 11,
  UNIMPLEMENTED: 12,
  INTERNAL: 13,
  UNAVAILABLE: 14,
  DATA_LOSS: 15,
  UNAUTHENTICATED: 16,
} as const;

/** The name of an error code. */
export type ErrorCode = keyof typeof ERROR_CODES;

/** Returns the code for a number from the wire, `UNKNOWN` for an unknown one. */
export function codeFromNumber(value: number): ErrorCode {
  return (Object.keys(ERROR_CODES) as ErrorCode[]).find((code) => ERROR_CODES[code] === value) ?? 'UNKNOWN';
}
