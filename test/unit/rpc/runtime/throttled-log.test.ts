import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ThrottledLog } from '../../../../src/rpc/runtime/throttled-log.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';
import { garbageCollector } from '../../../support/collect-garbage.ts';

describe('a log of what clients do wrong', () => {
  it('does not keep the huge texts that its keys were cut from', () => {
    const log = (): void => undefined;
    const repeated = new ThrottledLog({
      clock: new FakeClock(),
      logger: { debug: log, info: log, warn: log, error: log },
    });
    const note = (text: string): void =>
      repeated.note('error', 'a handler failed', { key: text.slice(0, 200), fields: () => ({}) });
    const collect = garbageCollector();
    collect();
    const before = process.memoryUsage().heapUsed;
    for (let i = 0; i < 50; i++) note(String(i).padEnd(1_000_000, 'x'));
    collect();
    const keptBytes = process.memoryUsage().heapUsed - before;
    note('the log is still in use');
    assert.ok(keptBytes < 10_000_000, `${keptBytes} bytes`);
  });

  it('has at most 100 lines a minute for a message, also when each client is another one', () => {
    const clock = new FakeClock();
    let lines = 0;
    const log = (): void => void lines++;
    const repeated = new ThrottledLog({ clock, logger: { debug: log, info: log, warn: log, error: log } });
    const note = (key: string): void => repeated.note('warn', 'the protocol was broken', { key, fields: () => ({}) });
    for (let i = 0; i < 1_000; i++) note(`client ${i}`);
    assert.equal(lines, 100);
    repeated.note('error', 'a handler failed', { key: 'Shop.buy', fields: () => ({}) });
    assert.equal(lines, 101, 'other messages are not crowded out');
    clock.advance(60_000);
    note('client 1001');
    assert.equal(lines, 102);
  });
});
