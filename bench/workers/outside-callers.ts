import { setTimeout as sleep } from 'node:timers/promises';
import { createPool, type Pool } from '../../src/cluster.ts';
import { createDevelopmentCertificates, type Identity } from '../../src/index.ts';
import { BenchProcess } from '../shared/bench-process.ts';
import { echoMethods } from '../shared/echo-service.ts';
import { formatTable } from '../shared/format.ts';
import { median } from '../shared/statistics.ts';
import type { NodeCommand } from './node-process.ts';

/** Prints the calls a second of a member and of an outside caller. Each has its own process, and they call the same worker in turn. */
export async function compareRates(): Promise<void> {
  const { worker, identity, seeds } = await startWorker(1);
  const member = new BenchProcess<NodeCommand>('workers/node');
  const outside = new BenchProcess<NodeCommand>('workers/node');
  await member.ask({ kind: 'connect', identity, seeds, isMember: true });
  await outside.ask({ kind: 'connect', identity, seeds, isMember: false });
  const rows: string[][] = [];
  for (const inFlight of [1, 64]) {
    const [ofMember, ofOutside]: [number[], number[]] = [[], []];
    for (const caller of [member, outside]) await caller.ask({ kind: 'call', inFlight, ms: WARM_UP_MS });
    for (let round = 0; round < ROUNDS; round++) {
      ofMember.push((await member.ask({ kind: 'call', inFlight, ms: ROUND_MS })) as number);
      ofOutside.push((await outside.ask({ kind: 'call', inFlight, ms: ROUND_MS })) as number);
    }
    const ratio = median(ofOutside.map((rate, round) => rate / (ofMember[round] as number)));
    rows.push([String(inFlight), median(ofMember).toFixed(0), median(ofOutside).toFixed(0), ratio.toFixed(2)]);
  }
  console.log(formatTable(['calls in flight, TLS', 'member, calls/s', 'createPool, calls/s', 'ratio'], rows));
  await Promise.all([worker, member, outside].map((child) => child.kill()));
}

/** Prints the CPU time of a node alone, and with callers that have made one call each and are still connected. */
export async function measureIdleCallers(): Promise<void> {
  const { worker, identity, seeds } = await startWorker(1);
  const cpuPercent = async (): Promise<string> => {
    await sleep(WARM_UP_MS);
    const before = (await worker.ask({ kind: 'cpu' })) as number;
    await sleep(IDLE_MS);
    return ((100 * (((await worker.ask({ kind: 'cpu' })) as number) - before)) / IDLE_MS).toFixed(2);
  };
  const alone = await cpuPercent();
  const pools = Array.from({ length: IDLE_CALLERS }, () => createPool({ seeds, identity }));
  for (const pool of pools) await echo(pool);
  console.log(`A node takes ${alone} % of a core alone, and ${await cpuPercent()} % with ${IDLE_CALLERS} idle callers`);
  await Promise.all(pools.map((pool) => pool.close()));
  await worker.kill();
}

/** Prints the time to a new pool's first response, with a small and a large view. */
export async function timeLargeView(): Promise<void> {
  for (const nodes of [1, 1_000]) {
    const { worker, identity, seeds } = await startWorker(nodes);
    const times: number[] = [];
    for (let round = 0; round < 7; round++) {
      const pool = createPool({ seeds, identity });
      const startedAt = performance.now();
      await echo(pool);
      times.push(performance.now() - startedAt);
      const known = pool.workers.registry.workerCount();
      if (known !== nodes) throw new Error(`Expected ${nodes} workers, got ${known}`);
      await pool.close();
    }
    console.log(`First response with a view of ${nodes}: ${median(times).toFixed(0)} ms`);
    await worker.kill();
  }
}

async function startWorker(
  nodes: number,
): Promise<{ worker: BenchProcess<NodeCommand>; identity: Identity; seeds: string[] }> {
  const { ca, node } = await createDevelopmentCertificates();
  const identity = { cert: node.cert, key: node.key, ca: ca.cert };
  const worker = new BenchProcess<NodeCommand>('workers/node');
  return { worker, identity, seeds: [(await worker.ask({ kind: 'serve', identity, nodes })) as string] };
}

/** Calls the real worker, because a node refuses a call that is meant for one of its listed copies. */
function echo({ workers }: Pool): Promise<unknown> {
  return workers.channel('kind=real').unary(echoMethods.echo, { data: new Uint8Array(64) });
}

const WARM_UP_MS = 3_000;
const ROUNDS = 31;
const ROUND_MS = 200;
const IDLE_CALLERS = 100;
/** Long enough for two keep-alive pings on each connection. */
const IDLE_MS = 30_000;
