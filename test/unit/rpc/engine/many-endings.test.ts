import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type DeadlineEntry, DeadlineTimer, NOT_IN_HEAP } from '../../../../src/base/util/deadlines.ts';
import { DEFAULT_CALL_SETTINGS } from '../../../../src/rpc/engine/call-settings.ts';
import { MemoryAccount, MemoryBudget } from '../../../../src/rpc/engine/memory-budget.ts';
import { ReceiveCredit } from '../../../../src/rpc/engine/receive-credit.ts';
import { UnfinishedMessage, UnfinishedMessages } from '../../../../src/rpc/engine/unfinished-messages.ts';
import { MessageAssembler } from '../../../../src/rpc/engine/whole-message.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';

describe('thousands of calls that end at the same time', () => {
  it('do not look through each other when their requests were incomplete', () => {
    const memory = new MemoryAccount(new MemoryBudget(), () => undefined);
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
    const messages = Array.from(
      { length: 2_000 },
      (_, id) => new Watched(unfinished, undefined as never, id, new MessageAssembler(1_000)),
    );
    for (const message of messages) unfinished.count(message);
    for (const message of messages) unfinished.remove(message);
    assert.ok(looks < 10_000, `${looks} looks at 2,000 messages`);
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
