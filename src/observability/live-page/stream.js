/** @import { OverviewMessage } from '../monitoring/live-overview.ts' */
import { OtherTabs } from './other-tabs.js';

/**
 * @typedef {object} Listener
 * @property {() => string} token returns the token that other machines need for the data
 * @property {(message: OverviewMessage) => void} onMessage
 * @property {(failure: { status: number, text: string, token?: string }) => void} onError
 * called with status 0 if the server could not be reached or the stream ended
 */

/**
 * Reads the stream of overviews from the server, and reconnects whenever the stream ends or fails.
 * While another tab of the browser passes the overviews on, this tab has no stream of its own.
 *
 * @param {Listener} listener
 * @returns {Promise<never>}
 */
export async function followOverviews(listener) {
  for (;;) {
    const token = listener.token();
    const otherTabs = new OtherTabs(token, listener.onMessage);
    await readStream(token, otherTabs, listener);
    await new Promise((resolve) => setTimeout(resolve, RECONNECT_DELAY_MS));
    await otherTabs.untilSilent();
    otherTabs.close();
  }
}

/**
 * Reads one stream, until it ends, fails, or another tab takes over.
 *
 * @param {string} token
 * @param {OtherTabs} otherTabs
 * @param {Listener} listener
 */
async function readStream(token, otherTabs, { onMessage, onError }) {
  const attemptController = new AbortController();
  const abort = () => attemptController.abort();
  otherTabs.takeover.addEventListener('abort', abort);
  let idleTimer = setTimeout(abort, IDLE_TIMEOUT_MS);
  try {
    // The URL is relative, so that the page also works behind a proxy that adds a path prefix.
    const response = await fetch('api/stream', { signal: attemptController.signal, headers: headersFor(token) });
    if (response.ok && response.body) {
      for await (const eventData of eventsIn(response.body)) {
        clearTimeout(idleTimer);
        idleTimer = setTimeout(abort, IDLE_TIMEOUT_MS);
        const message = JSON.parse(eventData);
        otherTabs.passOn(message);
        onMessage(message);
      }
      onError({ status: 0, text: '' });
    } else {
      // The server explains a refusal in plain text, whereas a proxy sends a whole HTML page.
      const isText = response.headers.get('content-type')?.startsWith('text/plain');
      onError({ status: response.status, text: isText ? await response.text() : '', token });
    }
  } catch {
    if (!otherTabs.takeover.aborted) onError({ status: 0, text: '' });
  }
  clearTimeout(idleTimer);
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
