// The client on the real clock: sends one request, and checks and times its response.
import { once } from 'node:events';
import { Agent, request } from 'node:http';
import { finished } from 'node:stream/promises';
import type { ChatRequest } from './mock-engine.ts';
import { isCountingUp } from './text.ts';

export interface Outcome {
  readonly sentAt: number;
  firstTokenAt: number | undefined;
  endedAt: number;
  answer: string;
  longestPauseMs: number;
  /** The status was 200, and a stream finished with no token lost or repeated. */
  isWhole: boolean;
}

interface AskOptions {
  readonly signal?: AbortSignal;
  /** The client gives up after this long without a token. */
  readonly patienceMs?: number;
  readonly onToken?: () => void;
}

const agent = new Agent({ keepAlive: true, timeout: 2_000 });
let questions = 0;

/** Sends JSON and discards the response. @throws Error if the response is cut off, or its status is not 200 */
export async function post(port: number, path: string, body: string | Buffer): Promise<void> {
  const headers = { 'content-type': 'application/json' };
  const outgoing = request({
    host: '127.0.0.1',
    port,
    path,
    method: 'POST',
    headers,
    agent,
    signal: AbortSignal.timeout(60_000),
  });
  const [response] = await once(outgoing.end(body), 'response');
  await finished(response.resume());
  if (response.statusCode !== 200)
    throw new Error(`${path} at port ${port} responded with status ${response.statusCode}`);
}

/** Never rejects: a failure is an outcome that is not whole. */
export function ask(port: number, body: Partial<ChatRequest>, options: AskOptions = {}): Promise<Outcome> {
  const { signal, patienceMs = 60_000, onToken } = options;
  const sentAt = performance.now();
  const outcome: Outcome = {
    sentAt,
    firstTokenAt: undefined,
    endedAt: sentAt,
    answer: '',
    longestPauseMs: 0,
    isWhole: false,
  };
  const headers = { 'content-type': 'application/json' };
  const outgoing = request({
    host: '127.0.0.1',
    port,
    path: '/v1/chat/completions',
    method: 'POST',
    headers,
    agent,
    signal,
  });
  const patience = setTimeout(() => outgoing.destroy(new Error('No token in time')), patienceMs);
  const messages = [{ role: 'user', content: `${questions++}: why is the sky blue?` }];
  outgoing.end(JSON.stringify({ model: 'mock', stream: true, messages, ...body }));
  let rest = '';
  let lastAt = sentAt;
  let hasFinished = false;

  function readEvent(event: string): void {
    hasFinished ||= event.includes('"finish_reason":"stop"');
    const content = /"content": ?"([^"]+)"/.exec(event)?.[1];
    if (content === undefined) return;
    const now = performance.now();
    outcome.answer += content;
    outcome.firstTokenAt ??= now;
    outcome.longestPauseMs = Math.max(outcome.longestPauseMs, now - lastAt);
    lastAt = now;
    patience.refresh();
    onToken?.();
  }

  return new Promise((resolve) => {
    let hasResponse = false;
    const end = (): void => {
      clearTimeout(patience);
      outcome.endedAt = performance.now();
      resolve(outcome);
    };
    outgoing.on('error', ({ code }: NodeJS.ErrnoException) => {
      // Real clients also repeat a request when the router has just closed the idle connection.
      if (outgoing.reusedSocket && !hasResponse && (code === 'ECONNRESET' || code === 'EPIPE'))
        resolve(ask(port, body, options));
      end();
    });
    outgoing.on('response', (response) => {
      hasResponse = true;
      response.setEncoding('latin1').on('error', end).on('close', end);
      response.on('data', (chunk: string) => {
        const events = (rest + chunk).split('\n\n');
        rest = events.pop() ?? '';
        for (const event of events) readEvent(event);
      });
      response.on('end', () => {
        if (body.stream === false) readEvent(rest);
        outcome.isWhole =
          response.statusCode === 200 && hasFinished && outcome.answer !== '' && isCountingUp(outcome.answer);
      });
    });
  });
}
