import type { Clock } from '../../base/interfaces/environment.ts';
import type { Pem } from '../../base/interfaces/transport.ts';
import { parseCertificates } from '../../transports/certs/pem.ts';

/**
 * The certificate of a server, and for a minute those that it replaced: handshakes may have been
 * under way.
 */
export class ShownCertificates {
  readonly #clock: Pick<Clock, 'now'>;
  /** The newest first. */
  #shown: readonly Shown[];

  constructor(cert: Pem, clock: Pick<Clock, 'now'>) {
    this.#clock = clock;
    this.#shown = [{ cert, untilMs: Number.POSITIVE_INFINITY }];
  }

  get fingerprints(): readonly string[] {
    return this.#recent().map((shown) => {
      shown.fingerprint ??= parseCertificates(shown.cert, 'cert')[0].fingerprint256;
      return shown.fingerprint;
    });
  }

  replace(cert: Pem): void {
    const endMs = this.#clock.now() + OVERLAP_MS;
    const former = this.#recent().map((shown) => ({ ...shown, untilMs: Math.min(shown.untilMs, endMs) }));
    this.#shown = [{ cert, untilMs: Number.POSITIVE_INFINITY }, ...former];
  }

  #recent(): readonly Shown[] {
    return this.#shown.filter(({ untilMs }) => untilMs > this.#clock.now());
  }
}

interface Shown {
  readonly cert: Pem;
  readonly untilMs: number;
  fingerprint?: string;
}

const OVERLAP_MS = 60_000;
