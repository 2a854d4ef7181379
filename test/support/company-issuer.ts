// Certificates as a company's issuer makes them, with the mistakes that such an issuer can make.
import { createPrivateKey, KeyObject, webcrypto } from 'node:crypto';
import { loadX509Library } from '../../src/transports/certs/development-certificates.ts';

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
const PURPOSES = { serverAuth: '1.3.6.1.5.5.7.3.1', clientAuth: '1.3.6.1.5.5.7.3.2' };

/**
 * Returns `{ cert, key, ca }`, where `cert` includes the intermediate authorities. Without `by`,
 * the certificate is a root. `permits` is a name constraint, and `validMs` is counted from now.
 */
export async function issue(name, options = {}) {
  const { by, isAuthority = !by, host = 'localhost', nodeId, purposes, permits, validMs = 86_400_000 } = options;
  const x509 = await loadX509Library();
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ['sign', 'verify']);
  const names = [{ type: 'dns', value: host }, ...(nodeId ? [{ type: 'url', value: `rpcnet:node:${nodeId}` }] : [])];
  const certificate = await x509.X509CertificateGenerator.create({
    subject: `CN=${name}`,
    issuer: `CN=${by?.name ?? name}`,
    publicKey: keys.publicKey,
    signingKey: by?.privateKey ?? keys.privateKey,
    signingAlgorithm: ALGORITHM,
    notBefore: new Date(Date.now() - 600_000),
    notAfter: new Date(Date.now() + validMs),
    extensions: [
      new x509.BasicConstraintsExtension(isAuthority, undefined, true),
      ...(isAuthority ? [] : [new x509.SubjectAlternativeNameExtension(names)]),
      ...(purposes ? [new x509.ExtendedKeyUsageExtension(purposes.map((purpose) => PURPOSES[purpose]))] : []),
      ...(permits ? [new x509.Extension('2.5.29.30', true, nameConstraint(permits))] : []),
    ],
  });
  const own = `${certificate.toString('pem')}\n`;
  const identity = {
    cert: own + (by?.isRoot === false ? by.cert : ''),
    key: KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }),
    ca: by?.ca ?? own,
  };
  // These properties are not enumerable, so that the result can serve as the option `identity`.
  const hidden = { name: { value: name }, privateKey: { value: keys.privateKey }, isRoot: { value: !by } };
  return Object.defineProperties(identity, { ...hidden, own: { value: own } });
}

/** Returns a P-256 key without its optional public part, as Java's keytool writes it (RFC 5915). */
export function withoutPublicPart(key) {
  const secret = Buffer.from(createPrivateKey(key).export({ format: 'jwk' }).d, 'base64url');
  const head = Buffer.from('3041020100301306072a8648ce3d020106082a8648ce3d030107042730250201010420', 'hex');
  const lines = Buffer.concat([head, secret])
    .toString('base64')
    .match(/.{1,64}/g);
  const label = 'PRIVATE KEY';
  return [`-----BEGIN ${label}-----`, ...lines, `-----END ${label}-----`, ''].join('\n');
}

/** The DER encoding of `permittedSubtrees` with one DNS name (RFC 5280, 4.2.1.10). */
function nameConstraint(domain) {
  const wrap = (bytes, tag) => Buffer.concat([Buffer.of(tag, bytes.length), bytes]);
  return [0x82, 0x30, 0xa0, 0x30].reduce(wrap, Buffer.from(domain));
}
