import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Connection } from '../../base/interfaces/transport.ts';
import { isWildcard } from '../../base/util/address.ts';
import { NODE_SERVER_NAME } from '../../base/util/node-names.ts';
import { CloseCode } from '../engine/close-code.ts';

/**
 * Returns the name that the certificate of a server at `host` must contain by default. That is the
 * host without an IPv6 zone, or `localhost` for an address that leads to this machine's loopback.
 */
export function defaultServerName(host: string): string {
  return isWildcard(host) || LOOPBACK_PATTERN.test(host) ? 'localhost' : host.replace(/%.*/, '');
}

/**
 * Connects to a server whose certificate was refused for its host, and keeps the connection only if
 * the server is a node of a cluster. A node's certificate has its id or role instead of its host.
 *
 * This takes a second handshake, because the QUIC engine checks one name in each. `dial` must send
 * no early data, because the server is not accepted until its handshake is complete.
 * @throws `refusal`, the error of the first handshake, unless the server is a node.
 */
export async function dialAsNode(dial: (name: string) => Promise<Connection>, refusal: unknown): Promise<Connection> {
  if (!isRefusal(refusal)) throw refusal;
  const connection = await dial(NODE_SERVER_NAME).catch((error) => Promise.reject(isRefusal(error) ? refusal : error));
  if (connection.peer.certificate?.subjectNames.some((name) => NODE_OR_ROLE_PATTERN.test(name))) return connection;
  connection.setHandler({ onLane: () => undefined, onClose: () => undefined });
  connection.close(CloseCode.NORMAL, 'another server was expected');
  throw refusal;
}

const isRefusal = (error: unknown): boolean => RpcError.from(error).code === 'UNAUTHENTICATED';
const NODE_OR_ROLE_PATTERN = /^URI:rpcnet:(?:node|role):/;
const LOOPBACK_PATTERN = /^(?:::1|(?:::ffff:)?127(?:\.\d+){3})$/;
