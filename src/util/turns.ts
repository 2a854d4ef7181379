import { Queue } from './lists.ts';

/**
 * Lets those with much to do take turns. They wait here until the input that has already arrived was handled, and then go on one after another, for
 * {@link SHARE_MS} in all. The rest waits until the event loop has turned again.
 */
export class Turns {
  readonly clock: TurnClock;
  readonly #waiting = new Queue<TurnTaker>();
  #isDue = false;

  constructor(clock: TurnClock) {
    this.clock = clock;
  }

  wait(taker: TurnTaker): void {
    this.#waiting.push(taker);
    this.#runLater();
  }

  /** Does something with each item, now as far as time allows, and the rest in later turns. */
  forEach<T>(items: readonly T[], work: (item: T) => void): void {
    let next = 0;
    const taker: TurnTaker = {
      goOn: () => {
        const until = this.clock.now() + SHARE_MS;
        while (next < items.length) {
          work(items[next++] as T);
          if (this.clock.now() >= until) return this.wait(taker);
        }
      },
    };
    taker.goOn();
  }

  /** Like {@link wait}, but also for the input that arrived during long work, which is only seen in the next turn. */
  rest(goOn: () => void): void {
    this.clock.afterInput(() => this.wait({ goOn }));
  }

  /** Does one step of a longer job now. If it takes more than a share, the others have their turn before the promise settles. */
  async step<T>(work: () => T): Promise<T> {
    const until = this.clock.now() + SHARE_MS;
    try {
      return work();
    } finally {
      if (this.clock.now() >= until) await new Promise<void>((resolve) => this.rest(resolve));
    }
  }

  #runLater(): void {
    if (this.#isDue) return;
    this.#isDue = true;
    this.clock.afterInput(this.#run);
  }

  readonly #run = (): void => {
    const until = this.clock.now() + SHARE_MS;
    do this.#waiting.shift()?.goOn();
    while (this.#waiting.length > 0 && this.clock.now() < until);
    this.#isDue = false;
    if (this.#waiting.length > 0) this.#runLater();
  };
}

/** Runs async jobs one after another. When they have taken a share, with all that follows from them, the next one waits for a later turn. */
export class JobQueue {
  readonly #turns: Turns;
  #last: Promise<void> = Promise.resolve();
  #until = 0;

  constructor(turns: Turns) {
    this.#turns = turns;
  }

  run<T>(job: () => Promise<T>): Promise<T> {
    const result = this.#last.then(() => this.#waitForTime()).then(job);
    this.#last = Promise.allSettled([result]).then(() => undefined);
    return result;
  }

  async #waitForTime(): Promise<void> {
    const { clock } = this.#turns;
    if (clock.now() < this.#until) return;
    await new Promise<void>((goOn) => this.#turns.wait({ goOn }));
    this.#until = clock.now() + SHARE_MS;
  }
}

/** Allows so many steps, and then has the next ones wait for the event loop to turn. For steps that are too short to look at the clock. */
export class StepQuota {
  readonly #clock: TurnClock;
  readonly #steps: number;
  #left: number;
  readonly #waiting: (() => void)[] = [];

  constructor(clock: TurnClock, steps: number) {
    this.#clock = clock;
    this.#steps = steps;
    this.#left = steps;
  }

  /** A step is done. False when the next one has to {@link wait}. */
  take(): boolean {
    return --this.#left > 0;
  }

  wait(goOn: () => void): void {
    if (this.#waiting.push(goOn) === 1) this.#clock.afterInput(this.#wake);
  }

  /** Each takes a step before it asks again, and going on costs several more. So only some go on in a turn. */
  readonly #wake = (): void => {
    this.#left = this.#steps;
    const tasks = this.#waiting.splice(0, Math.ceil(this.#steps / 8));
    if (this.#waiting.length > 0) this.#clock.afterInput(this.#wake);
    for (const task of tasks) task();
  };
}

export interface TurnTaker {
  /** Works for {@link SHARE_MS} at most, and waits again if that was not enough. */
  goOn(): void;
}

/** The part of a clock that turns need. */
export interface TurnClock {
  now(): number;
  afterInput(task: () => void): void;
}

/** How long one may work in a turn of the event loop. The others wait for two or three times this: what follows from the work, such as sending answers, comes on top. */
export const SHARE_MS = 5;
