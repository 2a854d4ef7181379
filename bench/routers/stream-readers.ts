import { connect, type Socket } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { median } from '../shared/statistics.ts';
import { ageOfToken, TOKEN_LENGTH } from './text.ts';

/**
 * Clients that only count tokens. They use bare sockets, so that they take little from the router.
 */
export class StreamReaders {
  tokens = 0;
  /**
   * No stream reaches its end during the measurement, so each closed connection is a broken one.
   */
  brokenCount = 0;
  readonly #port: number;
  readonly #streams: Stream[] = [];
  readonly #buffer = Buffer.allocUnsafeSlow(262_144);

  constructor(port: number) {
    this.#port = port;
  }

  /** Opens `count` streams, one every `everyMs`. */
  async open(count: number, everyMs: number): Promise<void> {
    const startedAt = performance.now();
    for (let index = 0; index < count; index++) {
      while (performance.now() < startedAt + index * everyMs) await sleep(1);
      this.#openOne();
    }
  }

  /**
   * Returns the waits in the order of arrival. A client without a token counts with its wait so
   * far.
   */
  firstTokenWaitsMs(): number[] {
    return this.#streams.map(({ openedAt, firstTokenAt = performance.now() }) => firstTokenAt - openedAt);
  }

  /**
   * Samples the age of each running stream's newest token twice a second, and returns the median.
   */
  async watchLag(ms: number): Promise<number> {
    const lagsMs: number[] = [];
    for (const endsAt = performance.now() + ms; performance.now() < endsAt; ) {
      await sleep(500);
      for (const { newestToken } of this.#streams) if (newestToken) lagsMs.push(ageOfToken(newestToken, Date.now()));
    }
    return median(lagsMs);
  }

  close(): void {
    for (const { socket } of this.#streams) socket.destroy();
  }

  #openOne(): void {
    const callback = (length: number): boolean => {
      this.#read(stream, this.#buffer.toString('latin1', 0, length));
      return true;
    };
    const socket = connect({ port: this.#port, host: '127.0.0.1', onread: { buffer: this.#buffer, callback } });
    // The event `close` follows every error.
    socket.on('error', () => undefined).on('close', () => this.brokenCount++);
    socket.write(chatRequest());
    const stream: Stream = { socket, openedAt: performance.now() };
    this.#streams.push(stream);
  }

  #read(stream: Stream, text: string): void {
    if (text.includes('"error"')) stream.socket.destroy();
    let tokenStart: number | undefined;
    for (let at = text.indexOf(TOKEN_MARK); at >= 0; at = text.indexOf(TOKEN_MARK, at + 1)) {
      this.tokens++;
      // The end of a read, or of a chunk of the response, can split a token.
      if (text[at + TOKEN_OFFSET + TOKEN_LENGTH] === '"') tokenStart = at + TOKEN_OFFSET;
    }
    if (tokenStart === undefined) return;
    stream.firstTokenAt ??= performance.now();
    stream.newestToken = text.slice(tokenStart, tokenStart + TOKEN_LENGTH);
  }
}

interface Stream {
  readonly socket: Socket;
  readonly openedAt: number;
  firstTokenAt?: number;
  newestToken?: string;
}

function chatRequest(): string {
  const messages = [{ role: 'user', content: `${Math.random()}: why is the sky blue?` }];
  const body = JSON.stringify({ model: 'mock', stream: true, max_tokens: 1_000_000, messages });
  const headers = `host: 127.0.0.1\r\ncontent-type: application/json\r\ncontent-length: ${body.length}`;
  return `POST /v1/chat/completions HTTP/1.1\r\n${headers}\r\n\r\n${body}`;
}

/** Each token begins with a space. */
const TOKEN_MARK = '"content":" ';
const TOKEN_OFFSET = TOKEN_MARK.length - 1;
