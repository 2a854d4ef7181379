// The CPU time for a gigabyte in chunks of 64 KiB: RpcNet beside HTTPS and grpc-js, on loopback.
import assert from 'node:assert/strict';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { percentile } from '../cluster/percentile.ts';
import { BenchProcess } from '../shared/bench-process.ts';
import { formatRatio, formatTable } from '../shared/format.ts';
import { describeMachine, pinnedVersions } from '../shared/machine.ts';
import { median } from '../shared/statistics.ts';
import type { LibraryName, TransferCommand } from './transfer-process.ts';

export interface CpuPlan {
  readonly rounds: number;
  /** The size of one transfer. */
  readonly bytes: number;
}

type Direction = 'download' | 'upload';

interface Pair {
  readonly library: LibraryName;
  readonly client: BenchProcess<TransferCommand>;
  readonly server: BenchProcess<TransferCommand>;
}

const PEERS: readonly LibraryName[] = ['HTTPS', 'grpc-js'];
const LIBRARIES: readonly LibraryName[] = [
  'RpcNet on QUIC',
  'RpcNet on QUIC, loopback datagrams',
  'RpcNet on TLS',
  ...PEERS,
];
const WARM_UP_ROUNDS = 2;
const TRANSFER_TIMEOUT_MS = 120_000;

/** Measures all libraries in both directions, and prints the table. */
export async function printTransferCpu(plan: CpuPlan): Promise<void> {
  const machine = describeMachine();
  const { ca, node } = await createDevelopmentCertificates();
  const start = (): BenchProcess<TransferCommand> => new BenchProcess('files/transfer');
  const pairs = LIBRARIES.map((library) => ({ library, client: start(), server: start() }));
  try {
    for (const { library, client, server } of pairs) {
      const port = (await server.ask({ kind: 'serve', library, cert: node.cert, key: node.key })) as number;
      await client.ask({ kind: 'connect', library, port, ca: ca.cert });
    }
    const rows = [...(await compare(pairs, 'download', plan)), ...(await compare(pairs, 'upload', plan))];
    console.log(`\n${machine.cores} cores, Node.js ${machine.node}, load ${machine.loadBefore.toFixed(1)} before.`);
    console.log(`RpcNet ${machine.rpcnet} and grpc-js ${pinnedVersions(['@grpc/grpc-js'])['@grpc/grpc-js']}.`);
    console.log(
      `CPU of client and server: medians of ${plan.rounds} rounds of ${plan.bytes / 1e6} MB, with the middle half of the ratios.\n`,
    );
    console.log(
      formatTable(['transfer', 'library', 'CPU for a gigabyte', ...PEERS.map((peer) => `ratio to ${peer}`)], rows),
    );
  } finally {
    await Promise.all(pairs.flatMap(({ client, server }) => [client.end(), server.end()]));
  }
}

/** Returns a row for each library. Ratios are taken within a round. */
async function compare(pairs: readonly Pair[], direction: Direction, plan: CpuPlan): Promise<string[][]> {
  const seconds = await measureRounds(pairs, direction, plan);
  return [...seconds].map(([library, own]) => {
    const ratioCells = PEERS.map((peer) => {
      if (peer === library) return '';
      const ratios = own.map((value, round) => value / (seconds.get(peer)?.[round] as number));
      const range = [0.25, 0.75].map((share) => formatRatio(percentile(ratios, share))).join(' to ');
      return `${formatRatio(median(ratios))} (${range})`;
    });
    return [direction, library, `${median(own).toFixed(2)} s`, ...ratioCells];
  });
}

/**
 * Returns each library's CPU seconds for a gigabyte, round by round. A round counts from the end of
 * the library's previous transfer, so garbage collection that outlasts a transfer is included.
 */
async function measureRounds(
  pairs: readonly Pair[],
  direction: Direction,
  { rounds, bytes }: CpuPlan,
): Promise<Map<LibraryName, number[]>> {
  const tallies = pairs.map((pair) => ({ ...pair, usedUs: 0, seconds: [] as number[] }));
  for (let round = -WARM_UP_ROUNDS; round < rounds; round++) {
    for (const tally of round % 2 === 0 ? tallies : [...tallies].reverse()) {
      const { library, client, server } = tally;
      const received = await client.ask({ kind: direction, bytes }, TRANSFER_TIMEOUT_MS);
      assert.equal(received, bytes, `Expected ${bytes} bytes in the ${direction} of ${library}, got ${received}`);
      const usedUs =
        ((await client.ask({ kind: 'usage' })) as number) + ((await server.ask({ kind: 'usage' })) as number);
      if (round >= 0) tally.seconds.push((usedUs - tally.usedUs) / 1e6 / (bytes / 1e9));
      tally.usedUs = usedUs;
    }
  }
  return new Map(tallies.map(({ library, seconds }) => [library, seconds]));
}
