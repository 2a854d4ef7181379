import type { Clock } from '../../base/interfaces/environment.ts';
import { type Linked, LinkedList } from '../../base/util/lists.ts';

/**
 * Cleans up after the streams whose call has ended, once their readers have run. Most
 * readers reach the end by then and cancel the cleanup, so all streams share one `afterInput`.
 */
export class EndedStreams {
  readonly #clock: Clock;
  #dueStreams: LinkedList<EndedStream> | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(stream: EndedStream): void {
    this.#dueStreams ??= this.#scheduleCleanup();
    this.#dueStreams.push(stream);
  }

  #scheduleCleanup(): LinkedList<EndedStream> {
    const streams = new LinkedList<EndedStream>();
    this.#clock.afterInput(() => {
      // A stream that ends during the loop waits for the next event-loop iteration.
      this.#dueStreams = undefined;
      this.#cleanUp(streams);
    });
    return streams;
  }

  /** An exception stays uncaught, but the remaining streams must still release their slots. */
  #cleanUp(streams: LinkedList<EndedStream>): void {
    try {
      for (let stream = streams.shift(); stream; stream = streams.shift()) stream.cleanUp();
    } finally {
      if (streams.first) this.#clock.afterInput(() => this.#cleanUp(streams));
    }
  }
}

/** An entry of {@link EndedStreams}. */
export class EndedStream implements Linked<EndedStream> {
  readonly cleanUp: () => void;
  list: LinkedList<EndedStream> | undefined = undefined;
  previous: EndedStream | undefined = undefined;
  next: EndedStream | undefined = undefined;

  constructor(cleanUp: () => void) {
    this.cleanUp = cleanUp;
  }

  cancel(): void {
    this.list?.remove(this);
  }
}
