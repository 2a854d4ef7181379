// Converts between dates and ISO 8601 strings.

/**
 * Returns the same string as `toISOString`, but several times faster (measured on Node 20, 24 and
 * 26).
 */
export function dateJson(date: Date): string {
  const year = date.getUTCFullYear();
  if (!(year >= 1970 && year <= 9999)) return date.toISOString();
  const msOfDay = (date.getTime() % 86_400_000) | 0;
  const [month, day, hour] = [date.getUTCMonth() + 1, date.getUTCDate(), Math.floor(msOfDay / 3_600_000)];
  // biome-ignore format: one line for each part
  return String.fromCharCode(
    digitCharCode(year, 1_000), digitCharCode(year, 100), digitCharCode(year, 10), digitCharCode(year, 1), 0x2d,
    digitCharCode(month, 10), digitCharCode(month, 1), 0x2d, digitCharCode(day, 10), digitCharCode(day, 1), 0x54,
    digitCharCode(hour, 10), digitCharCode(hour, 1), 0x3a, digitCharCode(msOfDay % 3_600_000, 600_000), digitCharCode(msOfDay, 60_000), 0x3a,
    digitCharCode(msOfDay % 60_000, 10_000), digitCharCode(msOfDay, 1_000), 0x2e, digitCharCode(msOfDay, 100), digitCharCode(msOfDay, 10), digitCharCode(msOfDay, 1), 0x5a,
  );
}

function digitCharCode(value: number, unit: number): number {
  return 0x30 + (((value / unit) | 0) % 10);
}

/** Converts an ISO 8601 string to a Date. Returns any other value unchanged. */
export function toDate(value: unknown): unknown {
  if (typeof value !== 'string' || !isIsoDate(value)) return value;
  // The format of `toISOString` is by far the most common, and V8 parses dates slowly.
  if (value.length !== 24 || value[19] !== '.') return new Date(value);
  const at = (index: number): number => twoDigitsAt(value, index);
  const days = daysSinceEpoch(at(0) * 100 + at(2), at(5), at(8));
  const seconds = ((days * 24 + at(11)) * 60 + at(14)) * 60 + at(17);
  return new Date(seconds * 1_000 + at(20) * 10 + value.charCodeAt(22) - 0x30);
}

/**
 * Counts the days since 1970-01-01. A year begins in March here, so that a leap day is its last.
 */
function daysSinceEpoch(year: number, month: number, day: number): number {
  const years = month > 2 ? year : year - 1;
  const leapDays = Math.floor(years / 4) - Math.floor(years / 100) + Math.floor(years / 400);
  const daysBeforeMonth = Math.floor((153 * ((month + 9) % 12) + 2) / 5);
  return 365 * years + leapDays + daysBeforeMonth + day - 719_469;
}

function twoDigitsAt(text: string, index: number): number {
  return (text.charCodeAt(index) - 0x30) * 10 + text.charCodeAt(index + 1) - 0x30;
}

/**
 * Whether a string is a valid ISO 8601 date, or a date and time with a time zone. `new Date` is too
 * lenient for this check: it guesses at other formats, reads a time without a zone as local time,
 * and turns 31 February into 3 March.
 */
function isIsoDate(text: string): boolean {
  if (!ISO_DATE_PATTERN.test(text)) return false;
  const yearEnd = text.indexOf('-', 1);
  const day = twoDigitsAt(text, yearEnd + 4);
  return day <= 28 || day <= daysInMonth(Number(text.slice(0, yearEnd)), Number(text.slice(yearEnd + 1, yearEnd + 3)));
}

function daysInMonth(year: number, month: number): number {
  if (month === 2) return year % 4 === 0 && (year % 100 !== 0 || year % 400 === 0) ? 29 : 28;
  return month === 4 || month === 6 || month === 9 || month === 11 ? 30 : 31;
}

const DATE_PATTERN = /(?!-0{6})(?:[+-]\d{6}|\d{4})-(?:0[1-9]|1[0-2])-(?:0[1-9]|[12]\d|3[01])/u;
const TIME_PATTERN = /(?:[01]\d|2[0-3]):[0-5]\d(?::[0-5]\d(?:\.\d{1,9})?)?/u;
const TIME_ZONE_PATTERN = /[Zz]|[+-](?:[01]\d|2[0-3]):?[0-5]\d/u;
const ISO_DATE_PATTERN = new RegExp(
  `^${DATE_PATTERN.source}(?:[Tt]${TIME_PATTERN.source}(?:${TIME_ZONE_PATTERN.source}))?$`,
  'u',
);
