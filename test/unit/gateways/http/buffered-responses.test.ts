import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { BufferedResponses } from '../../../../src/gateways/http/buffered-responses.ts';

const MIB = 2 ** 20;

function start() {
  const clock = { ms: 0, now: () => clock.ms };
  const dropped: string[] = [];
  return { clock, dropped, responses: new BufferedResponses<string>(64 * MIB, clock, (name) => dropped.push(name)) };
}

describe('unread responses of a gateway', () => {
  it('are dropped above the limit only after a minute without progress', () => {
    const { clock, dropped, responses } = start();
    for (const name of ['reading', 'stalled', 'done']) responses.hold(name, 40 * MIB);
    clock.ms = 59_000;
    responses.hold('reading', 40 * MIB);
    responses.hold('done', 0);
    assert.deepEqual(dropped, []);
    clock.ms = 61_000;
    responses.hold('reading', 40 * MIB);
    assert.deepEqual(dropped, ['stalled']);
  });

  it('never take more than the ceiling', () => {
    const { dropped, responses } = start();
    for (const name of ['first', 'second', 'third']) responses.hold(name, 400 * MIB);
    assert.deepEqual(dropped, ['first']);
  });
});
