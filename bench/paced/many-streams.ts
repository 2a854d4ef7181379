// npm run bench -- streams: one gateway holds 1,000 and then 10,000 streams that each get a token a second.
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { createDevelopmentCertificates } from '../../src/index.ts';
import { formatBytes, formatRate, formatTable, formatTime } from '../shared/format.ts';
import type { MemoryUse } from '../shared/memory.ts';
import { Stack } from './stack.ts';

const PAUSE_MS = 1_000;
const [FEW, MANY] = [1_000, 10_000];
const SAMPLES = 5;
const WARM_UP = { streams: 300, pauseMs: 20, ms: 3_000 };

const { values } = parseArgs({ options: { seconds: { type: 'string', default: '300' } } });
const sampleMs = (Number(values.seconds) * 1_000) / SAMPLES;
if (!(sampleMs >= PAUSE_MS)) {
  console.error(`Expected --seconds to be at least ${(SAMPLES * PAUSE_MS) / 1_000}, got ${values.seconds}`);
  process.exit(2);
}

const { ca, node } = await createDevelopmentCertificates();
const stack = new Stack(['--expose-gc']);
try {
  await stack.start('rpcnet-quic', { cert: node.cert, key: node.key, ca: ca.cert });
  await stack.withStreams(WARM_UP.streams, WARM_UP.pauseMs, () => sleep(WARM_UP.ms));
  const idle = await stack.memory();
  const rows = [...(await sample(FEW, 1, idle)), ...(await sample(MANY, SAMPLES, idle))];
  const cpu = ['tokens a second', 'CPU, worker', 'CPU, gateway', 'p99'];
  console.log(
    formatTable(
      ['streams', 'after', ...cpu, 'stream, worker', 'stream, gateway', 'resident, worker', 'resident, gateway'],
      rows,
    ),
  );
} finally {
  await stack.end();
}

/** Collections for the memory figures happen between the samples, so that they do not count as CPU of tokens. */
function sample(streams: number, count: number, idle: readonly MemoryUse[]): Promise<string[][]> {
  return stack.withStreams(streams, PAUSE_MS, async (readers) => {
    const rows: string[][] = [];
    while (rows.length < count) {
      console.error(`${streams} streams: sample ${rows.length + 1} of ${count}`);
      // The tokens that those collections have held up must not count as delay.
      await sleep(8 * PAUSE_MS);
      const { tokensPerSecond, workerUs, gatewayUs, p99Us } = await stack.measure(readers, sampleMs);
      const memory = await stack.memory();
      rows.push([
        String(streams),
        `${((rows.length + 1) * sampleMs) / 1_000} s`,
        formatRate(tokensPerSecond),
        ...[workerUs, gatewayUs].map((us) => `${us.toFixed(1)} us`),
        formatTime(p99Us),
        ...memory.map(({ heldBytes }, index) =>
          formatBytes((heldBytes - (idle[index] as MemoryUse).heldBytes) / streams),
        ),
        ...memory.map(({ residentBytes }) => `${(residentBytes / 1e6).toFixed(0)} MB`),
      ]);
    }
    return rows;
  });
}
