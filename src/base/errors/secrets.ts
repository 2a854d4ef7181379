// People give a key where its path is expected, most often in CI, whose logs many can read. No
// message may repeat such a value.

/**
 * Whether a text has PEM in it, or a private key in another usual form: base64 of PEM or of DER, or
 * a JSON Web Key.
 */
export function hasKeyText(text: string): boolean {
  if (PEM_OR_JWK.test(text)) return true;
  return base64Runs(text, 40).some((run) => {
    const decoded = Buffer.from(run, 'base64').toString('latin1');
    return PEM_OR_JWK.test(decoded) || DER_KEY.test(decoded);
  });
}

/** Whether a value that names no file may be a key or a token, and not a mistyped path. */
export function mayBeSecret(path: string): boolean {
  return hasKeyText(path) || BINARY.test(path) || (!hasFileExtension(path) && TOKEN.test(path));
}

/** Whether a text ends as `keys.txt` does. The last part of a token with dots is longer. */
export function hasFileExtension(path: string): boolean {
  return /\.[a-z]{2,4}$/u.test(path);
}

/**
 * Returns a message without the keys that are among the arguments of a command. A shell splits a
 * key without quotes into many arguments.
 */
export function withoutKeys(message: string, args: readonly string[]): string {
  const first = args.findIndex(hasKeyText);
  if (first === -1) return message;
  const lines = args.slice(first).flatMap((arg) => base64Runs(arg, 12));
  // The system may have joined the slashes of what it took for a path.
  const parts = [...lines, ...lines.flatMap((line) => line.split('/').filter(({ length }) => length >= 12))];
  return parts.reduce((text, part) => text.replaceAll(part, '…'), message);
}

function base64Runs(text: string, minLength: number): string[] {
  return text.split(/\\+[rn]|[^A-Za-z\d+/]/u).filter(({ length }) => length >= minLength);
}

const PEM_OR_JWK = /-----(?:BEGIN|END)|PRIVATE KEY-----|"kty"/u;
/** A sequence that begins with a version: PKCS#1, PKCS#8, SEC 1 and PKCS#12. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: DER is binary.
const DER_KEY = /^0(?:[^\x81\x82]|\x81.|\x82..)\x02\x01[\x00\x01\x03]/su;
const BINARY = /[\p{Cc}\ufffd]/u;
const TOKEN = /^sk-|[A-Za-z\d+]{24}|^[\w+/-]{20,}=+$|^[\w-]{32,}$/u;
