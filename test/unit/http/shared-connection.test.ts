import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RequestBodies } from '../../../src/http/request-bodies.ts';
import { SharedConnection } from '../../../src/http/shared-connection.ts';
import type { Channel } from '../../../src/rpc/channel.ts';
import { Turns } from '../../../src/util/turns.ts';
import { Deferred } from '../../../src/util/wait.ts';

const MIB = 1024 * 1024;

describe('the requests of an HTTP/2 connection', () => {
  it('start in turns, unless their client has left', () => {
    const { connection, responses, started, turn } = start(40);
    assert.equal(started.length, 16);
    connection.remove(responses[20] as object);
    turn();
    assert.equal(started.length, 32);
    turn();
    assert.equal(started.length, 39);
  });

  it('keep a complete body that waits for its turn while newer ones arrive', async () => {
    const turns = new Turns({ now: () => 0, afterInput: (goOn) => void setImmediate(goOn) });
    const [connection, bodies] = [new SharedConnection(UNUSED, turns, 15_000), new RequestBodies(MIB, Number.POSITIVE_INFINITY, turns)];
    const [bytes, response] = [Buffer.from(JSON.stringify('x'.repeat(10_000))), {}];
    const busy = new Deferred<void>();
    void connection.largeJobs.run(() => busy.promise);
    connection.add(response, () => undefined);
    const sender = { left: new AbortController().signal, shared: { connection, response } };
    const first = bodies.read(bodies.receive([bytes], undefined, connection), sender, async (json) => String(json).length);
    await new Promise(setImmediate);
    await bodies.receive([bytes], undefined, connection).size;
    busy.resolve();
    assert.equal(await first, 10_000);
  });

  it('wait while much is unread', () => {
    const { connection, responses, started, turn } = start(20);
    connection.hold(responses[0] as object, 17 * MIB);
    turn();
    assert.equal(started.length, 16);
    connection.remove(responses[0] as object);
    assert.equal(started.length, 20);
  });

  it('get no room for their answers while far too much is unread', () => {
    const { connection, responses } = start(4);
    assert.deepEqual(
      responses.map((response) => connection.hold(response, 20 * MIB)),
      [true, true, true, false],
    );
    connection.hold(responses[0] as object, 0);
    assert.equal(connection.hold(responses[3] as object, 20 * MIB), true);
  });
});

const UNUSED = {} as Channel;

function start(count: number) {
  const tasks: (() => void)[] = [];
  const connection = new SharedConnection(UNUSED, new Turns({ now: () => 0, afterInput: (task) => void tasks.push(task) }), 32 * MIB);
  const responses: object[] = Array.from({ length: count }, () => ({}));
  const started: object[] = [];
  for (const response of responses) connection.add(response, () => void started.push(response));
  return { connection, responses, started, turn: () => tasks.shift()?.() };
}
