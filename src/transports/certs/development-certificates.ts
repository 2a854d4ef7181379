import { createPrivateKey, KeyObject, randomBytes, type webcrypto } from 'node:crypto';
import { isIP } from 'node:net';
import type { Extension, JsonGeneralName, X509Certificate } from '@peculiar/x509';
import { expectInteger, expectNames, expectText, invalidArgument } from '../../base/errors/expect.ts';
import { type AllowUndefined, withoutUndefined } from '../../base/util/allow-undefined.ts';
import { ANY_NODE, nodeName } from '../../base/util/node-names.ts';

/** The names and the lifetime of a development certificate. */
export interface DevelopmentCertificateOptions {
  /** DNS names and IP addresses, in addition to `localhost`, `127.0.0.1` and `::1`. */
  readonly hosts?: readonly string[];
  /** How many days the certificates are valid. Default 365, minimum 1. */
  readonly days?: number;
  /**
   * The common name, which handlers see as the peer's name. Default: the `nodeId` if there is one,
   * else `localhost`.
   */
  readonly commonName?: string;
  /**
   * The id of the node that may use the certificate; `*` allows any node. Default for
   * {@link createDevelopmentCertificates}: `*`. Default for `issue`: none, so the certificate
   * cannot be used to join a cluster.
   */
  readonly nodeId?: string;
  /**
   * Creates a certificate that only clients can use, without the default host names. Default false.
   */
  readonly isClient?: boolean;
  /** The current time in milliseconds since 1970. Default: the system clock. */
  readonly nowMs?: number;
}

/** A certificate and its private key, as PEM texts. */
export interface MadeCertificate {
  readonly cert: string;
  readonly key: string;
}

/**
 * A certificate authority, and a certificate that it has signed. Servers and clients can both use
 * that certificate.
 */
export interface DevelopmentCertificates {
  readonly ca: MadeCertificate;
  readonly node: MadeCertificate;
}

export interface DevelopmentAuthority extends MadeCertificate {
  /** Signs a new certificate with a new key. */
  issue(options?: AllowUndefined<DevelopmentCertificateOptions>): Promise<MadeCertificate>;
}

/**
 * Creates an authority and a node certificate (EC P-256) for development and tests. Not for
 * production: nothing protects the authority's key.
 *
 * @throws RpcError `INVALID_ARGUMENT` for an option that cannot be used.
 * @example
 * const { ca, node } = await createDevelopmentCertificates({ hosts: ['worker.local'] });
 * const server = new Server({ cert: node.cert, key: node.key });
 */
export async function createDevelopmentCertificates(
  options: AllowUndefined<DevelopmentCertificateOptions> = {},
): Promise<DevelopmentCertificates> {
  const authority = await createDevelopmentAuthority(options);
  return {
    ca: { cert: authority.cert, key: authority.key },
    node: await authority.issue({ nodeId: ANY_NODE, ...withoutUndefined(options) }),
  };
}

/**
 * Creates only a certificate authority, which can then sign several certificates. Only the options
 * `days` and `nowMs` have an effect.
 */
export async function createDevelopmentAuthority(
  options: AllowUndefined<DevelopmentCertificateOptions> = {},
): Promise<DevelopmentAuthority> {
  return authorityOf(await createAuthority(DEVELOPMENT_CA_NAME, options as DevelopmentCertificateOptions));
}

/** Restores an authority from a certificate and key that were created earlier. */
export function authorityOf(authority: MadeCertificate): DevelopmentAuthority {
  return {
    ...authority,
    issue: (options = {}) => issueCertificate(authority, options as DevelopmentCertificateOptions),
  };
}

/** How the common name of every development authority begins. @internal */
export const DEVELOPMENT_CA_NAME = 'RpcNet development CA';

