import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Logger } from '../../base/interfaces/environment.ts';
import { isQuicUnavailable } from '../quic/quic-error.ts';

/**
 * Logs why the `auto` transport continues without QUIC. If QUIC is unavailable on the whole
 * machine, that is logged only once per process, however many servers and clients the process has.
 */
export function logTlsOnly(logger: Logger | undefined, error: RpcError, address: string): void {
  if (logger === undefined) return;
  if (!isQuicUnavailable(error)) return logger.warn('this server uses TLS only', { address, reason: error.message });
  if (hasLoggedQuicUnavailable) return;
  hasLoggedQuicUnavailable = true;
  const [reason] = (error.cause === undefined ? error : RpcError.from(error.cause)).message.split('\n');
  logger.warn('calls use TLS here, because QUIC is not available', { reason });
}

let hasLoggedQuicUnavailable = false;
