// The text of an error often quotes a request, which can have megabytes. Logs and traces must neither process nor keep all of that.

/** Leaves out the middle of a long text. Of a stack, the start of the message and the frames remain. */
export function shorten(text: string): string {
  if (text.length <= MAX_LENGTH) return text;
  const short = `${text.slice(0, KEPT)}… (${text.length - 2 * KEPT} more characters) …${text.slice(-KEPT)}`;
  // A copy, because a slice keeps the whole text in memory.
  return Buffer.from(short).toString();
}

/** Applies {@link shorten} to each text of a log line. */
export function shortenFields<T>(fields: Readonly<Record<string, T>> | undefined): Record<string, T | string> | undefined {
  return (
    fields && Object.fromEntries(Object.entries(fields).map(([key, value]) => [key, typeof value === 'string' ? shorten(value) : value]))
  );
}

const MAX_LENGTH = 4_096;
/** At each end. */
const KEPT = 2_000;
