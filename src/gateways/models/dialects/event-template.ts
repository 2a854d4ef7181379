/**
 * An event with a gap in place of its text. Most events of a completion differ only in that text,
 * and comparing the rest costs a fraction of parsing it.
 */
export class EventTemplate {
  readonly #before: string;
  readonly #after: string;

  private constructor(before: string, after: string) {
    this.#before = before;
    this.#after = after;
  }

  /**
   * Returns undefined if the place of `content` in the event is not certain. `parse` returns the
   * content of an event.
   */
  static from(event: string, content: string, parse: (event: string) => string): EventTemplate | undefined {
    const quoted = JSON.stringify(content);
    const at = event.lastIndexOf(quoted);
    if (at < 0) return undefined;
    const before = event.slice(0, at + 1);
    const after = event.slice(at + quoted.length - 1);
    // Another field may have the same value.
    const probe = content === 'a' ? 'b' : 'a';
    return parse(before + probe + after) === probe ? new EventTemplate(before, after) : undefined;
  }

  /** Returns the text in the gap, or undefined if the event must be parsed. */
  match(event: string): string | undefined {
    const start = this.#before.length;
    const end = event.length - this.#after.length;
    if (end <= start || event.slice(0, start) !== this.#before || event.slice(end) !== this.#after) return undefined;
    const content = event.slice(start, end);
    return UNESCAPED.test(content) ? content : undefined;
  }
}

/** The characters that stand for themselves in a JSON string (RFC 8259, 7). */
const UNESCAPED = /^[ !#-[\]-\u{10ffff}]+$/u;
