// The table `loopback`: what callers notice when real worker processes are killed, hang and restart.
import { setTimeout as sleep } from 'node:timers/promises';
import { joinCluster } from '../../src/cluster.ts';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { BenchProcess } from '../shared/bench-process.ts';
import { formatTable } from '../shared/format.ts';
import { failoverService } from './service.ts';
import type { FailoverCommand } from './worker-process.ts';

type Worker = BenchProcess<FailoverCommand>;

const certificates = await createDevelopmentCertificates();
const identity = { ...certificates.node, ca: certificates.ca.cert };
const gateway = await joinCluster({ identity });
const client = failoverService.client(gateway.workers.channel());
const workers = new Map<string, Worker>();

for (const nodeId of ['w1', 'w2', 'w3']) await start(nodeId);
const rows = [
  ['the worker of a stream is killed, 5 times', await breakStream((worker) => worker.kill())],
  ['it shuts down, 5 times', await breakStream(stop)],
  ['one of 4 workers never answers, after 10 s', await hangOne()],
  ['6 workers restart in turn; calls are not idempotent', await restartAll({ idempotent: false })],
  ['the same with idempotent calls', await restartAll({ idempotent: true })],
];
console.log(formatTable(['what happens', 'what callers notice'], rows));
await Promise.all([...workers.values()].map(stop));
await gateway.close();

/** A new stream each time, because one is given up when two workers crash with it. */
async function breakStream(end: (worker: Worker) => Promise<void>): Promise<string> {
  let [wrong, longestGapMs] = [0, 0];
  for (let round = 0; round < 5; round++) {
    let [expected, lastAt] = [0, Number.POSITIVE_INFINITY];
    let replaced = Promise.resolve();
    for await (const { number, nodeId } of client.count(0, { resume: (_request, last) => last.number + 1 })) {
      if (number !== expected++) wrong++;
      longestGapMs = Math.max(longestGapMs, performance.now() - lastAt);
      lastAt = performance.now();
      if (expected === 300) break;
      if (expected === 100) replaced = replace(nodeId, end);
    }
    await replaced;
  }
  return `${wrong} items lost, repeated or out of order; longest gap ${longestGapMs.toFixed(0)} ms`;
}

async function hangOne(): Promise<string> {
  const load = startLoad({ idempotent: true, workMs: 20 });
  const answeredIn = async (ms: number): Promise<number> => {
    const before = load.answered;
    await sleep(ms);
    return load.answered - before;
  };
  await sleep(1_000);
  const withThree = await answeredIn(10_000);
  const fourth = await start('w4');
  await sleep(1_000);
  await fourth.ask({ kind: 'hang' });
  await sleep(10_000);
  const before = Number(await fourth.ask({ kind: 'hang' }));
  const withFour = await answeredIn(10_000);
  const share = (Number(await fourth.ask({ kind: 'hang' })) - before) / withFour;
  await load.stop();
  await replace('w4', (worker) => worker.kill());
  return `${((100 * withFour) / withThree).toFixed(0)} % of the rate of three; it gets ${(100 * share).toFixed(2)} % of the calls; ${load.failed} fail`;
}

async function restartAll({ idempotent }: { readonly idempotent: boolean }): Promise<string> {
  while (workers.size < 6) await start(`w${workers.size + 1}`);
  const load = startLoad({ idempotent, workMs: 2 });
  while (load.answered + load.failed < 100_000) for (const nodeId of [...workers.keys()]) await replace(nodeId, stop);
  await load.stop();
  return `${load.failed} of ${load.answered + load.failed} calls fail`;
}

/** Keeps 64 calls in flight. */
function startLoad({ idempotent, workMs }: { readonly idempotent: boolean; readonly workMs: number }) {
  let isOver = false;
  const load = {
    answered: 0,
    failed: 0,
    async stop(): Promise<void> {
      isOver = true;
      await Promise.all(callers);
    },
  };
  const noteFailure = (error: unknown): void => {
    if (load.failed++ === 0) console.error(error);
  };
  const callers = Array.from({ length: 64 }, async () => {
    while (!isOver) await client.work(workMs, { idempotent }).then(() => load.answered++, noteFailure);
  });
  return load;
}

async function start(nodeId: string): Promise<Worker> {
  const worker: Worker = new BenchProcess('failover/worker');
  workers.set(nodeId, worker);
  await worker.ask({ kind: 'start', nodeId, identity, seed: gateway.server.address as string });
  return worker;
}

async function stop(worker: Worker): Promise<void> {
  await worker.ask({ kind: 'stop' });
  await worker.end();
}

async function replace(nodeId: string, end: (worker: Worker) => Promise<void>): Promise<void> {
  await end(workers.get(nodeId) as Worker);
  await start(nodeId);
}
