// The text of an error often quotes a request, which can have megabytes. Logs and traces must
// neither process nor keep all of that.

/**
 * Returns a copy of a text, without the middle if it is long. Of a stack, the start of the message
 * and the frames remain.
 */
export function shorten(text: string): string {
  const short =
    text.length <= MAX_LENGTH
      ? text
      : `${text.slice(0, KEPT)}… (${text.length - 2 * KEPT} more characters) …${text.slice(-KEPT)}`;
  // Even a short text can be a slice, which keeps the whole request in memory.
  return Buffer.from(short).toString();
}

/** Applies {@link shorten} to each text of a log line. */
export function shortenFields<T>(
  fields: Readonly<Record<string, T>> | undefined,
): Record<string, T | string> | undefined {
  return (
    fields &&
    Object.fromEntries(
      Object.entries(fields).map(([key, value]) => [key, typeof value === 'string' ? shorten(value) : value]),
    )
  );
}

const MAX_LENGTH = 4_096;
/** At each end. */
const KEPT = 2_000;
