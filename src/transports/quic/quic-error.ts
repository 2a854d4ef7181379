import { isError, RpcError } from '../../base/errors/rpc-error.ts';
import type { CloseInfo } from '../../base/interfaces/transport.ts';
import { missingName, wrongPurpose } from '../certificate-advice.ts';
import { bindError } from '../checked-options.ts';
import { CERTIFICATE_REFUSED } from '../tls/tls-close-record.ts';
import type { EngineEnd } from './quic-engine.ts';

/** The only place where codes and messages of the QUIC engine become ours. */

/** How an open connection ended. */
export function toCloseInfo({ by, code, reason }: EngineEnd): CloseInfo {
  if (by === 0 && code === CERTIFICATE_REFUSED) return { code: 0, reason, by: 'remote', isTlsRefusal: true };
  if (by === 0) return { code, reason, by: 'remote' };
  if (by === 3) return { code: 0, reason, by: 'network' };
  if (by === 1 && isTlsCode(code)) {
    const alert = ALERTS.get(code - TLS_CODES);
    const advice =
      'check that your certificate has not expired, is signed by an authority that the peer trusts, and is not itself marked as one (CA:TRUE)';
    const text = alert?.ofClient ?? `${alert?.name ?? `alert ${code - TLS_CODES}`}; ${advice}`;
    return { code: 0, reason: `the peer rejected the TLS handshake: ${text}`, by: 'remote', isTlsRefusal: true };
  }
  return { code: 0, reason: describe({ by, code, reason }), by: by === 1 ? 'remote' : 'network' };
}

/** What a failed attempt to connect is told about. */
export interface DialTarget {
  /** As the user wrote it, with the IP address in use where that differs. */
  readonly address: string;
  readonly serverName: string;
  readonly alpn: string;
  /** Who has to sign the server's certificate. */
  readonly trust: string;
}

/** The error for a connection that ended before its handshake was complete. */
export function handshakeError(end: EngineEnd, target: DialTarget): RpcError {
  const { code } = end;
  const { address, alpn } = target;
  if (code === TLS_CODES + NO_APPLICATION_PROTOCOL)
    return new RpcError(
      'FAILED_PRECONDITION',
      `${address} does not speak ${alpn} (no common ALPN protocol); check the port and the version there`,
    );
  // An observer of the first packet can forge an alert of the server. Its verdict on our
  // certificate comes after the handshake.
  if (end.by === 2 && isTlsCode(code))
    return new RpcError('UNAUTHENTICATED', `TLS with ${address} failed: ${explainAlert(code, target)}`);
  return new RpcError('UNAVAILABLE', `Cannot connect to ${address} with QUIC: ${describe(end)}`, { notTaken: true });
}

/**
 * The engine takes fewer kinds of certificates than Node.js, which has checked the certificate and
 * its key before.
 */
export function identityError(
  cause: unknown,
  code: 'INVALID_ARGUMENT' | 'FAILED_PRECONDITION' = 'INVALID_ARGUMENT',
): RpcError {
  const message = `QUIC cannot use the certificate: ${RpcError.from(cause).message}. It must have extensions (version 3). Use a P-256, P-384, Ed25519 or RSA key, or set transport: 'tls'`;
  return new RpcError(code, message, { cause, notTaken: true, details: { reason: CERTIFICATE_UNUSABLE } });
}

/**
 * The error for a server that could not start. The engine begins its message with the number of the
 * system's error.
 */
export function listenError(cause: unknown, address: string): RpcError {
  if (cause instanceof RpcError) return cause;
  const { message } = cause as Error;
  const code = SYSTEM_ERRORS.get(Number.parseInt(message, 10));
  return bindError(Object.assign(new Error(message, { cause }), { code }), { address, protocol: 'UDP' });
}

/** The error at the limit of lanes. */
export function tooManyLanes(): RpcError {
  return new RpcError('RESOURCE_EXHAUSTED', 'The peer allows no more lanes on this connection');
}

/** The error for a machine on which the engine cannot run. */
export function missingBinary(cause: unknown): RpcError {
  const reason = isError(cause) ? cause.message.split('\n')[0] : String(cause);
  return new RpcError(
    'FAILED_PRECONDITION',
    `There is no QUIC engine for ${process.platform}-${process.arch} (${reason}). Use the transport tls, or auto, which falls back to it`,
    { cause, details: { reason: QUIC_UNAVAILABLE } },
  );
}

/** The error for a system that gives all clients of a shared port to the same process. */
export function cannotSharePort(address: string): RpcError {
  return new RpcError(
    'FAILED_PRECONDITION',
    `Processes can share the UDP port of ${address} only on Linux, and this is ${process.platform}. Use the transport tls, or one process`,
    { details: { reason: QUIC_UNAVAILABLE } },
  );
}

