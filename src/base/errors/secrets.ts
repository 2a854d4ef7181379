// Keeps secrets out of error messages. Users sometimes pass a private key or token where a file
// path is expected, most often in CI, whose logs many people can read. An error message must not
// repeat such a value.

/**
 * Whether a string contains PEM data, or a private key in another common form: base64-encoded PEM
 * or DER, or a JSON Web Key.
 */
export function hasKeyText(text: string): boolean {
  if (PEM_OR_JWK.test(text)) return true;
  return base64Runs(text, 40).some((run) => {
    const decodedText = Buffer.from(run, 'base64').toString('latin1');
    return PEM_OR_JWK.test(decodedText) || DER_KEY_PATTERN.test(decodedText);
  });
}

/**
 * Whether a supposed path that matches no file looks like a key or a token, rather than a mistyped
 * path.
 */
export function mayBeSecret(path: string): boolean {
  return (
    hasKeyText(path) || BINARY_TEXT_PATTERN.test(path) || (!hasFileExtension(path) && SECRET_TOKEN_PATTERN.test(path))
  );
}

/**
 * Whether a string ends in a file extension of two to four letters, as `keys.txt` does. A token
 * that contains dots does not match, because its last part is longer.
 */
export function hasFileExtension(path: string): boolean {
  return /\.[a-z]{2,4}$/u.test(path);
}

/**
 * Removes from a message any key material that was passed in the command-line arguments. A shell
 * splits an unquoted key into many arguments, so all arguments from the first key on are treated as
 * secret.
 */
export function withoutKeys(message: string, args: readonly string[]): string {
  const firstKeyIndex = args.findIndex(hasKeyText);
  if (firstKeyIndex === -1) return message;
  const keyLines = args.slice(firstKeyIndex).flatMap((arg) => base64Runs(arg, 12));
  // A key that was mistaken for a path may appear in the message with repeated slashes collapsed,
  // so also remove the pieces between its slashes.
  const keyFragments = [
    ...keyLines,
    ...keyLines.flatMap((line) => line.split('/').filter(({ length }) => length >= 12)),
  ];
  return keyFragments.reduce((text, part) => text.replaceAll(part, '…'), message);
}

function base64Runs(text: string, minLength: number): string[] {
  return text.split(/\\+[rn]|[^A-Za-z\d+/]/u).filter(({ length }) => length >= minLength);
}

const PEM_OR_JWK = /-----(?:BEGIN|END)|PRIVATE KEY-----|"kty"/u;
/**
 * Matches the start of a DER-encoded private key: an ASN.1 sequence whose first element is a
 * version number. This covers PKCS#1, PKCS#8, SEC 1 and PKCS#12.
 */
// biome-ignore lint/suspicious/noControlCharactersInRegex: DER is binary.
const DER_KEY_PATTERN = /^0(?:[^\x81\x82]|\x81.|\x82..)\x02\x01[\x00\x01\x03]/su;
const BINARY_TEXT_PATTERN = /[\p{Cc}\ufffd]/u;
const SECRET_TOKEN_PATTERN = /^sk-|[A-Za-z\d+]{24}|^[\w+/-]{20,}=+$|^[\w-]{32,}$/u;