/** Creates a self-signed authority whose common name begins with `namePrefix`. @internal */
export async function createAuthority(
  namePrefix: string,
  options: DevelopmentCertificateOptions,
): Promise<MadeCertificate> {
  checkOptions(options);
  const x509 = await loadX509Library();
  const keyPair = await generateKeys();
  // The name gets a random suffix. If two authorities had the same name, mixing them up would make
  // TLS report a bad signature instead of an unknown authority.
  const name = [{ CN: [`${namePrefix} ${randomBytes(4).toString('hex')}`] }];
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    ...validityPeriod(options),
    serialNumber: randomSerial(),
    name,
    keys: keyPair,
    signingAlgorithm: KEY_ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keyPair.publicKey),
    ],
  });
  return { cert: certificate.toString('pem').concat('\n'), key: keyPem(keyPair) };
}

/**
 * Signs a new certificate with a new key. The authority's key must be EC P-256. `role` becomes the
 * URI `rpcnet:role:NAME`. @internal
 */
export async function issueCertificate(
  { cert, key }: MadeCertificate,
  options: DevelopmentCertificateOptions,
  role?: string,
): Promise<MadeCertificate> {
  checkOptions(options);
  const x509 = await loadX509Library();
  const leafKey = await generateKeys();
  const issuer = new x509.X509Certificate(cert);
  const signingKey = createPrivateKey(key).export({ type: 'pkcs8', format: 'der' });
  const certificate = await x509.X509CertificateGenerator.create({
    ...validityPeriod(options),
    serialNumber: randomSerial(),
    // Pass the name as `utf8String`. In a plain string, the library would interpret quotes,
    // backslashes and a leading #.
    subject: new x509.Name([{ CN: [{ utf8String: commonNameOf(options) }] }]),
    // QUIC compares names byte by byte, so the name must keep the encoding that its tool chose.
    issuer: issuer.subjectName,
    publicKey: leafKey.publicKey,
    signingKey: await crypto.subtle.importKey('pkcs8', signingKey, KEY_ALGORITHM, false, ['sign']),
    signingAlgorithm: KEY_ALGORITHM,
    extensions: await leafExtensions(x509, { ...options, role, leafKey: leafKey.publicKey, issuer }),
  });
  return { cert: certificate.toString('pem').concat('\n'), key: keyPem(leafKey) };
}

function commonNameOf({ commonName, nodeId }: DevelopmentCertificateOptions): string {
  return commonName ?? (nodeId === undefined || nodeId === ANY_NODE ? DEFAULT_COMMON_NAME : nodeId);
}

function checkOptions(options: DevelopmentCertificateOptions): void {
  expectNames('', options, { hosts: true, days: true, commonName: true, nodeId: true, isClient: true, nowMs: true });
  if (options.days !== undefined) expectInteger('days', options.days, 1);
  if (options.commonName !== undefined) expectText('commonName', options.commonName);
  if (options.nodeId !== undefined) expectText('nodeId', options.nodeId);
  if (options.isClient && options.nodeId !== undefined)
    throw invalidArgument('nodeId', 'none, because a node is not only a client', options.nodeId);
  options.hosts?.forEach((host, index) => {
    if (isIP(host) === 0 && !DNS_NAME_PATTERN.test(host))
      throw invalidArgument(`hosts[${index}]`, 'a DNS name or an IP address', host);
  });
}

interface LeafOptions extends DevelopmentCertificateOptions {
  readonly role: string | undefined;
  readonly leafKey: webcrypto.CryptoKey;
  readonly issuer: X509Certificate;
}

async function leafExtensions(x509: X509Library, options: LeafOptions): Promise<Extension[]> {
  const { serverAuth, clientAuth } = x509.ExtendedKeyUsage;
  const names = subjectNames(options);
  // Tools derive this id from the key in different ways, and OpenSSL needs the issuer's own.
  const issuerKeyId = options.issuer.getExtension(x509.SubjectKeyIdentifierExtension)?.keyId;
  return [
    new x509.BasicConstraintsExtension(false, undefined, true),
    new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
    new x509.ExtendedKeyUsageExtension(options.isClient ? [clientAuth] : [serverAuth, clientAuth]),
    ...(names.length === 0 ? [] : [new x509.SubjectAlternativeNameExtension(names)]),
    await x509.SubjectKeyIdentifierExtension.create(options.leafKey),
    ...(issuerKeyId === undefined ? [] : [new x509.AuthorityKeyIdentifierExtension(issuerKeyId)]),
  ];
}

