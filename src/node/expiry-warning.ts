import type { ScheduledTask } from '../base/interfaces/environment.ts';
import type { Runtime } from '../rpc/runtime/runtime.ts';
import { LogThrottle } from '../rpc/runtime/throttled-log.ts';
import { type ChainEnd, expiryNoticeMs } from '../transports/certs/chain-end.ts';

/**
 * Logs a warning once a day if the process's own certificate, or an authority in its chain, expires
 * soon or has expired.
 */
export class ExpiryWarning {
  readonly #runtime: Pick<Runtime, 'clock' | 'logger'>;
  readonly #throttle: LogThrottle;

  constructor(runtime: Pick<Runtime, 'clock' | 'logger'>) {
    this.#runtime = runtime;
    this.#throttle = new LogThrottle(runtime.clock, DAY_MS);
  }

  check(end: ChainEnd | undefined): void {
    if (end === undefined) return;
    const remainingMs = end.expiresMs - this.#runtime.clock.wallNow();
    if (remainingMs > expiryNoticeMs(end.lifeMs)) return;
    const certificateText = end.isAuthority ? 'the authority of this certificate' : 'this certificate';
    const expiryText =
      remainingMs < 0 ? 'has expired, so new connections fail' : 'expires soon, and new connections will then fail';
    const message = `${certificateText} ${expiryText}: ${end.isAuthority ? 'renew or replace the authority' : 'renew it'}`;
    if (!this.#throttle.allows(`${end.expiresMs} ${message}`)) return;
    this.#runtime.logger.warn(message, { subject: end.subject, expires: new Date(end.expiresMs).toISOString() });
  }

  /** Checks immediately, and then once a minute. Returns a function that stops the checks. */
  watch(read: () => ChainEnd | undefined): () => void {
    let timer: ScheduledTask | undefined;
    const checkExpiry = (): void => {
      const chainEnd = read();
      this.check(chainEnd);
      // The checks stop if there is no expiry date, as on an in-memory network, which has no real
      // certificates.
      if (chainEnd !== undefined) timer = this.#runtime.clock.schedule(CHECK_EVERY_MS, checkExpiry, { unref: true });
    };
    checkExpiry();
    return () => timer?.cancel();
  }
}

const DAY_MS = 86_400_000;
const CHECK_EVERY_MS = 60_000;
