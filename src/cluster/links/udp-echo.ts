// The datagrams by which two nodes test their UDP path. They are sealed like gossip, and never
// reach the membership engine.

/**
 * A request is answered at the gossip address on record for its sender, so a reply proves both
 * advertised addresses.
 */
export interface Echo {
  readonly isReply: boolean;
  /** The sender. */
  readonly nodeId: string;
}

export function encodeEcho({ isReply, nodeId }: Echo): Uint8Array {
  return Buffer.concat([Buffer.of(ECHO, Number(isReply)), Buffer.from(nodeId)]);
}

/** Returns undefined for any other datagram. */
export function parseEcho(plaintext: Buffer): Echo | undefined {
  if (plaintext[0] !== ECHO || plaintext.length <= 2) return undefined;
  return { isReply: plaintext[1] !== 0, nodeId: plaintext.toString('utf8', 2) };
}

/** In place of the gossip version, which begins at 1. */
const ECHO = 0;
