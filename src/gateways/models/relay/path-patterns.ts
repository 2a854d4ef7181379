// The paths that a server exposes. `{name}` stands for one segment or a part of it, and `*` as the
// last segment for everything below. So do FastAPI's `{name:path}` and Go's `{name...}` in that
// place.
import { unescape as decodeEscapes } from 'node:querystring';

/** Whether a pattern has no `*` but as its last segment. */
export function isPathPattern(pattern: string): boolean {
  return /^\/[^\s?#]*$/u.test(pattern) && !pattern.replace(/\/\*$/u, '').includes('*');
}

/**
 * Returns what to write in place of a pattern that would not match the requests that it is meant
 * for.
 */
export function adviceFor(pattern: string): string | undefined {
  const fixed = pattern.replace(/\{[^/]*\}/gu, '_');
  if (/,(?:\/|$|default$)/u.test(fixed)) return 'give each path separately, without commas';
  if (/\/:\w|\/\[[^/]*\](?:\/|$)|[<>{}]/u.test(fixed))
    return 'write {name} for one segment, and a last * for everything below';
  if (/\\|\/\.\.?(?:\/|$)/u.test(fixed)) return 'write it without backslashes and without the segments . and ..';
  return undefined;
}

/**
 * Whether the path of a request fits a pattern. No path fits a variable part that a server could
 * resolve to another path.
 */
export function matchesPath(pattern: string, path: string): boolean {
  return (
    pattern === path ||
    matchesEncoded(encodeLetters(pattern.replace(/\/\{\w+(?::path|\.{3})\}$/u, '/*')), encodeLetters(path))
  );
}

/** Clients send letters outside ASCII with percent signs, in either case. */
function encodeLetters(path: string): string {
  return path.replace(/%[\da-fA-F]{2}|[^\p{ASCII}\p{Cs}]/gu, (text) =>
    text.startsWith('%') ? text.toUpperCase() : encodeURI(text),
  );
}

function matchesEncoded(pattern: string, path: string): boolean {
  if (pattern === path) return true;
  if (!pattern.endsWith('/*') && !pattern.includes('{')) return false;
  const wanted = pattern.split('/');
  const given = path.split('/');
  const isOpen = wanted.at(-1) === '*';
  if (isOpen ? given.length < wanted.length : given.length !== wanted.length) return false;
  return given.every((segment, index) => {
    if (isOpen && index >= wanted.length - 1) return segment === '' ? index === given.length - 1 : isPlain(segment);
    return segment === wanted[index] || (fits(wanted[index] as string, segment) && isPlain(segment));
  });
}

/** Only the texts before the first variable and after the last one count. */
function fits(pattern: string, segment: string): boolean {
  const [, before, after] = /^([^{]*)\{.*\}([^}]*)$/u.exec(pattern) ?? [];
  if (before === undefined || after === undefined) return false;
  return segment.length > before.length + after.length && segment.startsWith(before) && segment.endsWith(after);
}

/**
 * Servers and proxies before them decode a path once or more, take a backslash for a slash, or cut
 * a segment at a semicolon.
 */
function isPlain(segment: string): boolean {
  for (let text = segment, rounds = 0; rounds < MAX_DECODINGS; rounds++) {
    if (/[/\\\p{Cc}]|^\.\.?(?:$|[;#?])/u.test(text) || (rounds === 0 && text.includes('#'))) return false;
    const decoded = decodeEscapes(text);
    if (decoded === text) return true;
    text = decoded;
  }
  return false;
}

const MAX_DECODINGS = 4;