/** Whether an error says that this machine cannot use QUIC, whatever is tried. */
export function isQuicUnavailable(error: RpcError): boolean {
  return reasonOf(error) === QUIC_UNAVAILABLE;
}

/** Whether an error says that QUIC cannot use this side's certificate, although TLS can. */
export function isCertificateUnusable(error: RpcError): boolean {
  return reasonOf(error) === CERTIFICATE_UNUSABLE;
}

function reasonOf({ details }: RpcError): unknown {
  return typeof details === 'object' && details !== null && 'reason' in details ? details.reason : undefined;
}

const QUIC_UNAVAILABLE = 'quicUnavailable';
const CERTIFICATE_UNUSABLE = 'certificateUnusable';

function describe({ by, code, reason }: EngineEnd): string {
  if (by === 3) return reason;
  if (by === 1 && code === CONNECTION_REFUSED)
    return 'the server is full; try again later, or raise its maxConnections';
  if (code === HIDDEN_APPLICATION_ERROR) return 'the peer closed the connection during the handshake';
  return `QUIC error ${code}${reason === '' ? '' : `: ${reason}`}`;
}

function isTlsCode(code: number): boolean {
  return code >= TLS_CODES && code < TLS_CODES + 0x100;
}

function explainAlert(code: number, target: DialTarget): string {
  const alert = ALERTS.get(code - TLS_CODES);
  return alert?.explain(target) ?? `alert ${code - TLS_CODES}; check ca, serverName and the dates of the certificate`;
}

interface Alert {
  readonly name: string;
  /** What it means when this side, checking the server's certificate, raised it. */
  explain(target: DialTarget): string;
  /** What it means when the server raised it, if that is certain. */
  readonly ofClient?: string;
}

/** TLS alerts as QUIC codes (RFC 9001, 4.8). */
const TLS_CODES = 0x100;
const NO_APPLICATION_PROTOCOL = 120;
const MISSING_CERTIFICATE = 'a client certificate is required, but none was sent; set cert and key';

/** RFC 9000, 20.1. The engine of a server sends it only when that is full. */
const CONNECTION_REFUSED = 2;

/**
 * APPLICATION_ERROR of RFC 9000, 10.2.3: stands in for a code and a reason of the application while
 * packets may still be read by others.
 */
const HIDDEN_APPLICATION_ERROR = 12;

/** Numbers of Linux, macOS and Windows that mean the same on all of them. */
const SYSTEM_ERRORS: ReadonlyMap<number, string> = new Map([
  [13, 'EACCES'],
  [10013, 'EACCES'],
  [98, 'EADDRINUSE'],
  [48, 'EADDRINUSE'],
  [10048, 'EADDRINUSE'],
  [99, 'EADDRNOTAVAIL'],
  [49, 'EADDRNOTAVAIL'],
  [10049, 'EADDRNOTAVAIL'],
  [97, 'EAFNOSUPPORT'],
  [47, 'EAFNOSUPPORT'],
  [10047, 'EAFNOSUPPORT'],
]);

/** Alerts of RFC 8446, 6.2 that certificates lead to. */
const ALERTS: ReadonlyMap<number, Alert> = new Map<number, Alert>([
  [40, { name: 'handshake failure', explain: () => 'no common TLS settings (handshake failure)' }],
  [
    42,
    {
      name: 'bad certificate',
      explain: ({ serverName }) => `${missingName(serverName)}; or it is malformed`,
    },
  ],
  [43, { name: 'unsupported certificate', explain: () => wrongPurpose('server'), ofClient: wrongPurpose('client') }],
  [44, { name: 'certificate revoked', explain: () => "the server's certificate was revoked" }],
  [
    45,
    {
      name: 'certificate expired',
      explain: () => "the server's certificate has expired or is not valid yet; renew it, and check both clocks",
    },
  ],
  [46, { name: 'certificate unknown', explain: () => "the server's certificate was not accepted" }],
  [
    48,
    {
      name: 'unknown certificate authority',
      explain: ({ trust }) => `the server's certificate is not signed by ${trust} (unknown authority)`,
    },
  ],
  [
    51,
    {
      name: 'bad signature',
      explain: () =>
        "the server's certificate or handshake has a bad signature, or is signed with a P-521, Ed448 or RSA-PSS key, which needs transport: 'tls'",
    },
  ],
  [70, { name: 'protocol version', explain: () => 'the server does not support TLS 1.3' }],
  [116, { name: 'certificate required', explain: () => MISSING_CERTIFICATE, ofClient: MISSING_CERTIFICATE }],
]);
