import type { X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import { RpcError } from '../base/errors/rpc-error.ts';
import type { ClientAuth, ListenerIdentity, Pem } from '../base/interfaces/transport.ts';
import type { ClusterOptions } from '../cluster/settings/options.ts';
import { missingName, VIOLATED_CONSTRAINT, wrongPurpose } from '../transports/certificate-advice.ts';
import { findChainEnd } from '../transports/certs/chain-end.ts';
import { certificatesIn } from '../transports/certs/pem.ts';
import { isSelfSigned } from '../transports/certs/self-signed.ts';
import { tryHandshake } from '../transports/tls/trial-handshake.ts';

/** What a certificate is used for: by a pool only as a client, or by a node with these options. */
export type CertificateUse = 'pool' | (NonNullable<ClusterOptions['tls']> & { readonly clientAuth?: ClientAuth });

/**
 * Checks that a renewed certificate has no problem that the former one does not have. A problem
 * that both have evidently does no harm in this cluster.
 * @throws RpcError `FAILED_PRECONDITION` that names the new problems
 */
export async function expectNoNewProblem(
  former: Partial<ListenerIdentity>,
  renewed: Partial<ListenerIdentity>,
  use: CertificateUse,
): Promise<void> {
  let problems = await findProblems(renewed, use);
  // Expiry hides the other problems of a chain from OpenSSL, so a harmless problem would look new,
  // and the process would keep a certificate that no peer accepts.
  if ((findChainEnd(former)?.expiresMs ?? Number.POSITIVE_INFINITY) < Date.now())
    problems = problems.filter((problem) => problem === UNKNOWN_AUTHORITY);
  if (problems.length === 0) return;
  const formerProblems = await findProblems(former, use);
  const newProblems = problems.filter((problem) => !formerProblems.includes(problem));
  if (newProblems.length > 0) throw new RpcError('FAILED_PRECONDITION', newProblems.join('. Also: '));
}

/**
 * Lists the reasons why peers with the same settings would refuse a certificate. A certificate that
 * cannot be parsed has none, because the transport reports that.
 */
export async function findProblems(
  { cert, key, ca }: Partial<ListenerIdentity>,
  use: CertificateUse,
): Promise<readonly string[]> {
  if (cert === undefined || key === undefined) return [];
  const problems: string[] = [];
  if (use !== 'pool')
    problems.push(...(await problemsInRole('server', { cert, key, ca: use.ca ?? ca }, use.serverName)));
  // With `tls.cert`, a node presents another certificate as a client.
  const isClient = use === 'pool' || (use.cert === undefined && use.clientAuth !== 'none');
  if (isClient && ca !== undefined) problems.push(...(await problemsInRole('client', { cert, key, ca })));
  return [...new Set(problems)];
}

/** `ca` is what the peers trust when they meet the certificate in this role. */
async function problemsInRole(
  role: 'client' | 'server',
  { cert, key, ca }: { readonly cert: Pem; readonly key: Pem; readonly ca: Pem | undefined },
  serverName?: string,
): Promise<readonly string[]> {
  const [chain, authorities] = [certificatesIn(cert), certificatesIn(ca)];
  const [leaf] = chain;
  if (leaf === undefined) return [];
  const isPinned = authorities.some(({ raw }) => raw.equals(leaf.raw));
  // A trusted self-signed certificate is accepted whatever names and purposes it has.
  if (isSelfSigned(leaf) && (ca === undefined || isPinned)) return [];
  const isIssuerUnknown = ca !== undefined && !isPinned && !leadsTo(authorities, chain);
  // An unknown issuer would hide the other problems, so the trial then trusts the end of the chain.
  const refusal = (await tryHandshake({ cert, key, ca: isIssuerUnknown ? String(chain.at(-1)) : ca }))?.[role];
  return [
    ...(isIssuerUnknown ? [UNKNOWN_AUTHORITY] : []),
    ...(role === 'server' ? nameProblems(leaf, serverName) : []),
    ...(refusal === undefined ? [] : [explain(refusal, role)]),
  ];
}

function nameProblems(leaf: X509Certificate, serverName = 'localhost'): string[] {
  const hasName = isIP(serverName) ? leaf.checkIP(serverName) : leaf.checkHost(serverName, { subject: 'never' });
  return hasName ? [] : [missingName(serverName)];
}

function leadsTo(authorities: readonly X509Certificate[], chain: readonly X509Certificate[]): boolean {
  const trusted = new Set(authorities);
  // Iterating over a set also visits the certificates that are added meanwhile.
  for (const { publicKey } of trusted)
    for (const certificate of chain) if (certificate.verify(publicKey)) trusted.add(certificate);
  return trusted.has(chain[0] as X509Certificate);
}

/** Describes one of OpenSSL's reasons to refuse a certificate. */
function explain(code: string, role: 'client' | 'server'): string {
  if (code === 'INVALID_PURPOSE') return wrongPurpose(role);
  if (code === 'CERT_HAS_EXPIRED' || code === 'CERT_NOT_YET_VALID')
    return 'The certificate or an authority in its chain has expired or is not valid yet: renew that one';
  return `Peers would refuse the certificate's chain (${code === 'UNSPECIFIED' ? VIOLATED_CONSTRAINT : code}): check it with openssl verify`;
}

const UNKNOWN_AUTHORITY =
  'No authority in ca has issued the certificate: append its intermediate authorities to it, or add its issuer to the ca of all nodes first';
