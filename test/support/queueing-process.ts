// A member of a cluster that queues large calls in one loop, which blocks it until `stopFile`
// exists. It then prints how the calls have ended.
import { existsSync } from 'node:fs';
import { joinCluster } from '../../src/cluster.ts';
import { scenarioInput } from './child-scenario.ts';

const { options, stopFile } = scenarioInput();
const node = await joinCluster({ ...options, nodeId: 'caller' });
const save = () =>
  node.workers.callWorker('Store.save', Buffer.alloc(20_000), undefined, { timeoutMs: 0 }).then(
    () => 'OK',
    (error) => error.code,
  );
await save();
const calls = [];
const neverChanges = new Int32Array(new SharedArrayBuffer(4));
while (!existsSync(stopFile)) {
  calls.push(save());
  Atomics.wait(neverChanges, 0, 0, 50);
}
console.log(JSON.stringify({ outcomes: [...new Set(await Promise.all(calls))] }));
