// The folder in which `rpcnet certs` keeps a certificate authority (CA). Every certificate of a
// cluster depends on that CA, so nothing here replaces a file.
import { existsSync, statSync } from 'node:fs';
import { mkdir, writeFile } from 'node:fs/promises';
import { dirname, join, resolve, sep } from 'node:path';
import { invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { DEVELOPMENT_CA_NAME, type MadeCertificate } from '../../transports/certs/development-certificates.ts';
import { readPemFile } from '../../transports/certs/load-identity.ts';
import { checkKeyPair, parseCertificates, subjectOf } from '../../transports/certs/pem.ts';

/** Returns the paths of the CA's certificate and key in a folder. */
export function authorityPaths(folder: string): readonly [cert: string, key: string] {
  return [join(folder, 'ca_cert.pem'), join(folder, 'ca_key.pem')];
}

/**
 * Reads the CA in a folder. Returns undefined if the folder has neither of its files.
 * @throws RpcError `FAILED_PRECONDITION` if one file is missing, or if the CA cannot sign
 */
export async function readAuthority(folder: string): Promise<MadeCertificate | undefined> {
  const [certName, keyName] = authorityPaths(folder);
  if (!existsSync(certName) && !existsSync(keyName)) return undefined;
  if (!existsSync(keyName))
    throw refusal(`${keyName} is missing, so ${certName} cannot sign; name the folder that has the key with --ca`);
  if (!existsSync(certName)) throw refusal(`${certName} is missing, but ${keyName} exists; put the certificate back`);
  const [cert, key] = [await readPemFile(certName, '--ca'), await readPemFile(keyName, '--ca')];
  const certificate = checkKeyPair({ cert, key, certName, keyName });
  if (!certificate.ca) throw refusal(`${certName} (${subjectOf(certificate)}) is not a CA; choose another folder`);
  const { asymmetricKeyType, asymmetricKeyDetails } = certificate.publicKey;
  if (asymmetricKeyDetails?.namedCurve !== 'prime256v1')
    throw refusal(
      `${keyName} is a key of type ${asymmetricKeyDetails?.namedCurve ?? asymmetricKeyType?.toUpperCase()}, but this command signs only with EC P-256; issue the certificate with that CA's own tools, or choose an empty folder for a new CA`,
    );
  // The file may also contain the key, which must not be copied to the nodes.
  return { cert: certificate.toString(), key };
}

/** Writes a new CA. Of two commands that do so at the same time, one fails and writes nothing. */
export async function writeAuthority(folder: string, { cert, key }: MadeCertificate): Promise<void> {
  const [certPath, keyPath] = authorityPaths(folder);
  // Only the folder itself is private, because its parents may also contain the nodes' folders.
  await mkdir(dirname(resolve(folder)), { recursive: true });
  await mkdir(folder, { recursive: true, mode: 0o700 });
  await writeFile(keyPath, key, { mode: 0o600, flag: 'wx', flush: true });
  await writeFile(certPath, cert, { flag: 'wx', flush: true });
}

/**
 * Checks that `--ca` is a folder, and that copying `--out` to a node does not copy a CA's key.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function expectSeparateFolders(ca: string, out: string): void {
  if (ca === '' || (existsSync(ca) && !statSync(ca).isDirectory()))
    throw invalidArgument('--ca', 'the folder of ca_cert.pem and ca_key.pem, not a file', ca);
  if (join(resolve(ca), sep).startsWith(join(resolve(out), sep)) || existsSync(authorityPaths(out)[1]))
    throw invalidArgument('--out', "a folder without a CA's key, because nodes get a copy of it", out);
}

/**
 * Checks that a CA file, if it exists, trusts the CA in `folder`. Otherwise a renewal with a
 * mistyped `--ca` would replace a valid certificate with one that no peer accepts.
 * @throws RpcError `FAILED_PRECONDITION`
 */
export async function expectTrusted(path: string, folder: string, authority?: MadeCertificate): Promise<void> {
  if (!existsSync(path)) return;
  if (authority === undefined)
    throw refusal(`${folder} has no CA, but ${path} comes from one; correct --ca, or choose another --out`);
  if (!parseCertificates(await readPemFile(path, '--out'), path).some((each) => each.toString() === authority.cert))
    throw refusal(`${path} lacks the CA of ${folder}; correct --ca, or append ${authorityPaths(folder)[0]} to it`);
}

/**
 * Checks that the CA in a folder, if there is one, is for development and may thus be replaced.
 * @throws RpcError `FAILED_PRECONDITION`
 */
export async function expectDevelopmentAuthority(folder: string): Promise<void> {
  const [path] = authorityPaths(folder);
  const cert = existsSync(path) ? await readPemFile(path, '--out') : '';
  if (cert === '' || subjectOf(parseCertificates(cert, path)[0]).startsWith(`CN=${DEVELOPMENT_CA_NAME}`)) return;
  throw refusal(`${path} is not a development CA, so --force does not replace it; choose another --out`);
}

function refusal(message: string): RpcError {
  return new RpcError('FAILED_PRECONDITION', message);
}
