import { RpcError } from '../base/errors/rpc-error.ts';
import type { ScheduledTask } from '../base/interfaces/environment.ts';
import type { ListenerIdentity } from '../base/interfaces/transport.ts';
import type { Identity } from '../transports/certs/load-identity.ts';
import { parseCertificates } from '../transports/certs/pem.ts';
import type { Server } from './server.ts';

/**
 * Keeps a server's certificate up to date. Calls `load` once a minute, and installs the result if
 * it has changed. If a renewed certificate cannot be used, a warning is logged and the server keeps
 * its current one. Returns a function that stops the checks.
 */
export function watchCertificateRenewals(
  server: Pick<Server, 'runtime' | 'settings' | 'cluster' | 'updateCertificate'>,
  load: () => Promise<Identity>,
): () => void {
  const { clock, logger } = server.runtime;
  const scheduleCheck = (): ScheduledTask =>
    clock.schedule(CHECK_EVERY_MS, () => void checkForRenewal(), { unref: true });
  // New files are compared with the files that were last loaded, and not with the server's current
  // identity. The application may have replaced that identity itself, and unchanged files must not
  // undo that.
  let loadedIdentity: Partial<ListenerIdentity> = server.settings;
  let isStopped = false;
  let loggedProblem = '';
  const checkForRenewal = async (): Promise<void> => {
    try {
      const renewedIdentity = await load();
      if (!isStopped && !isSameIdentity(loadedIdentity, renewedIdentity)) {
        server.cluster?.expectOwnCertificate(renewedIdentity.cert);
        expectSameTrust(loadedIdentity, renewedIdentity);
        await server.updateCertificate(renewedIdentity);
        loadedIdentity = renewedIdentity;
        logger.info('uses the renewed certificate');
      }
      loggedProblem = '';
    } catch (thrown) {
      const { message } = RpcError.from(thrown);
      if (!isStopped && message !== loggedProblem) logger.warn(RENEWAL_FAILED_MESSAGE, { reason: message });
      loggedProblem = message;
    }
    if (!isStopped) checkTimer = scheduleCheck();
  };
  let checkTimer = scheduleCheck();
  return () => {
    isStopped = true;
    checkTimer.cancel();
  };
}

export function isSameIdentity(a: Partial<ListenerIdentity>, b: Partial<ListenerIdentity>): boolean {
  return a.cert === b.cert && a.key === b.key && a.ca === b.ca;
}

/**
 * Checks that other nodes will still trust a renewed certificate. If the former certificate was
 * issued by an authority in `former.ca`, the renewed one must be issued by an authority in
 * `renewed.ca`.
 * @throws RpcError `FAILED_PRECONDITION` if it is not.
 */
export function expectSameTrust(former: Partial<ListenerIdentity>, renewed: Partial<ListenerIdentity>): void {
  if (!isIssuedByCa(former) || isIssuedByCa(renewed)) return;
  throw new RpcError(
    'FAILED_PRECONDITION',
    'No authority in ca has issued the new certificate: add its issuer to the ca of all nodes first',
  );
}

export const RENEWAL_FAILED_MESSAGE = 'cannot use the certificate files, so the former ones stay';

/**
 * Returns whether the certificate chain leads to an authority in `ca`. If it does not, other nodes
 * that have the same `ca` refuse the certificate.
 */
function isIssuedByCa({ cert = '', ca = '' }: Partial<ListenerIdentity>): boolean {
  try {
    const chain = parseCertificates(cert, 'cert');
    const trustedCertificates = [...parseCertificates(ca, 'ca')];
    for (const chainCertificate of chain.toReversed())
      if (trustedCertificates.some(({ publicKey }) => chainCertificate.verify(publicKey)))
        trustedCertificates.push(chainCertificate);
    return trustedCertificates.includes(chain[0]);
  } catch {
    // `cert` or `ca` is missing, or is not a valid certificate.
    return false;
  }
}

/** Checking once a minute is enough, because certificates are renewed days before they expire. */
const CHECK_EVERY_MS = 60_000;
