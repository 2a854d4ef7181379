import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { DEFAULT_CALL_SETTINGS } from '../../../src/call/call-settings.ts';
import { MemoryBudget } from '../../../src/call/memory-budget.ts';
import { ReceiveCredit } from '../../../src/call/receive-credit.ts';
import type { ServerCall } from '../../../src/call/server-call.ts';
import { MessageAssembler, UnfinishedMessage, UnfinishedMessages } from '../../../src/call/whole-message.ts';
import type { CallContext, MethodRegistration } from '../../../src/rpc/service.ts';
import { FakeClock } from '../../../src/testing/fake-clock.ts';
import { type DeadlineEntry, DeadlineTimer, NOT_IN_HEAP } from '../../../src/util/deadlines.ts';
import { FrameFlag } from '../../../src/wire/frame.ts';
import { rawMethod } from '../../../src/wire/method.ts';
import { CallPair, helloFrame, requestFrame } from '../../support/call-pair.ts';

describe('thousands of calls that end at the same time', () => {
  it('do not look through each other when their requests were incomplete', () => {
    const memory = new MemoryBudget().open(() => undefined);
    const owner = { grant: () => undefined, countCalls: () => 1, onExhausted: () => undefined };
    const credit = new ReceiveCredit({ settings: DEFAULT_CALL_SETTINGS, memory, clock: new FakeClock(), owner });
    const unfinished = new UnfinishedMessages(credit);
    let looks = 0;
    class Watched extends UnfinishedMessage {
      get isHeldBack(): boolean {
        looks++;
        return false;
      }
      releaseCredit(): void {}
    }
    const messages = Array.from({ length: 2_000 }, (_, id) => new Watched(unfinished, undefined as never, id, new MessageAssembler(1_000)));
    for (const message of messages) unfinished.count(message);
    for (const message of messages) unfinished.remove(message);
    assert.ok(looks < 10_000, `${looks} looks at 2,000 messages`);
  });

  it('have their handlers stopped over several turns when the connection ends', () => {
    const wait = rawMethod('Slow.stop');
    let stopped = 0;
    const handle = (_: Uint8Array, { signal }: CallContext): Promise<Uint8Array> => {
      signal.addEventListener('abort', () => {
        stopped++;
        pair.wire.workedMs += 0.1;
      });
      return new Promise(() => undefined);
    };
    const pair = new CallPair({ isClientRaw: true, handlers: [{ kind: 'unary', method: wait, handle } as MethodRegistration] });
    pair.toServer(helloFrame());
    for (let id = 1; id <= 500; id++) pair.toServer(requestFrame(wait, [id, FrameFlag.DATA]));
    pair.wire.run();
    pair.wire.clock.advance(250);
    pair.wire.run();
    pair.wire.server.lose();
    assert.ok(stopped > 0 && stopped < 100, `${stopped} were stopped at once`);
    pair.wire.run();
    assert.deepEqual([stopped, pair.server.inFlight, pair.load.inFlight], [500, 0, 0]);
  });

  it('are failed over several turns when their requests have stalled', () => {
    const method = rawMethod('Slow.take');
    const pair = new CallPair({ isClientRaw: true, handlers: [{ kind: 'unary', method, handle: () => Buffer.alloc(0) }] });
    pair.toServer(helloFrame());
    for (let id = 1; id <= 1_000; id++) pair.toServer(requestFrame(method, [id, FrameFlag.DATA | FrameFlag.MORE]));
    pair.wire.run();
    const leftAfterTurn = new Set<number>();
    for (let id = 1; id <= 1_000; id++) {
      const call = pair.server.find(id) as ServerCall;
      call.onCancelled = () => {
        pair.wire.workedMs += 0.1;
        pair.wire.clock.afterInput(() => leftAfterTurn.add(pair.server.inFlight));
      };
    }
    for (let second = 0; second < 80; second++) {
      pair.toServer(Buffer.from([0, 0, 99, 0, 0, 0, 0, 0]));
      pair.wire.clock.advance(1_000);
      pair.wire.run();
    }
    assert.ok(leftAfterTurn.size > 10 && leftAfterTurn.has(0), `${[...leftAfterTurn]} were left`);
  });

  it('reach their deadline over several turns', () => {
    const clock = new FakeClock();
    let workedMs = 0;
    const timers: (() => void)[] = [];
    const timer = new DeadlineTimer({
      now: () => clock.now() + workedMs,
      schedule: (_, task) => {
        timers.push(task);
        return { cancel: () => undefined };
      },
    });
    let ended = 0;
    const entry = (): DeadlineEntry => ({
      deadlineAt: 0,
      heapIndex: NOT_IN_HEAP,
      onDeadline() {
        ended++;
        workedMs += 0.1;
      },
    });
    for (let i = 0; i < 1_000; i++) timer.add(entry());
    timers.shift()?.();
    assert.ok(ended > 0 && ended < 100, `${ended} ended at once`);
    while (timers.length > 0) timers.shift()?.();
    assert.equal(ended, 1_000);
  });
});
