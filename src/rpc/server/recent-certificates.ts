import type { Clock } from '../../base/interfaces/environment.ts';
import type { Pem } from '../../base/interfaces/transport.ts';
import { parseCertificates } from '../../transports/certs/pem.ts';

/**
 * The certificates that a newly connected client may have seen: the server's current certificate,
 * and those that were replaced within the last minute. A handshake that began before a replacement
 * still uses the old certificate.
 */
export class RecentCertificates {
  readonly #clock: Pick<Clock, 'now'>;
  /** The current and recently replaced certificates, newest first. */
  #certificates: readonly RecentCertificate[];

  constructor(cert: Pem, clock: Pick<Clock, 'now'>) {
    this.#clock = clock;
    this.#certificates = [{ cert, untilMs: Number.POSITIVE_INFINITY }];
  }

  get fingerprints(): readonly string[] {
    return this.#recentCertificates().map((certificate) => {
      certificate.fingerprint ??= parseCertificates(certificate.cert, 'cert')[0].fingerprint256;
      return certificate.fingerprint;
    });
  }

  replace(cert: Pem): void {
    const overlapEndMs = this.#clock.now() + CERTIFICATE_OVERLAP_MS;
    const formerCertificates = this.#recentCertificates().map((certificate) => ({
      ...certificate,
      untilMs: Math.min(certificate.untilMs, overlapEndMs),
    }));
    this.#certificates = [{ cert, untilMs: Number.POSITIVE_INFINITY }, ...formerCertificates];
  }

  #recentCertificates(): readonly RecentCertificate[] {
    return this.#certificates.filter(({ untilMs }) => untilMs > this.#clock.now());
  }
}

interface RecentCertificate {
  readonly cert: Pem;
  readonly untilMs: number;
  fingerprint?: string;
}

const CERTIFICATE_OVERLAP_MS = 60_000;
