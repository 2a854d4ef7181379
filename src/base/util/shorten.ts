// Truncates text for logs and traces. An error message often quotes a request, which can be
// megabytes long, and logs and traces must neither process nor retain that much text.

/**
 * Returns a copy of a string, with the middle removed if the string is long. For a stack trace,
 * this keeps the start of the message and the frames at the end.
 */
export function shorten(text: string): string {
  const shortText =
    text.length <= MAX_TEXT_LENGTH
      ? text
      : `${text.slice(0, KEPT_PER_END)}… (${text.length - 2 * KEPT_PER_END} more characters) …${text.slice(-KEPT_PER_END)}`;
  // Copy even a short string. In V8, it can be a slice of a longer string, and would then keep the
  // whole request in memory.
  return Buffer.from(shortText).toString();
}

/** Applies {@link shorten} to each string field of a log line. */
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

const MAX_TEXT_LENGTH = 4_096;
/** The number of characters that are kept at each end of a long string. */
const KEPT_PER_END = 2_000;
