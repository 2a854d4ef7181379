/** The mark with which every transport reports a closed port, as opposed to a silent machine. */
import type { RpcError } from './rpc-error.ts';

/** Marks the error of a connection attempt whose machine has replied that the port is closed. */
export function asRefusedPort(error: RpcError): RpcError {
  return Object.defineProperty(error, REFUSED_PORT, { value: true });
}

/** Whether a connection attempt has failed because the port is closed. */
export function isRefusedPort(error: RpcError): boolean {
  return REFUSED_PORT in error;
}

const REFUSED_PORT = Symbol('refusedPort');
