/** @import { OverviewMessage } from '../monitoring/live-overview.ts' */

/**
 * Lets the tabs of one browser share a stream of overviews. A browser opens at most six HTTP/1.1
 * connections to a host, so with a stream in each tab, a seventh tab could not even load the page.
 *
 * A tab with a stream passes each message on. If two tabs have one, the tab with the lower random
 * rank closes its stream. A tab opens a stream again when the other tabs fall silent.
 */
export class OtherTabs {
  #channel;
  #rank = Math.random();
  #hasPassedOn = false;
  #takeoverController = new AbortController();
  #heardAtMs = Number.NEGATIVE_INFINITY;

  /**
   * @param {string} token
   * @param {(message: OverviewMessage) => void} onMessage called with each message of another tab
   */
  constructor(token, onMessage) {
    // A proxy can serve several clusters and other programs under one origin. With the path and the
    // token in the channel's name, only a page that may read this stream itself can listen.
    this.#channel = new BroadcastChannel(`${new URL('api/stream', location.href).pathname} ${token}`);
    this.#channel.addEventListener('message', ({ data: { rank, message } }) => {
      this.#heardAtMs = performance.now();
      if (!this.#hasPassedOn || rank > this.#rank) this.#takeoverController.abort();
      onMessage(message);
    });
  }

  /** Is aborted when this tab should close its stream, because another tab has one. */
  get takeover() {
    return this.#takeoverController.signal;
  }

  /** @param {OverviewMessage} message a message from this tab's own stream */
  passOn(message) {
    this.#hasPassedOn = true;
    this.#channel.postMessage({ rank: this.#rank, message });
  }

  /** Resolves when no other tab passes messages on. */
  async untilSilent() {
    const remainingMs = () => this.#heardAtMs + SILENT_AFTER_MS - performance.now();
    while (remainingMs() > 0) await new Promise((resolve) => setTimeout(resolve, remainingMs()));
  }

  close() {
    this.#channel.close();
  }
}

/** A message is due every second, and the page calls its figures old after three. */
const SILENT_AFTER_MS = 2_000;
