import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type Identity, loadIdentity, RpcError } from 'rpcnet';

/** A text from the environment. An empty variable counts as not set. */
export function textSetting(name: string, fallback: string): string {
  return process.env[name] || fallback;
}

/** A whole number of at least 0 from the environment. */
export function numberSetting(name: string, fallback: number): number {
  const text = textSetting(name, String(fallback));
  if (/^\d{1,9}$/.test(text)) return Number(text);
  throw new RpcError('INVALID_ARGUMENT', `Expected ${name} to be a whole number of at least 0, got "${text}"`);
}

/** `true` or `false` from the environment; false when it is not set. */
export function flagSetting(name: string): boolean {
  const text = textSetting(name, 'false');
  if (text === 'true' || text === 'false') return text === 'true';
  throw new RpcError('INVALID_ARGUMENT', `Expected ${name} to be true or false, got "${text}"`);
}

export function directorAddress(): string {
  return textSetting('DIRECTOR_ADDR', '127.0.0.1:61000');
}

/** Where the certificates are: `test_cert.pem` and `test_key.pem`, and `ca_cert.pem` unless the certificate is self-signed. */
export function certificateFolder(): string {
  return textSetting('CERT_DIR', 'certs');
}

/** Reads this node's certificate and key, and whom it trusts. The programs of the tutorial share one certificate; in production, each node has its own. */
export function loadCertificates(): Promise<Identity> {
  const folder = certificateFolder();
  return loadIdentity({
    certPath: join(folder, 'test_cert.pem'),
    keyPath: join(folder, 'test_key.pem'),
    caPath: authorityPath(),
  });
}

/** Reads whom a client trusts. It needs no key. */
export async function loadAuthority(): Promise<string> {
  const path = authorityPath();
  if (existsSync(path)) return await readFile(path, 'latin1');
  throw new RpcError('NOT_FOUND', `File not found: ${path}; create certificates with: npx rpcnet certs --out certs`);
}

/** A self-signed certificate is its own authority. */
function authorityPath(): string {
  const path = join(certificateFolder(), 'ca_cert.pem');
  return existsSync(path) ? path : join(certificateFolder(), 'test_cert.pem');
}
