import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type JoinOptions, joinCluster } from 'rpcnet/cluster';
import { TestNetwork } from 'rpcnet/testing';
import { GreetingClient, greetingService } from './generated/greeting/index.ts';
import { greeter } from './greeter.ts';

test('another worker answers when one dies', async () => {
  // A network in memory: time passes only in network.run.
  const network = new TestNetwork();
  function start(nodeId: string, options: JoinOptions) {
    return network.run(joinCluster({ nodeId, runtime: network.host(nodeId), ...options }));
  }
  function startWorker(nodeId: string) {
    const services = [greetingService(greeter(nodeId))];
    return start(nodeId, { seeds: ['gateway:4001'], tags: { role: 'worker' }, services });
  }

  const gateway = await start('gateway', { listen: 'gateway:4001' });
  const greeting = gateway.client(GreetingClient);
  await startWorker('worker-1');
  assert.equal(await network.run(greeting.greet('Ada')), 'Hello, Ada! This is worker-1.');
  await startWorker('worker-2');
  network.crash('worker-1');
  assert.equal(await network.run(greeting.greet('Ada')), 'Hello, Ada! This is worker-2.');
});
