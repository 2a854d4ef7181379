// The datagrams with which two nodes test whether UDP works between them. They are encrypted like
// gossip, but never reach the SWIM state machine.

/**
 * An echo request or reply. The reply goes to the sender's advertised gossip address and not to the
 * datagram's source, so a reply proves that the advertised addresses of both nodes work.
 */
export interface Echo {
  readonly isReply: boolean;
  readonly nodeId: string;
}

export function encodeEcho({ isReply, nodeId }: Echo): Uint8Array {
  return Buffer.concat([Buffer.of(ECHO_PACKET_TYPE, Number(isReply)), Buffer.from(nodeId)]);
}

/** Parses a decrypted datagram. Returns undefined if it is not an echo. */
export function parseEcho(plaintext: Buffer): Echo | undefined {
  if (plaintext[0] !== ECHO_PACKET_TYPE || plaintext.length <= 2) return undefined;
  return { isReply: plaintext[1] !== 0, nodeId: plaintext.toString('utf8', 2) };
}

/** The first byte of an echo. A gossip datagram has its version there, which begins at 1. */
const ECHO_PACKET_TYPE = 0;
