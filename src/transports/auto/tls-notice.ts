import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Logger } from '../../base/interfaces/environment.ts';
import { isQuicUnavailable } from '../quic/quic-error.ts';

/**
 * Logs why `auto` goes on without QUIC. What holds for the whole machine is said once a process,
 * however many servers and clients it has.
 */
export function logTlsOnly(logger: Logger | undefined, error: RpcError, address: string): void {
  if (logger === undefined) return;
  if (!isQuicUnavailable(error)) return logger.warn('this server uses TLS only', { address, reason: error.message });
  if (hasToldOfMachine) return;
  hasToldOfMachine = true;
  const [reason] = (error.cause === undefined ? error : RpcError.from(error.cause)).message.split('\n');
  logger.warn('calls use TLS here, because QUIC is not available', { reason });
}

let hasToldOfMachine = false;
