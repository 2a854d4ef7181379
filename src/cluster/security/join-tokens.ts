/**
 * Authentication by a shared secret, the join token. The token is never sent. Each side sends an
 * HMAC of the server's certificate fingerprint instead, so a server that receives such a proof
 * cannot reuse it at a server with another certificate.
 */

import { createHmac, timingSafeEqual } from 'node:crypto';
import type { Peer } from '../../base/interfaces/transport.ts';
import type { CallContext } from '../../rpc/calls/call-context.ts';
import { type Metadata, metadataText } from '../../rpc/wire/metadata.ts';

/** Verifies that callers have a join token. */
export class JoinTokens {
  readonly #tokens: readonly string[];
  readonly #fingerprintsSeenBy: (peer: Peer) => readonly string[];

  /**
   * `fingerprints` returns the fingerprints of the server certificates that a caller may have seen.
   */
  constructor(tokens: readonly string[], fingerprints: (peer: Peer) => readonly string[]) {
    this.#tokens = tokens;
    this.#fingerprintsSeenBy = fingerprints;
  }

  /**
   * Verifies the caller's proof of a join token, and returns this server's proof of the same token.
   * Returns undefined if the caller has proved no token.
   */
  respond({ peer, metadata }: CallContext): string | undefined {
    const proof = metadataText(metadata, JOIN_PROOF_KEY);
    if (proof === undefined || this.#tokens.length === 0) return undefined;
    const fingerprints = this.#fingerprintsSeenBy(peer);
    for (const token of this.#tokens) {
      const fingerprint = fingerprints.find((one) => isSameProof(proof, proofOf(token, 'caller', one)));
      if (fingerprint !== undefined) return proofOf(token, 'server', fingerprint);
    }
    return undefined;
  }
}

/**
 * Returns the metadata that proves the join token to the given server. Never send it over a
 * connection with another certificate.
 */
export function proofFor({ certificate }: Peer, token: string): Metadata {
  return certificate === undefined ? {} : { [JOIN_PROOF_KEY]: proofOf(token, 'caller', certificate.fingerprint256) };
}

/** Whether the server's response proves that it has the join token. */
export function isProofBy({ certificate }: Peer, token: string, response: string): boolean {
  return certificate !== undefined && isSameProof(response, proofOf(token, 'server', certificate.fingerprint256));
}

/** Metadata key of a caller's proof. */
export const JOIN_PROOF_KEY = 'rpcnet-join-proof';

/**
 * Computes a proof. The role is part of it, so that a server cannot simply echo the caller's proof.
 */
function proofOf(token: string, role: 'caller' | 'server', fingerprint: string): string {
  return createHmac('sha256', token).update(`rpcnet join ${role} ${fingerprint}`).digest('hex');
}

function isSameProof(given: string, expected: string): boolean {
  const [givenBytes, expectedBytes] = [Buffer.from(given), Buffer.from(expected)];
  return givenBytes.length === expectedBytes.length && timingSafeEqual(givenBytes, expectedBytes);
}
