import { RpcError } from '../../base/errors/rpc-error.ts';
import type { CloseInfo } from '../../base/interfaces/transport.ts';

/** Why RpcNet closed a connection. The peer gets the code and a reason as text. */
export const CloseCode = {
  /** No error. */
  NORMAL: 0x4e_00,
  /** The peer broke the protocol. */
  PROTOCOL_ERROR: 0x4e_01,
  /** The two sides have no protocol version in common. */
  INCOMPATIBLE: 0x4e_02,
  /** The peer was silent for too long. */
  SILENT: 0x4e_03,
  /** HELLO did not arrive in time. */
  NO_HELLO: 0x4e_04,
  /** The server's limit of connections is reached. */
  TOO_MANY: 0x4e_05,
  /** The peer reads too slowly, so too much output has piled up for it. */
  NOT_READING: 0x4e_06,
  /** A bug in this library. */
  INTERNAL: 0x4e_07,
} as const;

/** The error for the calls of a connection that has ended. */
export function closeError(
  info: CloseInfo,
  connection: { readonly isOpen: boolean; readonly address: string },
): RpcError {
  const { address, isOpen } = connection;
  const reason = info.reason === '' ? 'no reason given' : info.reason;
  if (info.by === 'local' && info.code === CloseCode.NORMAL)
    return new RpcError('CANCELLED', `This side closed the connection to ${address}: ${reason}`);
  switch (info.code) {
    case CloseCode.INCOMPATIBLE:
      return new RpcError('FAILED_PRECONDITION', `${address} speaks another protocol version: ${reason}`);
    case CloseCode.INTERNAL:
    case CloseCode.PROTOCOL_ERROR:
      return new RpcError('INTERNAL', `The connection to ${address} was closed after a ${reason}`);
    case CloseCode.SILENT:
      return info.by === 'remote'
        ? new RpcError(
            'UNAVAILABLE',
            `${address} closed the connection, because this process did not answer: ${reason}`,
          )
        : new RpcError('UNAVAILABLE', `${address} stopped answering: ${reason}`);
    case CloseCode.NO_HELLO:
      return new RpcError('UNAVAILABLE', `${address} did not complete the handshake: ${reason}`);
    case CloseCode.TOO_MANY:
      return new RpcError(
        'RESOURCE_EXHAUSTED',
        `${address} accepts no more connections: ${reason}. Share one client among callers, or raise the limit there`,
      );
    default: {
      const code = info.isTlsRefusal ? 'UNAUTHENTICATED' : 'UNAVAILABLE';
      return new RpcError(code, `The connection to ${address} ended${isOpen ? '' : ' before it was open'}: ${reason}`);
    }
  }
}
