import { RpcError } from '../base/errors/rpc-error.ts';
import type { ScheduledTask } from '../base/interfaces/environment.ts';
import type { ListenerIdentity } from '../base/interfaces/transport.ts';
import type { Identity } from '../transports/certs/load-identity.ts';
import { parseCertificates } from '../transports/certs/pem.ts';
import type { Server } from './server.ts';

/**
 * Has a server use certificates that were renewed: looks once a minute whether `load` returns
 * others. Those that cannot be used are logged, and the server goes on with the ones it has.
 * Returns what ends this.
 */
export function followRenewals(
  server: Pick<Server, 'runtime' | 'settings' | 'cluster' | 'updateCertificate'>,
  load: () => Promise<Identity>,
): () => void {
  const { clock, logger } = server.runtime;
  const lookLater = (): ScheduledTask => clock.schedule(LOOK_EVERY_MS, () => void look(), { unref: true });
  // Not the server's present identity: the application may have replaced that, and old files must
  // not undo it.
  let loaded: Partial<ListenerIdentity> = server.settings;
  let isStopped = false;
  let problem = '';
  const look = async (): Promise<void> => {
    try {
      const renewed = await load();
      if (!isStopped && !isSameIdentity(loaded, renewed)) {
        server.cluster?.expectOwnCertificate(renewed.cert);
        expectSameTrust(loaded, renewed);
        await server.updateCertificate(renewed);
        loaded = renewed;
        logger.info('uses the renewed certificate');
      }
      problem = '';
    } catch (thrown) {
      const { message } = RpcError.from(thrown);
      if (!isStopped && message !== problem) logger.warn(RENEWAL_FAILED, { reason: message });
      problem = message;
    }
    if (!isStopped) timer = lookLater();
  };
  let timer = lookLater();
  return () => {
    isStopped = true;
    timer.cancel();
  };
}

export function isSameIdentity(a: Partial<ListenerIdentity>, b: Partial<ListenerIdentity>): boolean {
  return a.cert === b.cert && a.key === b.key && a.ca === b.ca;
}

/**
 * @throws RpcError `FAILED_PRECONDITION` if the former certificate was issued by its `ca`, and the
 * renewed one is not.
 */
export function expectSameTrust(former: Partial<ListenerIdentity>, renewed: Partial<ListenerIdentity>): void {
  if (!isIssuedByCa(former) || isIssuedByCa(renewed)) return;
  throw new RpcError(
    'FAILED_PRECONDITION',
    'No authority in ca has issued the new certificate: add its issuer to the ca of all nodes first',
  );
}

export const RENEWAL_FAILED = 'cannot use the certificate files, so the former ones stay';

/** If not, other nodes refuse the certificate, unless they have another `ca`. */
function isIssuedByCa({ cert = '', ca = '' }: Partial<ListenerIdentity>): boolean {
  try {
    const chain = parseCertificates(cert, 'cert');
    const trusted = [...parseCertificates(ca, 'ca')];
    for (const link of chain.toReversed())
      if (trusted.some(({ publicKey }) => link.verify(publicKey))) trusted.push(link);
    return trusted.includes(chain[0]);
  } catch {
    // One of them is missing or not a certificate.
    return false;
  }
}

/** Certificates are renewed days before they expire. */
const LOOK_EVERY_MS = 60_000;
