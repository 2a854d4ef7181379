import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { median } from './statistics.ts';

export interface NewClientOptions {
  readonly port: number;
  /** The whole HTTP request. */
  readonly request: string;
  /** The text in the response for which a client waits. */
  readonly token: string;
  /** For how long clients arrive. */
  readonly ms: number;
}

/**
 * Lets a new client connect to a port on loopback four times a second, and returns the median time
 * in ms until its first token. A client that has no token at the end counts with its wait so far.
 */
export async function timeNewClients({ port, request, token, ms }: NewClientOptions): Promise<number> {
  const finishers: (() => number)[] = [];
  for (const endsAt = performance.now() + ms; performance.now() < endsAt; await sleep(250)) {
    const startedAt = performance.now();
    let waitMs: number | undefined;
    let response = '';
    const socket = connect(port, '127.0.0.1').setEncoding('latin1');
    const finish = (): number => {
      socket.destroy();
      waitMs ??= performance.now() - startedAt;
      return waitMs;
    };
    socket.on('data', (text: string) => {
      response += text;
      if (response.includes(token)) finish();
    });
    // A client whose connection fails gets no token, which its wait shows.
    socket.on('error', () => undefined).write(request);
    finishers.push(finish);
  }
  return median(finishers.map((finish) => finish()));
}
