/**
 * A join token is never sent. Each side sends a proof of it that is bound to the certificate of the
 * server, so a server that gets a proof cannot use it at a server with another certificate.
 */

import { createHmac, timingSafeEqual } from 'node:crypto';
import type { Peer } from '../../base/interfaces/transport.ts';
import type { CallContext } from '../../rpc/service.ts';
import { type Metadata, metadataText } from '../../rpc/wire/metadata.ts';

/** Checks the proofs of callers. */
export class JoinTokens {
  readonly #tokens: readonly string[];
  readonly #fingerprints: (peer: Peer) => readonly string[];

  /** `fingerprints` returns those of the certificates that a caller may have seen. */
  constructor(tokens: readonly string[], fingerprints: (peer: Peer) => readonly string[]) {
    this.#tokens = tokens;
    this.#fingerprints = fingerprints;
  }

  /**
   * Returns this server's proof of the token that the caller has proved; undefined if it has proved
   * none.
   */
  answer({ peer, metadata }: CallContext): string | undefined {
    const proof = metadataText(metadata, JOIN_PROOF_KEY);
    if (proof === undefined || this.#tokens.length === 0) return undefined;
    const fingerprints = this.#fingerprints(peer);
    for (const token of this.#tokens) {
      const fingerprint = fingerprints.find((one) => isSame(proof, proofOf(token, 'caller', one)));
      if (fingerprint !== undefined) return proofOf(token, 'server', fingerprint);
    }
    return undefined;
  }
}

/**
 * The metadata that proves the token to this server. Never send it over a connection with another
 * certificate.
 */
export function proofFor({ certificate }: Peer, token: string): Metadata {
  return certificate === undefined ? {} : { [JOIN_PROOF_KEY]: proofOf(token, 'caller', certificate.fingerprint256) };
}

/** Whether the answer of this server proves that it has the token. */
export function isProofBy({ certificate }: Peer, token: string, answer: string): boolean {
  return certificate !== undefined && isSame(answer, proofOf(token, 'server', certificate.fingerprint256));
}

/** Metadata key of a caller's proof. */
export const JOIN_PROOF_KEY = 'rpcnet-join-proof';

/** The role keeps a server from answering with the proof that it got. */
function proofOf(token: string, role: 'caller' | 'server', fingerprint: string): string {
  return createHmac('sha256', token).update(`rpcnet join ${role} ${fingerprint}`).digest('hex');
}

function isSame(given: string, expected: string): boolean {
  const [a, b] = [Buffer.from(given), Buffer.from(expected)];
  return a.length === b.length && timingSafeEqual(a, b);
}
