import { KeyObject, webcrypto } from 'node:crypto';
import {
  authorityOf,
  createDevelopmentAuthority,
  type DevelopmentAuthority,
  loadX509Library,
  type MadeCertificate,
} from '../../src/transports/certs/development-certificates.ts';

/** Everything that tests of TLS need: two authorities that know nothing of each other, and good and bad certificates. */
export interface TestCertificates {
  readonly authority: DevelopmentAuthority;
  /** Of any node. */
  readonly node: MadeCertificate;
  readonly expired: MadeCertificate;
  readonly otherAuthority: DevelopmentAuthority;
  /** Signed by the other authority. */
  readonly stranger: MadeCertificate;
  /** Signed by nobody but itself, for `localhost`. */
  readonly selfSigned: MadeCertificate;
  /** The same, but with `localhost` only as common name. */
  readonly nameless: MadeCertificate;
}

export async function createTestCertificates(): Promise<TestCertificates> {
  const authority = await createDevelopmentAuthority({ days: 730 });
  const otherAuthority = await createDevelopmentAuthority();
  return {
    authority,
    node: await authority.issue({ commonName: 'test node', nodeId: '*' }),
    expired: await authority.issue({ nowMs: Date.now() - 3 * YEAR_MS }),
    otherAuthority,
    stranger: await otherAuthority.issue({ commonName: 'stranger' }),
    selfSigned: await createSelfSigned(['localhost']),
    nameless: await createSelfSigned([]),
  };
}

/** An authority that was signed by a root of its own. `usage` limits it to one extended key usage. */
export async function createIntermediateAuthority(
  usage?: string,
): Promise<DevelopmentAuthority & { readonly rootCert: string }> {
  const x509 = await loadX509Library();
  const root = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
  const certificate = await x509.X509CertificateGenerator.create({
    subject: 'CN=intermediate',
    issuer: 'CN=root',
    publicKey: keys.publicKey,
    signingKey: root.privateKey,
    signingAlgorithm: ALGORITHM,
    notBefore: new Date(Date.now() - 60_000),
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      ...(usage === undefined ? [] : [new x509.ExtendedKeyUsageExtension([usage])]),
    ],
  });
  const rootCertificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: 'CN=root',
    keys: root,
    signingAlgorithm: ALGORITHM,
    extensions: [new x509.BasicConstraintsExtension(true)],
  });
  const authority = await authorityOf({
    cert: certificate.toString('pem'),
    key: KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }).toString(),
  });
  return { ...authority, rootCert: rootCertificate.toString('pem') };
}

export async function createSelfSigned(
  names: readonly string[],
  subject = 'CN=localhost',
  usage?: string,
): Promise<MadeCertificate> {
  const x509 = await loadX509Library();
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: subject,
    keys,
    signingAlgorithm: ALGORITHM,
    notBefore: new Date(Date.now() - 60_000),
    notAfter: new Date(Date.now() + YEAR_MS),
    extensions: [
      ...names.map((value) => new x509.SubjectAlternativeNameExtension([{ type: 'dns', value }])),
      ...(usage === undefined ? [] : [new x509.ExtendedKeyUsageExtension([usage])]),
    ],
  });
  return {
    cert: certificate.toString('pem'),
    key: KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }).toString(),
  };
}

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
const YEAR_MS = 365 * 86_400_000;
