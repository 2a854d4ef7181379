import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Deferred, waitFor } from '../../../../src/base/util/wait.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';

describe('a wait with limits', () => {
  it('tells that the promise resolved, and leaves no timer', async () => {
    const clock = new FakeClock();
    const ready = new Deferred<void>();
    const outcome = waitFor(ready.promise, { clock, ms: 100 });
    ready.resolve();
    assert.equal(await outcome, 'done');
    assert.equal(clock.pending, 0);
  });

  it('tells that the time is up', async () => {
    const clock = new FakeClock();
    const outcome = waitFor(new Promise(() => undefined), { clock, ms: 100 });
    clock.advance(100);
    assert.equal(await outcome, 'timeout');
  });

  it('tells that the signal was aborted, before or during the wait', async () => {
    const clock = new FakeClock();
    const abort = new AbortController();
    const outcome = waitFor(undefined, { clock, ms: 100, signal: abort.signal });
    abort.abort();
    assert.equal(await outcome, 'aborted');
    assert.equal(await waitFor(undefined, { clock, ms: 100, signal: abort.signal }), 'aborted');
    assert.equal(clock.pending, 0);
  });

  it('fails as the promise does', async () => {
    await assert.rejects(waitFor(Promise.reject(new Error('lost')), { clock: new FakeClock() }), /lost/);
  });
});
