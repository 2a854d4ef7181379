/** Makes many calls that wait for a worker's slot, and prints how many bytes each has left in the old generation of the heap. */

import { setFlagsFromString } from 'node:v8';
import { joinCluster } from '../../dist/cluster.js';
import { rawMethod } from '../../dist/index.js';
import { scenarioInput } from './child-scenario.ts';
import { promotedBytes } from './old-generation.ts';

// Optimized code allocates all closures in the young generation, so it would hide the fault after a varying time.
setFlagsFromString('--no-opt');
setFlagsFromString('--no-maglev');

const method = rawMethod('Echo.say', 'unary');
const REQUEST = new Uint8Array(32);
const CALLS = 10_000;

const options = { identity: scenarioInput(), listen: '127.0.0.1:0', closeOnSignal: false };
const services = [{ name: 'Echo', capacity: 16, methods: [{ kind: 'unary', method, handle: (request) => request }] }];
const worker = await joinCluster({ ...options, nodeId: 'worker', tags: { role: 'worker' }, services });
const caller = await joinCluster({ ...options, nodeId: 'caller', seeds: [worker.server.address] });
const channel = caller.workers.channel();

async function makeCalls() {
  let left = CALLS;
  const call = async () => {
    while (left-- > 0) await channel.unary(method, REQUEST);
  };
  await Promise.all(Array.from({ length: 64 }, call));
}

console.log(Math.round((await promotedBytes(makeCalls)) / CALLS));
process.exit();
