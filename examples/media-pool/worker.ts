/** A worker that converts one file at a time with ffmpeg. */
import { createReadStream } from 'node:fs';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { joinCluster } from 'rpcnet/cluster';
import { ffmpeg } from './ffmpeg.ts';
import { mediaService } from './generated/media/index.ts';

const [nodeId = 'worker-1', seed = '127.0.0.1:4001'] = process.argv.slice(2);

const media = mediaService({
  async *convert(target, file, { signal }) {
    const folder = await mkdtemp(join(tmpdir(), 'convert-'));
    try {
      await writeFile(join(folder, 'in'), file);
      yield { kind: 'started', worker: nodeId };
      for await (const done of ffmpeg(folder, target, signal)) yield { kind: 'progress', done };
      for await (const bytes of createReadStream(join(folder, 'out'))) yield { kind: 'bytes', bytes };
    } finally {
      await rm(folder, { recursive: true });
    }
  },
});

await joinCluster({
  nodeId,
  seeds: [seed],
  tags: { role: 'worker' },
  services: [{ ...media, capacity: 1 }],
  closeOnSignal: { graceMs: 600_000 },
});
console.log(`${nodeId} is ready`);