function subjectNames({ hosts = [], isClient = false, nodeId, role }: LeafOptions): JsonGeneralName[] {
  const names = [...new Set([...(isClient ? [] : DEFAULT_HOSTS), ...hosts])].map(toGeneralName);
  if (role !== undefined) names.push({ type: 'url', value: `rpcnet:role:${role}` });
  return nodeId === undefined ? names : [...names, { type: 'url', value: nodeName(nodeId) }];
}

function toGeneralName(host: string): JsonGeneralName {
  return { type: isIP(host) === 0 ? 'dns' : 'ip', value: host };
}

function validityPeriod(options: DevelopmentCertificateOptions): { notBefore: Date; notAfter: Date } {
  const nowMs = options.nowMs ?? Date.now();
  const validityDays = options.days ?? DEFAULT_VALIDITY_DAYS;
  return { notBefore: new Date(nowMs - CLOCK_TOLERANCE_MS), notAfter: new Date(nowMs + validityDays * DAY_MS) };
}

/**
 * Returns a serial number of 16 random bytes that is positive and has no leading zero byte (RFC
 * 5280, 4.1.2.2).
 */
function randomSerial(): string {
  const serial = randomBytes(16);
  serial[0] = ((serial[0] ?? 0) & 0x7f) | 0x40;
  return serial.toString('hex');
}

async function generateKeys(): Promise<webcrypto.CryptoKeyPair> {
  return crypto.subtle.generateKey(KEY_ALGORITHM, true, ['sign', 'verify']);
}

function keyPem(keys: webcrypto.CryptoKeyPair): string {
  return KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }).toString();
}

const KEY_ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' };
const DEFAULT_HOSTS: readonly string[] = ['localhost', '127.0.0.1', '::1'];
const DEFAULT_COMMON_NAME = 'localhost';
const DEFAULT_VALIDITY_DAYS = 365;
const DNS_NAME_PATTERN = /^(?:\*\.)?(?:[\w-]{1,63}\.)*[\w-]{1,63}$/;
const DAY_MS = 86_400_000;

/** A new certificate is backdated by this much, so that machines with a slow clock accept it. */
const CLOCK_TOLERANCE_MS = 5 * 60_000;

/** @internal */
export type X509Library = typeof import('@peculiar/x509');

/**
 * Loads the certificate library on first use, because running servers and clients do not need it.
 *
 * One of the library's dependencies (tsyringe) loads only if two functions of the old `Reflect`
 * metadata proposal exist. Stubs for them are defined during the import and then removed, so that
 * no other library sees them.
 * @internal
 */
export async function loadX509Library(): Promise<X509Library> {
  const reflect: Partial<MetadataReflect> & typeof Reflect = Reflect;
  if (reflect.getMetadata !== undefined) return importX509();
  reflect.getMetadata = noMetadata;
  reflect.getOwnMetadata = noMetadata;
  try {
    return await importX509();
  } finally {
    delete reflect.getMetadata;
    delete reflect.getOwnMetadata;
  }
}

/** The library is CommonJS, so a bundler that splits chunks may offer it only as `default`. */
async function importX509(): Promise<X509Library> {
  const library = await import('@peculiar/x509');
  return (library as { default?: X509Library }).default ?? library;
}

interface MetadataReflect {
  getMetadata: (key: unknown, target: unknown) => unknown;
  getOwnMetadata: (key: unknown, target: unknown) => unknown;
}

function noMetadata(): undefined {
  return undefined;
}
