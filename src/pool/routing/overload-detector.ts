/**
 * Tells lasting overload of a queue from a few cancellations: its oldest call gives up again and again, while new calls keep coming.
 *
 * The overload lasts for as long as the last such call had lived. A call that has outlived that one is not overtaken, so a call without a
 * deadline never starves.
 */
export class OverloadDetector {
  /** How often calls have given up. Those without an arrival between them, such as a cancelled batch, count once. */
  #occasions = 0;
  #countedAt = Number.NEGATIVE_INFINITY;
  /** After so many more turns, they are forgotten. */
  #turnsLeft = 0;
  #endsAt = Number.NEGATIVE_INFINITY;
  /** When the call began that has set `#endsAt`. */
  #lostStartedAt = 0;

  /** Whether newer calls go before one that began at `startedAt`. */
  overtakes(startedAt: number, now: number): boolean {
    return now < this.#endsAt && startedAt >= this.#lostStartedAt;
  }

  /** As {@link overtakes}, but only once the call is half as old as the last lost one became. */
  endangers(startedAt: number, now: number): boolean {
    return this.overtakes(startedAt, now) && now - startedAt > (this.#endsAt - this.#lostStartedAt) / 4;
  }

  /** The oldest call, which began at `startedAt`, has given up. The last call joined the queue at `arrivedAt`. */
  noteGivenUp(startedAt: number, arrivedAt: number, now: number): void {
    this.#turnsLeft = Math.min(this.#turnsLeft + TURNS_PER_LOSS, MAX_TURNS);
    if (arrivedAt < this.#countedAt) return;
    if (now - this.#countedAt > MAX_LIVES_APART * (now - startedAt)) this.#occasions = 0;
    // A caller may replace each call at the moment when it gives up.
    if (now > this.#countedAt) this.#occasions++;
    this.#countedAt = now;
    if (this.#occasions < MIN_OCCASIONS || 2 * now - startedAt < this.#endsAt) return;
    this.#endsAt = 2 * now - startedAt;
    this.#lostStartedAt = startedAt;
  }

  noteTurn(): void {
    if (this.#turnsLeft > 0 && --this.#turnsLeft === 0) this.#occasions = 0;
  }
}

const MIN_OCCASIONS = 6;
const TURNS_PER_LOSS = 10;
const MAX_LIVES_APART = 10;
const MAX_TURNS = 1_000;
