// Matches request paths against the path patterns that a server exposes. In a pattern, `{name}`
// matches one segment or a part of one, and `*` as the last segment matches everything below it.
// FastAPI's `{name:path}` and Go's `{name...}` are accepted in place of that `*`.
import { unescape as decodeEscapes } from 'node:querystring';

/**
 * Whether the text is a valid pattern: a path without a query, in which `*` occurs only as the last
 * segment.
 */
export function isPathPattern(pattern: string): boolean {
  return /^\/[^\s?#]*$/u.test(pattern) && !pattern.replace(/\/\*$/u, '').includes('*');
}

/**
 * Detects common mistakes that would keep a pattern from matching the intended requests, and
 * returns advice on how to fix the pattern. Returns undefined if there is no such mistake.
 */
export function adviceFor(pattern: string): string | undefined {
  const withoutVariables = pattern.replace(/\{[^/]*\}/gu, '_');
  if (/,(?:\/|$|default$)/u.test(withoutVariables)) return 'give each path separately, without commas';
  if (/\/:\w|\/\[[^/]*\](?:\/|$)|[<>{}]/u.test(withoutVariables))
    return 'write {name} for one segment, and a last * for everything below';
  if (/\\|\/\.\.?(?:\/|$)/u.test(withoutVariables))
    return 'write it without backslashes and without the segments . and ..';
  return undefined;
}

/**
 * Whether a request's path matches a pattern. To prevent path traversal, a variable never matches a
 * segment that a server could resolve to a different path, such as `..`.
 */
export function matchesPath(pattern: string, path: string): boolean {
  return (
    pattern === path ||
    matchesEncoded(normalizeEncoding(pattern.replace(/\/\{\w+(?::path|\.{3})\}$/u, '/*')), normalizeEncoding(path))
  );
}

/**
 * Normalizes a path for comparison. Clients percent-encode non-ASCII characters, and may write the
 * hex digits in upper or lower case.
 */
function normalizeEncoding(path: string): string {
  return path.replace(/%[\da-fA-F]{2}|[^\p{ASCII}\p{Cs}]/gu, (text) =>
    text.startsWith('%') ? text.toUpperCase() : encodeURI(text),
  );
}

function matchesEncoded(pattern: string, path: string): boolean {
  if (pattern === path) return true;
  if (!pattern.endsWith('/*') && !pattern.includes('{')) return false;
  const patternSegments = pattern.split('/');
  const pathSegments = path.split('/');
  const endsWithWildcard = patternSegments.at(-1) === '*';
  if (endsWithWildcard ? pathSegments.length < patternSegments.length : pathSegments.length !== patternSegments.length)
    return false;
  return pathSegments.every((segment, index) => {
    if (endsWithWildcard && index >= patternSegments.length - 1)
      return segment === '' ? index === pathSegments.length - 1 : isSafeSegment(segment);
    return (
      segment === patternSegments[index] ||
      (matchesSegment(patternSegments[index] as string, segment) && isSafeSegment(segment))
    );
  });
}

/**
 * Whether one segment of a path matches one segment of a pattern that has variables. Only the text
 * before the first variable and after the last variable is compared.
 */
function matchesSegment(pattern: string, segment: string): boolean {
  const [, literalPrefix, literalSuffix] = /^([^{]*)\{.*\}([^}]*)$/u.exec(pattern) ?? [];
  if (literalPrefix === undefined || literalSuffix === undefined) return false;
  return (
    segment.length > literalPrefix.length + literalSuffix.length &&
    segment.startsWith(literalPrefix) &&
    segment.endsWith(literalSuffix)
  );
}

/**
 * Whether a segment is safe from path traversal. The check is repeated after each round of
 * percent-decoding, because servers and the proxies in front of them may decode a path several
 * times. Some also treat a backslash as a slash, or cut a segment at a semicolon.
 */
function isSafeSegment(segment: string): boolean {
  for (let segmentText = segment, decodingCount = 0; decodingCount < MAX_DECODINGS; decodingCount++) {
    if (/[/\\\p{Cc}]|^\.\.?(?:$|[;#?])/u.test(segmentText) || (decodingCount === 0 && segmentText.includes('#')))
      return false;
    const decodedText = decodeEscapes(segmentText);
    if (decodedText === segmentText) return true;
    segmentText = decodedText;
  }
  return false;
}

const MAX_DECODINGS = 4;
