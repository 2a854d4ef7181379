import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type JoinOptions, joinCluster } from 'rpcnet/cluster';
import { TestNetwork } from 'rpcnet/testing';
import { inferenceService } from './generated/inference/index.ts';
import { routes } from './routes.ts';

test('an answer goes on at another worker when its own dies', async () => {
  // A network in memory: time passes only in network.run and network.advance.
  const network = new TestNetwork();
  const start = (nodeId: string, options: JoinOptions) => network.run(joinCluster({ nodeId, runtime: network.host(nodeId), ...options }));
  let busy = '';
  /** Gets stuck after two tokens, unless it only has to give the rest. */
  const startWorker = (worker: string) => {
    const service = inferenceService({
      async *complete(_prompt, answered = '') {
        busy = worker;
        for (const text of answered === 'one two' ? [' three'] : ['one', ' two']) yield { text, worker };
        if (answered === '') await new Promise(() => {});
      },
    });
    return start(worker, { seeds: ['gateway:4001'], tags: { role: 'worker' }, services: [service] });
  };

  const gateway = await start('gateway', { listen: 'gateway:4001' });
  await startWorker('worker-1');
  await startWorker('worker-2');
  const response = await network.run(routes(gateway).fetch(new Request('http://gateway/complete?prompt=count')));
  const answer = response.text();
  await network.advance(1_000);
  network.crash(busy);
  assert.deepEqual((await network.run(answer)).match(/one|two|three/g), ['one', 'two', 'three']);
});
