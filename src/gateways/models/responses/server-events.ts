import { StringDecoder } from 'node:string_decoder';

/** Splits the bytes of a response into server-sent events, or into lines. */
export class EventSplitter {
  readonly #decoder = new StringDecoder();
  /** The received text of an event that is not complete yet. */
  unfinished = '';
  readonly #unit: 'events' | 'lines';

  constructor(unit: 'events' | 'lines' = 'events') {
    this.#unit = unit;
  }

  /** Returns the events that these bytes complete, each with the empty line that ends it. */
  split(bytes: Uint8Array): string[] {
    const added = this.#decoder.write(bytes as Buffer);
    // Text without a line break cannot complete an event. Returning early avoids scanning a long
    // event again for each of its chunks.
    if (!added.includes('\n')) {
      this.unfinished += added;
      return [];
    }
    const text = this.unfinished + added;
    const events: string[] = [];
    let start = 0;
    for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) {
      const last = this.#unit === 'lines' ? at : text[at + 1] === '\r' ? at + 2 : at + 1;
      if (text[last] !== '\n') continue;
      events.push(text.slice(start, last + 1));
      start = last + 1;
      at = last;
    }
    this.unfinished = text.slice(start);
    return events;
  }
}

/** Returns the value of an event's `data` field, or undefined if the event has none. */
export function dataOf(event: string): string | undefined {
  if (event.startsWith('data: ') && event.indexOf('\n') === event.length - 2) return event.slice('data: '.length, -2);
  const lines = event.split(/\r?\n/u).filter((line) => line.startsWith('data:'));
  return lines.length === 0 ? undefined : lines.map((line) => line.replace(/^data: ?/u, '')).join('\n');
}

/** Whether the event's name marks it as a keep-alive event. */
export function isPing(event: string): boolean {
  return !event.startsWith('data: {') && /^event: ?(?:ping|keep-?alive|heartbeat)\r?$/mu.test(event);
}

/** Whether the event's name is `error`, regardless of its data. */
export function isErrorEvent(event: string): boolean {
  return /^event: ?error\r?$/mu.test(event);
}

/** A comment in an event stream, which keeps the connection open and which clients ignore. */
export const COMMENT = ': waiting\n\n';
