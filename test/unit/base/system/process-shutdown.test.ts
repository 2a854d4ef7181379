import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ProcessShutdown } from '../../../../src/base/system/process-shutdown.ts';
import { Deferred } from '../../../../src/base/util/wait.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';
import { FakeProcess } from '../../../support/fake-process.ts';

function start(): {
  target: FakeProcess;
  clock: FakeClock;
  shutdown: ProcessShutdown;
  closed: Deferred<void>;
  remove: () => void;
} {
  const [target, clock, closed] = [new FakeProcess(), new FakeClock(), new Deferred<void>()];
  const shutdown = new ProcessShutdown(target as unknown as NodeJS.Process, clock);
  return { target, clock, shutdown, closed, remove: shutdown.add(() => closed.promise) };
}

const settled = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

describe('a process that gets a signal', () => {
  for (const signal of ['SIGTERM', 'SIGINT'])
    it(`${signal} ends when everything is closed, with its own exit code`, async () => {
      const { target, shutdown, closed } = start();
      const other = new Deferred<void>();
      shutdown.add(() => other.promise);
      target.emit(signal, signal);
      closed.resolve();
      await settled();
      assert.deepEqual(target.exits, []);
      other.resolve();
      await settled();
      assert.deepEqual(target.exits, [undefined]);
    });

  it('ends at once at the next one, but not if npm only repeats the first', () => {
    const { target, clock } = start();
    target.emit('SIGINT', 'SIGINT');
    clock.advance(400);
    target.emit('SIGINT', 'SIGINT');
    assert.deepEqual(target.exits, []);
    clock.advance(200);
    target.emit('SIGINT', 'SIGINT');
    assert.deepEqual(target.exits, [130]);
  });

  it('is left to end by itself if it has a listener of its own, for 30 s', async () => {
    const { target, clock, closed } = start();
    target.once('SIGTERM', () => undefined);
    target.emit('SIGTERM', 'SIGTERM');
    closed.resolve();
    await settled();
    clock.advance(29_000);
    assert.deepEqual(target.exits, []);
    clock.advance(1_000);
    assert.deepEqual(target.exits, [undefined]);
  });

  it('finishes its calls although its own listener sends the signal again', async () => {
    const { target, clock, closed } = start();
    target.once('SIGTERM', () => undefined);
    target.emit('SIGTERM', 'SIGTERM');
    clock.advance(2_000);
    target.emit('SIGTERM', 'SIGTERM');
    await settled();
    assert.deepEqual(target.exits, []);
    closed.resolve();
    await settled();
    assert.deepEqual(target.exits, [undefined]);
  });

  it('waits for its beforeExit listeners', async () => {
    const { target, closed } = start();
    const flushed = new Deferred<void>();
    target.once('beforeExit', () => flushed.promise);
    target.emit('SIGTERM', 'SIGTERM');
    closed.resolve();
    await settled();
    assert.deepEqual(target.exits, []);
    flushed.resolve();
    await settled();
    assert.deepEqual(target.exits, [undefined]);
  });

  it('is left alone when nothing is open', () => {
    const { target, remove } = start();
    assert.equal(target.listenerCount('SIGINT'), 1);
    remove();
    assert.deepEqual([target.listenerCount('SIGINT'), target.listenerCount('SIGTERM')], [0, 0]);
  });
});
