/** @import { OverviewMessage } from '../monitoring/live-overview.ts' */

/**
 * Reads the overviews that the server sends, and begins again whenever they end.
 *
 * @param {object} listener
 * @param {() => string} listener.token needed where the page is open to other machines
 * @param {(message: OverviewMessage) => void} listener.onMessage
 * @param {(trouble: { status: number, text: string }) => void} listener.onTrouble status 0: the
 * server could not be reached
 * @returns {Promise<never>}
 */
export async function followOverviews({ token, onMessage, onTrouble }) {
  for (;;) {
    const attempt = new AbortController();
    let timer = setTimeout(() => attempt.abort(), SILENCE_MS);
    try {
      const headers = token() === '' ? undefined : { authorization: `Bearer ${token()}` };
      // A relative address works behind a proxy with a path of its own too.
      const response = await fetch('api/stream', { signal: attempt.signal, ...(headers && { headers }) });
      if (response.ok && response.body) {
        for await (const data of eventsIn(response.body)) {
          clearTimeout(timer);
          timer = setTimeout(() => attempt.abort(), SILENCE_MS);
          onMessage(JSON.parse(data));
        }
        onTrouble({ status: 0, text: '' });
      } else onTrouble({ status: response.status, text: await response.text() });
    } catch {
      onTrouble({ status: 0, text: '' });
    }
    clearTimeout(timer);
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
  }
}

/**
 * The data of server-sent events. `EventSource` cannot send a token, and does not say why it
 * failed.
 *
 * @param {ReadableStream<Uint8Array>} body
 */
async function* eventsIn(body) {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let rest = '';
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const events = (rest + decoder.decode(part.value, { stream: true })).split('\n\n');
    rest = events.pop() ?? '';
    for (const event of events) yield event.replace(/^data: /, '');
  }
}

/** A server that has nothing to tell for so long is gone. */
const SILENCE_MS = 10_000;
const PAUSE_MS = 1_000;
