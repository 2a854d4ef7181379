import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { EndedStream, EndedStreams } from '../../../../src/pool/attempts/ended-streams.ts';

/** Lets a test run the tasks of `afterInput` one by one. */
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
  return { add, cleaned, tasks, runTask: () => tasks.shift()() };
}

describe('the cleanup of ended streams', () => {
  it('takes one task for all streams, and skips those whose readers have reached the end', () => {
    const { add, cleaned, tasks, runTask } = start();
    add('a');
    add('b').cancel();
    add('c');
    runTask();
    assert.deepEqual([cleaned, tasks], [['a', 'c'], []]);
  });

  it('waits again for the reader of a stream that ends meanwhile', () => {
    const { add, cleaned, runTask } = start();
    add('a', () => add('b'));
    runTask();
    assert.deepEqual(cleaned, ['a']);
    runTask();
    assert.deepEqual(cleaned, ['a', 'b']);
  });

  it('continues with the other streams after one has thrown', () => {
    const { add, cleaned, runTask } = start();
    add('a', () => assert.fail('a listener has thrown'));
    add('b');
    assert.throws(runTask, /a listener has thrown/);
    runTask();
    assert.deepEqual(cleaned, ['a', 'b']);
  });
});
