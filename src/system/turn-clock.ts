import { subscribe } from 'node:diagnostics_channel';
import { SHARE_MS, type TurnClock } from '../util/turns.ts';
import { systemClock } from './system-clock.ts';

/**
 * Holds tasks back while new connections come in. Node.js accepts one TCP connection in each turn of the event loop, so a client that kept every turn busy for
 * its share would leave room for only 200 a second.
 *
 * A hold begins when any server of the process accepts a connection. It ends after a turn without one, or after {@link HOLD_MS}.
 */
class AcceptingClock implements TurnClock {
  readonly now: () => number = systemClock.now;
  #held: (() => void)[] | undefined;
  #hasAccepted = false;
  #isSubscribed = false;

  afterInput(task: () => void): void {
    if (!this.#isSubscribed) subscribe('net.server.socket', this.#onAccepted);
    this.#isSubscribed = true;
    setImmediate(this.#runOrHold, task);
  }

  readonly #runOrHold = (task: () => void): void => {
    if (this.#held) this.#held.push(task);
    else task();
  };

  readonly #onAccepted = (): void => {
    if (!this.#held) setImmediate(() => this.#endTurn(this.now() + HOLD_MS));
    this.#held ??= [];
    this.#hasAccepted = true;
  };

  #endTurn(until: number): void {
    if (this.#hasAccepted && this.now() < until) setImmediate(() => this.#endTurn(until));
    else {
      for (const task of this.#held ?? []) setImmediate(task);
      this.#held = undefined;
    }
    this.#hasAccepted = false;
  }
}

/** The clock for work that takes turns. */
export const turnClock: TurnClock = new AcceptingClock();

const HOLD_MS = 2 * SHARE_MS;
