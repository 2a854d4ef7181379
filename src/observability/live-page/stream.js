/** @import { OverviewMessage } from '../monitoring/live-overview.ts' */

/**
 * Reads the stream of overviews from the server, and reconnects whenever the stream ends or fails.
 *
 * @param {object} listener
 * @param {() => string} listener.token returns the token that other machines need for the data
 * @param {(message: OverviewMessage) => void} listener.onMessage
 * @param {(failure: { status: number, text: string, token?: string }) => void} listener.onError
 * called with status 0 if the server could not be reached or the stream ended
 * @returns {Promise<never>}
 */
export async function followOverviews({ token, onMessage, onError }) {
  for (;;) {
    const attemptController = new AbortController();
    let idleTimer = setTimeout(() => attemptController.abort(), IDLE_TIMEOUT_MS);
    try {
      const sentToken = token();
      // The URL is relative, so that the page also works behind a proxy that adds a path prefix.
      const response = await fetch('api/stream', { signal: attemptController.signal, headers: headersFor(sentToken) });
      if (response.ok && response.body) {
        for await (const eventData of eventsIn(response.body)) {
          clearTimeout(idleTimer);
          idleTimer = setTimeout(() => attemptController.abort(), IDLE_TIMEOUT_MS);
          onMessage(JSON.parse(eventData));
        }
        onError({ status: 0, text: '' });
      } else {
        // The server explains a refusal in plain text, whereas a proxy sends a whole HTML page.
        const isText = response.headers.get('content-type')?.startsWith('text/plain');
        onError({ status: response.status, text: isText ? await response.text() : '', token: sentToken });
      }
    } catch {
      onError({ status: 0, text: '' });
    }
    clearTimeout(idleTimer);
    await new Promise((resolve) => setTimeout(resolve, RECONNECT_DELAY_MS));
  }
}

/**
 * A header holds bytes, so the token is sent as UTF-8. No header can hold a control character, so
 * such a token is left out, and the server refuses the request.
 *
 * @param {string} token
 * @returns {Record<string, string>}
 */
function headersFor(token) {
  if (token === '' || /\p{Cc}/u.test(token)) return {};
  return { authorization: `Bearer ${String.fromCharCode(...new TextEncoder().encode(token))}` };
}

/**
 * Parses server-sent events, and yields the data of each. `EventSource` is not used, because it
 * cannot send a token and does not report why it failed.
 *
 * @param {ReadableStream<Uint8Array>} body
 */
async function* eventsIn(body) {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let unfinishedEvent = '';
  for (let readResult = await reader.read(); !readResult.done; readResult = await reader.read()) {
    const events = (unfinishedEvent + decoder.decode(readResult.value, { stream: true })).split('\n\n');
    unfinishedEvent = events.pop() ?? '';
    for (const event of events) yield event.replace(/^data: /, '');
  }
}

/** If the server sends nothing for this long, the page assumes that the connection is dead. */
const IDLE_TIMEOUT_MS = 10_000;
const RECONNECT_DELAY_MS = 1_000;
