import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { StalledStreams } from '../../../src/http/stalled-streams.ts';
import { TestNetwork } from '../../../src/testing.ts';

describe('streams whose clients do not read', () => {
  it('are cancelled, the oldest first, before they fill the share of the gateway at its service', async () => {
    const { network, stall, cancelled } = started();
    for (let id = 0; id < 30; id++) await stall(id, MEBIBYTE);
    await network.advance(900);
    assert.deepEqual(cancelled, []);
    await network.advance(1_200);
    assert.deepEqual(cancelled, [5, 4, 3, 2, 1, 0]);
  });

  it('have a limit for each connection, which spares those of others', async () => {
    const { network, stall, cancelled } = started();
    const connection = {};
    await stall(0, 100, {});
    for (let id = 1; id <= 65; id++) await stall(id, 100, connection);
    await network.advance(2_100);
    assert.deepEqual(cancelled, [2, 1]);
  });

  it('do not include those that are read slowly', async () => {
    const { network, stall, cancelled } = started();
    const streams = await Promise.all(Array.from({ length: 30 }, (_, id) => stall(id, MEBIBYTE)));
    for (let round = 0; round < 100; round++) {
      await network.advance(900);
      await Promise.all(streams.map((stream) => stream.next()));
    }
    assert.deepEqual(cancelled, []);
  });
});

function started() {
  const network = new TestNetwork();
  const stalled = new StalledStreams(network.clock);
  const cancelled: number[] = [];
  async function* events(bytes: number): AsyncGenerator<string> {
    for (;;) yield 'x'.repeat(bytes);
  }
  const stall = async (id: number, bytes: number, connection?: object): Promise<AsyncGenerator<string>> => {
    const stream = stalled.watch(events(bytes), { connection, cancel: () => void cancelled.push(id) });
    await stream.next();
    return stream;
  };
  return { network, stall, cancelled };
}

const MEBIBYTE = 1024 * 1024;
