import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { AdaptiveLimit } from '../../../../src/rpc/engine/adaptive-limit.ts';
import { FakeClock, seededRandom } from '../../../../src/testing/fake-clock.ts';

describe('AdaptiveLimit', () => {
  it('soon forgets a low limit that a stranger has taught it with quick calls', () => {
    const limit = new AdaptiveLimit();
    let now = 0;
    const call = (count: number, ms: number): void => {
      for (let i = 0; i < count; i++, now += ms) limit.recordDuration(now, now + ms);
    };
    call(150, 0.2);
    for (let round = 0; round < 14; round++) {
      limit.recordLimitReached();
      call(12, 500);
      call(188, 0.2);
    }
    assert.equal(limit.max, 1);
    call(20, 11_000);
    assert.equal(limit.max, 4);
    call(100, 11_000);
    assert.equal(limit.max, 8);
  });

  for (const seed of [1, 2, 3]) {
    it(`settles a little above what the service can work on, however much calls differ (seed ${seed})`, () => {
      for (const places of [2, 8, 100]) {
        const service = new Service(places, seed);
        service.run(20_000);
        const limits = service.run(20_000).limits;
        const average = limits.reduce((sum, limit) => sum + limit, 0) / limits.length;
        assert.ok(average > places && average < 2.5 * places, `${places} places, and a limit of ${average}`);
      }
    });
  }

  it('keeps the service busy', () => {
    const service = new Service(8, 1);
    service.run(20_000);
    const { ended, tookMs } = service.run(50_000);
    // 8 places, calls of 10 ms on average.
    const share = ended / ((tookMs / 10) * 8);
    assert.ok(share > 0.9, `${share}`);
  });

  it('follows a service that becomes slower or faster', () => {
    const service = new Service(40, 1);
    // The limit keeps oscillating, so its value at a single moment says little.
    const averageLimit = () => {
      const { limits } = service.run(10_000);
      return limits.reduce((sum, limit) => sum + limit, 0) / limits.length;
    };
    service.run(30_000);
    service.places = 10;
    service.run(10_000);
    const low = averageLimit();
    assert.ok(low < 30, `${low}`);
    service.places = 40;
    service.run(40_000);
    const high = averageLimit();
    assert.ok(high > 30, `${high}`);
  });

  it('does not collapse when calls become longer without waiting for each other', () => {
    const service = new Service(10_000, 1);
    service.run(150);
    service.meanMs = 100;
    const lowest = Math.min(...service.run(3_000).limits);
    assert.ok(lowest >= 4, `${lowest}`);
  });

  it('falls to 8 while all calls time out, and no further', () => {
    const limit = new AdaptiveLimit();
    for (let i = 0; i < 5_000; i++) {
      limit.recordLimitReached();
      limit.recordDuration(i * 30_000, (i + 1) * 30_000, true);
    }
    assert.ok([4, 8].includes(limit.max), `${limit.max}`);
  });

  it('does not grow until slow calls time out while quick ones go on', () => {
    const limit = new AdaptiveLimit();
    let most = 0;
    for (let i = 0; i < 20_000; i++) {
      const ms = i % 4 === 0 ? 2_000 * limit.max : 2;
      limit.recordLimitReached();
      limit.recordDuration(i * 30_000, i * 30_000 + Math.min(ms, 30_000), ms > 30_000);
      most = Math.max(most, limit.max);
    }
    assert.ok(most < 20, `${most}, and calls time out above 15`);
  });

  it('is not cut because half of the calls hang', () => {
    const limit = new AdaptiveLimit();
    for (let i = 0; i < 5_000; i++) {
      limit.recordLimitReached();
      limit.recordDuration(i * 2_000, i * 2_000 + (i % 2 === 0 ? 100 : 2_000), i % 2 === 1);
    }
    assert.ok(limit.max > 16, `${limit.max}`);
  });

  it('stays as it is while it is not reached', () => {
    const limit = new AdaptiveLimit();
    for (let i = 0; i < 10_000; i++) limit.recordDuration(i, i + (i % 7));
    assert.ok([8, 16].includes(limit.max), `${limit.max}`);
  });
});

/** Handles so many calls at once, and lets the others wait. There are always more callers than the limit allows. */
class Service {
  readonly limit = new AdaptiveLimit();
  places: number;
  meanMs = 10;
  readonly #clock = new FakeClock();
  readonly #random;
  readonly #waiting: number[] = [];
  #inFlight = 0;
  #working = 0;
  #ended = 0;

  constructor(places: number, seed: number) {
    this.places = places;
    this.#random = seededRandom(seed);
  }

  run(calls: number): { ended: number; tookMs: number; limits: number[] } {
    const startedAt = this.#clock.now();
    const limits: number[] = [];
    const until = this.#ended + calls;
    this.#admit();
    while (this.#ended < until) {
      this.#clock.advance((this.#clock.nextDueAt ?? 0) - this.#clock.now());
      limits.push(this.limit.max);
    }
    return { ended: calls, tookMs: this.#clock.now() - startedAt, limits };
  }

  #admit(): void {
    while (this.#inFlight < this.limit.max) {
      this.#inFlight++;
      this.#waiting.push(this.#clock.now());
    }
    this.limit.recordLimitReached();
    while (this.#working < this.places && this.#waiting.length > 0) this.#work(this.#waiting.shift() as number);
  }

  #work(startedAt: number): void {
    this.#working++;
    // Exponentially distributed.
    this.#clock.schedule(-this.meanMs * Math.log(1 - this.#random.next()), () => {
      this.#working--;
      this.#inFlight--;
      this.#ended++;
      this.limit.recordDuration(startedAt, this.#clock.now());
      this.#admit();
    });
  }
}
