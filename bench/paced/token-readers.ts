import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { LatencyHistogram } from '../shared/latency-histogram.ts';

/** Microseconds on a clock that all processes of the machine share. */
export function nowUs(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1_000_000 + Math.floor(nanoseconds / 1_000);
}

/** Clients that read server-sent events. They use bare sockets, so that they take little from the processes that are measured. */
export class TokenReaders {
  /** From the making of each token to its arrival here. */
  readonly delays: LatencyHistogram = new LatencyHistogram();
  tokens = 0;
  #failure: Error | undefined;
  readonly #sockets: Socket[] = [];
  readonly #buffer = Buffer.allocUnsafeSlow(65_536);
  /** How many streams have brought a token. */
  #begun = 0;

  /** Begins the streams evenly over one pause or more, so that their tokens are not due together. Returns when all have brought one. */
  async open(port: number, streams: number, pauseMs: number): Promise<void> {
    // Connections come first: Node.js accepts one in each event-loop iteration, and those of a busy gateway are long.
    while (this.#sockets.length < streams) {
      const socket = this.#connect(port);
      this.#sockets.push(socket);
      await once(socket, 'connect');
    }
    await sleep(ACCEPT_MS);
    const startedAt = performance.now();
    for (const [index, socket] of this.#sockets.entries()) {
      const dueAt = startedAt + index * Math.max(pauseMs / streams, MIN_SPACING_MS);
      while (performance.now() < dueAt) await sleep(1);
      socket.write(`GET /?pauseMs=${pauseMs} HTTP/1.1\r\nHost: gateway\r\n\r\n`);
    }
    for (const until = performance.now() + OPEN_TIMEOUT_MS; this.#begun < streams; await sleep(20)) {
      this.check();
      if (performance.now() > until) throw new Error(`Only ${this.#begun} of ${streams} streams brought a token`);
    }
  }

  /** @throws Error if a stream has ended */
  check(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }

  clear(): void {
    this.delays.clear();
    this.tokens = 0;
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  #connect(port: number): Socket {
    let rest = '';
    let hasBegun = false;
    const callback = (length: number): boolean => {
      const now = nowUs();
      const events = (rest + this.#buffer.toString('latin1', 0, length)).split('\n\n');
      rest = events.pop() ?? '';
      for (const event of events) {
        // A stream whose first token is late begins with a comment.
        if (!event.includes('data: ')) continue;
        const madeAt = Number(event.slice(event.lastIndexOf('data: "') + 'data: "'.length, -1));
        if (event.includes('event: ') || Number.isNaN(madeAt))
          this.#failure ??= new Error(`Expected a token, got ${event}`);
        this.delays.record((now - madeAt) / 1_000);
        this.tokens++;
        if (!hasBegun) this.#begun++;
        hasBegun = true;
      }
      return true;
    };
    const socket = connect({ port, host: '127.0.0.1', onread: { buffer: this.#buffer, callback } });
    socket.on('error', (error) => (this.#failure ??= error));
    socket.on('end', () => (this.#failure ??= new Error(`A stream has ended: ${rest}`)));
    return socket;
  }
}

/** Beginning a stream costs far more than a token. */
const MIN_SPACING_MS = 0.3;
/** A connected socket may still be in the gateway's backlog. */
const ACCEPT_MS = 500;
const OPEN_TIMEOUT_MS = 30_000;
