import { type ByteReader, MalformedBytesError } from '../util/byte-reader.ts';

/**
 * Charges a stranger's text for what parsing it as a URL would take, since any schema may do that and cannot be stopped meanwhile. The time for an international
 * host name is quadratic in the length of its labels: 100 KB take seconds.
 *
 * @throws MalformedBytesError
 */
export function chargeForUrl(reader: ByteReader, text: string): void {
  const host = text.length > SHORT_TEXT ? HOST.exec(text)?.[1] : undefined;
  if (host === undefined) return;
  try {
    reader.take(0, host.length * CHARACTER_NS);
    if (INTERNATIONAL.test(host)) for (const { length } of host.split(/[.。]/u)) reader.take(0, length ** 2 * PAIR_NS);
  } catch {
    throw new MalformedBytesError(
      `its URLs would take too long to parse: one has a host name of ${host.length} characters; ${reader.advice}`,
    );
  }
}

/** URL Standard, section 4.4: tabs and line breaks are skipped anywhere, and only these schemes have host names that are converted. */
const SCHEMES = ['http:', 'https:', 'ws:', 'wss:', 'ftp:', 'file:'].map((scheme) => [...scheme].join('[\\t\\n\\r]*'));
const HOST = new RegExp(`^[\\s\\0- ]*(?:${SCHEMES.join('|')})[/\\\\\\t\\n\\r]*([^/\\\\?#]*)`, 'i');
const INTERNATIONAL = /[^\0-~]|%|-[\t\n\r]*-/;

const SHORT_TEXT = 64;
const CHARACTER_NS = 100;
/** Some characters become 18. */
const PAIR_NS = 12;
