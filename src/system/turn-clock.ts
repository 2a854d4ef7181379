import { subscribe } from 'node:diagnostics_channel';
import { SHARE_MS, type TurnClock } from '../util/turns.ts';
import { systemClock } from './system-clock.ts';

/**
 * Holds work back while new connections come in. Node.js accepts one TCP connection in each turn of the event loop, so a client that kept every turn busy for
 * its share would leave room for only 200 a second.
 *
 * A hold begins when any server of the process accepts a connection. It ends after a turn without one, or after {@link HOLD_MS}.
 */
class AcceptingClock implements TurnClock {
  readonly now: TurnClock['now'] = systemClock.now;
  readonly afterInput: TurnClock['afterInput'] = systemClock.afterInput;
  #held: (() => void)[] | undefined;
  #hasAccepted = false;
  #isSubscribed = false;

  hold(work: () => void): boolean {
    if (!this.#isSubscribed) subscribe('net.server.socket', this.#onAccepted);
    this.#isSubscribed = true;
    this.#held?.push(work);
    return this.#held !== undefined;
  }

  readonly #onAccepted = (): void => {
    if (!this.#held) setImmediate(() => this.#endTurn(this.now() + HOLD_MS));
    this.#held ??= [];
    this.#hasAccepted = true;
  };

  #endTurn(until: number): void {
    if (this.#hasAccepted && this.now() < until) setImmediate(() => this.#endTurn(until));
    else {
      for (const work of this.#held ?? []) setImmediate(work);
      this.#held = undefined;
    }
    this.#hasAccepted = false;
  }
}

/** The clock for work that takes turns. */
export const turnClock: TurnClock = new AcceptingClock();

const HOLD_MS = 2 * SHARE_MS;

/** A user's test may fake the global one and drop its tasks. A hold would then never end. */
const { setImmediate } = globalThis;
