/**
 * The text of a server-sent event with a gap where the generated content goes. Most events of a
 * completion differ only in that content, and comparing the text around the gap is much cheaper
 * than parsing the JSON.
 */
export class EventTemplate {
  readonly #before: string;
  readonly #after: string;

  private constructor(before: string, after: string) {
    this.#before = before;
    this.#after = after;
  }

  /**
   * Builds a template from an event. Returns undefined if the position of `content` in the event is
   * uncertain. `parse` must return the content of an event.
   */
  static from(event: string, content: string, parse: (event: string) => string): EventTemplate | undefined {
    const quoted = JSON.stringify(content);
    const at = event.lastIndexOf(quoted);
    if (at < 0) return undefined;
    const before = event.slice(0, at + 1);
    const after = event.slice(at + quoted.length - 1);
    // Another field may have the same value as the content. To check that the gap is in the right
    // field, insert a different text and parse the result.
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

/** Matches text whose characters need no escaping in a JSON string (RFC 8259, section 7). */
const UNESCAPED = /^[ !#-[\]-\u{10ffff}]+$/u;
