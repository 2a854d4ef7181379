import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { describe, it } from 'node:test';
import { followSignal, LazySignal, onAbort } from '../../../../src/base/util/abort.ts';

describe('waiting for a signal to abort', () => {
  it('takes one listener for any number of tasks, and none when none waits', () => {
    const { signal } = new AbortController();
    const callOffs = Array.from({ length: 100 }, () => onAbort(signal, () => undefined));
    assert.equal(getEventListeners(signal, 'abort').length, 1);
    for (const callOff of callOffs) callOff();
    assert.equal(getEventListeners(signal, 'abort').length, 0);
  });

  it('runs every task once, but not those that were called off', () => {
    const controller = new AbortController();
    const ran: string[] = [];
    const task = (): void => void ran.push('shared');
    onAbort(controller.signal, task);
    onAbort(controller.signal, task);
    onAbort(controller.signal, () => ran.push('called off'))();
    controller.abort();
    controller.abort();
    assert.deepEqual(ran, ['shared', 'shared']);
  });

  it('lets a controller follow, with the reason, also when it is late', () => {
    const leader = new AbortController();
    const [early, separated, late] = [new AbortController(), new AbortController(), new AbortController()];
    followSignal(early, leader.signal);
    followSignal(separated, leader.signal)();
    leader.abort('enough');
    followSignal(late, leader.signal);
    assert.deepEqual([early.signal.reason, separated.signal.aborted, late.signal.reason], ['enough', false, 'enough']);
  });
});

describe('the tasks of a LazySignal', () => {
  it('can be unregistered twice, and after the abort, without harm to the others', () => {
    const signal = new LazySignal();
    const ran = [];
    const [removeA, removeB] = ['a', 'b', 'c'].map((name) => signal.add(() => ran.push(name)));
    removeA();
    removeA();
    signal.abort();
    removeB();
    assert.deepEqual(ran, ['b', 'c']);
  });
});
