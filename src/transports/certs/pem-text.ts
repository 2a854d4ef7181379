import type { Pem } from '../../base/interfaces/transport.ts';

/**
 * Returns the PEM blocks of a text in their standard form (RFC 7468), without any surrounding text.
 * This repairs the damage that editors, YAML files and environment variables cause: a byte order
 * mark, UTF-16, indentation, and line breaks that became spaces or a literal `\n`.
 */
export function pemText(pem: Pem): string {
  const normalizedPem = rawText(pem)
    .replaceAll('\0', '')
    .replace(/\\+[rn]/g, '\n');
  return Array.from(normalizedPem.matchAll(PEM_BLOCK_PATTERN), ([block, label = '', body = '']) =>
    // Leave a block with header lines unchanged. Encrypted keys in the traditional format have
    // them.
    body.includes(':') ? `${block}\n` : pemBlock(label, body.replace(/[^\w+/=]|_/g, '')),
  ).join('');
}

/** Wraps base64 text in a PEM block with the given label. */
export function pemBlock(label: string, base64: string): string {
  return `-----BEGIN ${label}-----\n${base64.replace(/.{1,64}/g, '$&\n')}-----END ${label}-----\n`;
}

/**
 * Explains, for an error message, what a text contains instead of the wanted PEM block, and how to
 * convert it. Returns undefined if the format is not recognized. `name` is the option or path that
 * the text came from.
 */
export function describeOtherFormat(pem: Pem, wanted: 'certificate' | 'private key', name: string): string | undefined {
  const fileContents = rawText(pem);
  const file = fileOf(name);
  const isKey = wanted === 'private key';
  if (fileContents.startsWith('0') && fileContents.slice(0, 9).includes(PKCS12_VERSION)) {
    const opensslOptions = isKey ? '-nocerts -nodes -out key.pem' : '-nokeys -out cert.pem';
    return `it is a PKCS#12 file (.p12, .pfx); convert it with: openssl pkcs12 -in ${file} ${opensslOptions}`;
  }
  if (fileContents.startsWith('0') && !/^[ -~\s]*$/.test(fileContents)) {
    const opensslCommand = isKey
      ? `pkey -inform der -in ${file} -out key.pem`
      : `x509 -inform der -in ${file} -out cert.pem`;
    return `it is binary DER; convert it with: openssl ${opensslCommand}`;
  }
  if (fileContents.trimStart().startsWith(BEGIN_IN_BASE64))
    return `it is PEM that was encoded in base64 again; decode it with: base64 -d ${file}`;
  const blockLabel = /-----BEGIN ([^-]+)-----/.exec(pemText(pem))?.[1];
  if (blockLabel === 'PKCS7')
    return `it is a PKCS#7 bundle; convert it with: openssl pkcs7 -print_certs -in ${file} -out cert.pem`;
  if (blockLabel !== undefined)
    return `it has a block "${blockLabel}"; check that it is the right file, and that cert and key are not swapped`;
  if (fileContents.includes('-----BEGIN '))
    return 'its block has no matching END line; copy all of it, and put it in quotes in a .env file';
  return /^.{1,255}\.(?:pem|crt|cer|key)$/i.test(fileContents)
    ? 'it is a path; pass the content of the file, or use loadIdentity'
    : undefined;
}

/**
 * Returns the file name to use in a command that an error message suggests: `name` if it is a path,
 * or a placeholder if it is the name of an option.
 */
export function fileOf(name: string): string {
  return /[./\\]/.test(name) ? name : 'FILE';
}

/**
 * Returns a PEM value as a string, without repairing it. Like `node:tls`, this also accepts a list.
 */
export function rawText(pem: Pem | readonly Pem[]): string {
  if (typeof pem === 'string') return pem;
  if (Array.isArray(pem)) return pem.map(rawText).join('\n');
  return ArrayBuffer.isView(pem) ? Buffer.from(pem.buffer, pem.byteOffset, pem.byteLength).toString('latin1') : '';
}

const PEM_BLOCK_PATTERN = /-----BEGIN ([A-Z\d ]+)-----((?:(?!-----).)*)-----END \1-----/gs;
/** The DER bytes near the start of a PKCS#12 file: version 3, then a SEQUENCE (RFC 7292, 4). */
const PKCS12_VERSION = '\x02\x01\x030';
const BEGIN_IN_BASE64 = 'LS0tLS1CRUdJTi';
