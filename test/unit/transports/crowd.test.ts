import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import { describe, it } from 'node:test';
import type { TLSSocket } from 'node:tls';
import { Crowd, ReadPacer } from '../../../src/transports/tls/read-pacer.ts';
import { Dice } from '../../fuzz/dice.ts';

describe('the TLS sockets of one address', () => {
  it('are all read again after a rush, also if records that were buffered come while they are parked', async (t) => {
    let now = 0;
    t.mock.method(performance, 'now', () => now);
    const dice = new Dice(1);
    const crowd = new Crowd();
    const parked = new Set<number>();
    const pacers = Array.from({ length: 12 }, (_, id) => {
      const _handle = { reading: true, readStop: () => parked.add(id), readStart: () => parked.delete(id) };
      return new ReadPacer(Object.assign(new EventEmitter(), { _handle }) as unknown as TLSSocket, crowd, () => undefined);
    });
    const nextTurn = (): Promise<void> => new Promise(setImmediate);
    let rushes = 0;
    for (let round = 0; round < 200; round++) {
      for (let records = dice.below(10); records > 0; records--) {
        dice.pick(pacers).countRecord(10_000);
        now += dice.pick([0, 60]);
        await (dice.chance(0.3) ? nextTurn() : Promise.resolve().then(() => new Promise(process.nextTick)));
      }
      if (parked.size > 0) rushes++;
      for (let turn = 0; turn < 6; turn++) await nextTurn();
      assert.deepEqual([...parked], []);
    }
    assert.ok(rushes > 50, `${rushes} rushes`);
  });
});
