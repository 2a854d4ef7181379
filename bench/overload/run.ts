// npm run bench -- overload: three processes at twice their capacity, and the heap that a waiting call takes.
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { setTimeout } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { joinCluster } from '../../src/cluster.ts';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { Orders, SLOTS, Stock } from './services.ts';

const WORK_MS = 200;
const WARM_UP_MS = 8_000;
const MEASURED_MS = 20_000;

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;
const certificates = await createDevelopmentCertificates();
const identity = { cert: certificates.node.cert, key: certificates.node.key, ca: certificates.ca.cert };
const node = await joinCluster({ identity, listen: '127.0.0.1:0' });
const workers = ['stock', 'orders'].map((nodeId) => {
  const worker = fork(new URL('worker.js', import.meta.url));
  worker.send({ nodeId, identity, seeds: [node.server.address] });
  return worker;
});
try {
  console.log(`At twice the capacity, ${(await measureGoodput()).toFixed(2)} of it succeeds`);
  for (const count of [10_000, 100_000])
    console.log(`Each of ${count} waiting calls takes ${await measureBytes(count)} bytes`);
} finally {
  await node.close();
  for (const worker of workers) worker.kill();
}

async function measureGoodput(): Promise<number> {
  const orders = node.client(Orders);
  await orders.run(1);
  const perMs = SLOTS / WORK_MS / 2;
  const from = performance.now() + WARM_UP_MS;
  const calls: Promise<boolean>[] = [];
  for (let at = performance.now(); at < from + MEASURED_MS; at += Math.log(1 / (1 - Math.random())) / (2 * perMs)) {
    await setTimeout(Math.max(at - performance.now(), 0));
    const counts = (sum: number): boolean => {
      assert.equal(sum, 2 * WORK_MS);
      return performance.now() >= from && performance.now() < from + MEASURED_MS;
    };
    calls.push(orders.run(WORK_MS, { timeoutMs: 10 * WORK_MS }).then(counts, () => false));
  }
  return (await Promise.all(calls)).filter(Boolean).length / MEASURED_MS / perMs;
}

/** The calls share a signal, which ends them. */
async function measureBytes(count: number): Promise<number> {
  const stock = node.client(Stock);
  const controller = new AbortController();
  collectGarbage();
  const before = process.memoryUsage().heapUsed;
  const calls = Promise.allSettled(
    Array.from({ length: count }, () => stock.run(60_000, { signal: controller.signal })),
  );
  await setTimeout(100);
  collectGarbage();
  const bytes = (process.memoryUsage().heapUsed - before) / node.workers.stats().waitingCalls;
  controller.abort();
  await calls;
  return Math.round(bytes);
}
