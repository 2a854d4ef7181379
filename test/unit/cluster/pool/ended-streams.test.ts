import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { EndedStream, EndedStreams } from '../../../../src/cluster/pool/ended-streams.ts';

/** Lets a test run the turns of the event loop one by one. */
function start() {
  const tasks = [];
  const streams = new EndedStreams({ afterInput: (task) => tasks.push(task) });
  const cleaned = [];
  const add = (name, action = () => undefined) => {
    const stream = new EndedStream(() => {
      cleaned.push(name);
      action();
    });
    streams.add(stream);
    return stream;
  };
  return { add, cleaned, tasks, runTurn: () => tasks.shift()() };
}

describe('the cleanup of ended streams', () => {
  it('takes one task for all streams, and skips those whose readers have reached the end', () => {
    const { add, cleaned, tasks, runTurn } = start();
    add('a');
    add('b').cancel();
    add('c');
    runTurn();
    assert.deepEqual([cleaned, tasks], [['a', 'c'], []]);
  });

  it('gives the reader of a stream that ends meanwhile its own turn', () => {
    const { add, cleaned, runTurn } = start();
    add('a', () => add('b'));
    runTurn();
    assert.deepEqual(cleaned, ['a']);
    runTurn();
    assert.deepEqual(cleaned, ['a', 'b']);
  });

  it('continues with the other streams after one has thrown', () => {
    const { add, cleaned, runTurn } = start();
    add('a', () => assert.fail('a listener has thrown'));
    add('b');
    assert.throws(runTurn, /a listener has thrown/);
    runTurn();
    assert.deepEqual(cleaned, ['a', 'b']);
  });
});
