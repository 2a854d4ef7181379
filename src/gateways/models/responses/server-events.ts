import { StringDecoder } from 'node:string_decoder';

/** Cuts the bytes of a response into server-sent events, or into lines. */
export class EventSplitter {
  readonly #decoder = new StringDecoder();
  /** The beginning of an event. */
  unfinished = '';
  readonly #unit: 'events' | 'lines';

  constructor(unit: 'events' | 'lines' = 'events') {
    this.#unit = unit;
  }

  /** Returns the events that these bytes complete, each with the empty line that ends it. */
  split(bytes: Uint8Array): string[] {
    const added = this.#decoder.write(bytes as Buffer);
    // A long event must not be searched again with each of its parts.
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

/** The data of an event; undefined if it has none. */
export function dataOf(event: string): string | undefined {
  if (event.startsWith('data: ') && event.indexOf('\n') === event.length - 2) return event.slice('data: '.length, -2);
  const lines = event.split(/\r?\n/u).filter((line) => line.startsWith('data:'));
  return lines.length === 0 ? undefined : lines.map((line) => line.replace(/^data: ?/u, '')).join('\n');
}

/** Whether an event is named as one that only keeps the connection open. */
export function isPing(event: string): boolean {
  return !event.startsWith('data: {') && /^event: ?(?:ping|keep-?alive|heartbeat)\r?$/mu.test(event);
}

/** Whether an event is named as an error, whatever its data. */
export function isErrorEvent(event: string): boolean {
  return /^event: ?error\r?$/mu.test(event);
}

/** Keeps a connection open, and is ignored by clients. */
export const COMMENT = ': waiting\n\n';
