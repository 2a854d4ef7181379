import { RpcError } from '../errors/rpc-error.ts';
import type { Clock } from '../ports/environment.ts';

/**
 * The streams of a gateway that wait for their clients to read. All clients share the gateway's connection to a service, and the service refuses new calls when too
 * much waits there. So stalled streams are cancelled after a minute, and the oldest ones sooner if there are many.
 */
export class StalledStreams {
  readonly #clock: Clock;
  /** Since when each has waited, oldest first. */
  readonly #waiting = new Map<WatchedStream, number>();
  #isCheckDue = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Passes the events on. A stream waits from each of them until the next one is asked for. */
  async *watch(events: AsyncIterable<string>, { connection, cancel }: StreamOwner): AsyncGenerator<string, void, undefined> {
    const stream = { bytes: 0, connection, cancel };
    for await (const event of events) {
      stream.bytes = Math.max(stream.bytes, event.length);
      this.#waiting.set(stream, this.#clock.now());
      this.#checkLater();
      try {
        yield event;
      } finally {
        this.#waiting.delete(stream);
      }
    }
  }

  #checkLater(): void {
    if (this.#isCheckDue) return;
    this.#isCheckDue = true;
    this.#clock.schedule(STALLED_MS, this.#check, { unref: true });
  }

  readonly #check = (): void => {
    this.#isCheckDue = false;
    const now = this.#clock.now();
    let serviceBytes = 0;
    const byConnection = new Map<object, number>();
    for (const [stream, since] of [...this.#waiting].reverse()) {
      if (now - since < STALLED_MS) continue;
      const { bytes, connection = stream } = stream;
      const ownBytes = (byConnection.get(connection) ?? 0) + 2 * (bytes + CREDIT_BYTES);
      if (now - since >= MAX_STALLED_MS || (connection !== stream && ownBytes > MAX_CONNECTION_BYTES) || serviceBytes > MAX_SERVICE_BYTES) {
        this.#waiting.delete(stream);
        stream.cancel(notRead(now - since));
      } else {
        byConnection.set(connection, ownBytes);
        serviceBytes += bytes + STREAM_BYTES;
      }
    }
    if (this.#waiting.size > 0) this.#checkLater();
  };
}

function notRead(ms: number): RpcError {
  return new RpcError(
    'RESOURCE_EXHAUSTED',
    `The stream was cancelled because its client read no event for ${Math.round(ms / 1_000)} s. Read faster`,
  );
}

interface StreamOwner {
  /** Stands for the connection, if that carries other streams too. */
  readonly connection: object | undefined;
  readonly cancel: (error: RpcError) => void;
}

interface WatchedStream extends StreamOwner {
  /** Its largest event so far. Its service holds about as much while it waits. */
  bytes: number;
}

/** A shorter wait is no stall: each large event takes some time. */
const STALLED_MS = 1_000;
const MAX_STALLED_MS = 60_000;
/** Less than half of what a server with the defaults holds for one connection. */
const MAX_SERVICE_BYTES = 24 * 1024 * 1024;
/** What a stream takes at the server besides its item. */
const STREAM_BYTES = 4_096;
/** For what the gateway has received ahead: a stream's credit and an item, in memory of up to twice their size. */
const MAX_CONNECTION_BYTES = 32 * 1024 * 1024;
const CREDIT_BYTES = 262_144;
