import type { RpcError } from '../base/errors/rpc-error.ts';

/** Marks the error of an attempt to connect whose machine has said that nothing listens there. */
export function asRefusedPort(error: RpcError): RpcError {
  REFUSED_PORTS.add(error);
  return error;
}

export function isRefusedPort(error: RpcError): boolean {
  return REFUSED_PORTS.has(error);
}

const REFUSED_PORTS = new WeakSet<RpcError>();
