import { Queue } from './lists.ts';

/**
 * Lets those with much to do take turns. They wait here until the input that has already arrived was handled, and then go on one after another, for
 * {@link SHARE_MS} in all. The rest waits until the event loop has turned again.
 *
 * A share for each is not enough when a stranger has thousands of connections. So those of an address form a {@link group}, which waits as one, and which gets
 * no more shares in a turn that {@link isLong} already.
 */
export class Turns {
  readonly clock: TurnClock;
  readonly #parent: Turns | undefined;
  readonly #waiting = new Queue<TurnTaker>();
  #isDue = false;
  #isRunning = false;
  /** When a group first asked about this turn. */
  #since: number | undefined;
  #watchAt = 0;
  /** A turn was long, and some have waited ever since. Then they get most of each turn, or those that never had to wait would starve them. */
  #isCrowded = false;
  /** How long the group may work that goes on now. */
  #groupMs = SHARE_MS;

  constructor(clock: TurnClock, parent?: Turns) {
    this.clock = clock;
    this.#parent = parent;
  }

  group(): Turns {
    return new Turns(this.clock, this);
  }

  /** Whether this is a group, and its members have to {@link wait} before they do more in this turn of the event loop. */
  isLong(now: number): boolean {
    const all = this.#parent;
    if (all === undefined || all.#isRunning || all.#watchTurn(now) < (all.#isCrowded ? SHARE_MS : LONG_TURN_MS)) return false;
    all.#isCrowded = true;
    return true;
  }

  /** Returns how long the turn has taken so far. */
  #watchTurn(now: number): number {
    if (this.#since !== undefined) return now - this.#since;
    if (now < this.#watchAt) return 0;
    this.#watchAt = now + WATCH_EVERY_MS;
    this.#since = now;
    this.clock.afterInput(() => {
      this.#since = undefined;
    });
    return 0;
  }

  wait(taker: TurnTaker): void {
    this.#waiting.push(taker);
    this.#runLater();
  }

  /** Does something with each item: now as far as time and {@link MOST_DEFERRED} allow, and the rest in later turns. */
  forEach<T>(items: readonly T[], work: (item: T) => void): void {
    let next = 0;
    const taker: TurnTaker = {
      goOn: () => {
        const until = this.clock.now() + SHARE_MS;
        while (next < items.length) {
          work(items[next++] as T);
          // Half, because the first two parts are done in the same turn.
          if (next % (MOST_DEFERRED / 2) === 0 || this.clock.now() >= until) return this.wait(taker);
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
    if (this.#parent) this.#parent.wait({ goOn: this.#runGroup });
    else endTurnWith(this.clock, this.#runAll, () => true);
  }

  readonly #runAll = (): void => {
    const wasCrowded = this.#isCrowded;
    this.#isCrowded = false;
    this.#isRunning = true;
    const isDone = this.#run(wasCrowded ? LONG_TURN_MS : SHARE_MS);
    this.#isRunning = false;
    this.#isCrowded = wasCrowded && (this.#isCrowded || !isDone);
    // What they have set off must not find the turn too long again.
    if (this.#since !== undefined) this.#since = this.clock.now();
  };

  readonly #runGroup = (): void => {
    const all = this.#parent as Turns;
    if (!this.#run(all.#groupMs)) all.#isCrowded = true;
  };

  /** False if the time was not enough for all. Each goes on once: promises that it has resolved run only after this. */
  #run(ms: number): boolean {
    const until = this.clock.now() + ms;
    let left = this.#waiting.length;
    for (let leftMs = ms; left > 0 && leftMs > 0; leftMs = until - this.clock.now()) {
      this.#groupMs = Math.max(SHARE_MS, leftMs / left--);
      this.#waiting.shift()?.goOn();
    }
    this.#isDue = false;
    if (this.#waiting.length > 0) this.#runLater();
    return left === 0;
  }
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

/**
 * Shares the event loop with steps that follow each other as promises settle, such as the items of a stream. A turn has room for so many of them, and for
 * {@link SHARE_MS}. Further ones wait, and go on in small groups. Each group has a task of its own, so that the clock shows what it has set off.
 */
export class StepQuota {
  readonly #clock: TurnClock;
  readonly #steps: number;
  #left: number;
  #taken = 0;
  #until = 0;
  /** The next turn is scheduled. */
  #isDue = false;
  readonly #waiting = new Queue<() => void>();

  constructor(clock: TurnClock, steps: number) {
    this.#clock = clock;
    this.#steps = steps;
    this.#left = steps;
  }

  /** Counts a step. False when it has to {@link wait}. */
  take(): boolean {
    if (--this.#left <= 0) return false;
    if (++this.#taken === GROUP_STEPS) this.#look();
    return this.#left > 0;
  }

  /**
   * Like {@link take}, for a step of a call that may be one of thousands which go on at once. It does not pass those that wait. A turn has room for a few more
   * than {@link MOST_DEFERRED} steps that set a handler going.
   */
  takeInLine(isForHandler = true): boolean {
    if (this.#waiting.length > 0 || !this.take()) return false;
    if (isForHandler) this.#left -= Math.floor((this.#steps * 0.75) / MOST_DEFERRED);
    return true;
  }

  #look(): void {
    this.#taken = 0;
    const now = this.#clock.now();
    if (!this.#isDue) {
      this.#until = now + SHARE_MS;
      this.#schedule();
    } else if (now >= this.#until) this.#left = 0;
  }

  /** Resolves when one step may be taken. */
  wait(): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push(resolve);
      if (!this.#isDue) this.#schedule();
    });
  }

  /** Going on costs as much as several steps, so only some go on in a turn. */
  #schedule(): void {
    this.#isDue = true;
    const waking = Math.min(this.#waiting.length, this.#steps / GROUP_STEPS);
    const groups = Math.max(1, Math.ceil(waking / GROUP_STEPS));
    const hasWork = (): boolean => this.#waiting.length > 0;
    for (let group = 0; group < groups; group++) endTurnWith(this.#clock, () => this.#wake(group, groups), hasWork);
  }

  #wake(group: number, groups: number): void {
    const now = this.#clock.now();
    if (group === 0) this.#until = now + SHARE_MS;
    if (now < this.#until) {
      this.#left = Math.ceil(this.#steps / groups);
      for (let woken = 0; woken < GROUP_STEPS; woken++) this.#waiting.shift()?.();
    }
    if (group < groups - 1) return;
    this.#isDue = false;
    if (this.#waiting.length > 0) this.#schedule();
  }
}

/** Runs the task after the input. If work waits for it by then, new connections go first. Otherwise they must not, or many short turns would count as one share. */
export function endTurnWith(clock: TurnClock, task: () => void, hasWork: () => boolean): void {
  clock.afterInput(() => {
    if (!hasWork() || !clock.hold?.(task)) task();
  });
}

/** So many steps are taken between two looks at the clock. */
const GROUP_STEPS = 8;

export interface TurnTaker {
  /** Works for {@link SHARE_MS} at most, and waits again if that was not enough. */
  goOn(): void;
}

/** The part of a clock that turns need. */
export interface TurnClock {
  now(): number;
  afterInput(task: () => void): void;
  /** True if new connections are coming in. It then runs the work a few turns later. */
  hold?(work: () => void): boolean;
}

/** How long one may work in a turn of the event loop. The others wait for two or three times this: what follows from the work, such as sending answers, comes on top. */
export const SHARE_MS = 5;

const LONG_TURN_MS = 30;

/** Learning when a turn ends costs as much as several calls, and most turns are much shorter than this. */
export const WATCH_EVERY_MS = 10;

/** How many handlers may be set going in a row. The clock cannot see what they do once promises settle. With a quarter of a millisecond each, the others wait for about 30 ms. With 64, a connection with 256 calls in flight is 15 % slower. */
export const MOST_DEFERRED = 128;
