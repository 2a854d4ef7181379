/** A worker that converts one file at a time with ffmpeg. */
import { createReadStream, openAsBlob } from 'node:fs';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, parse } from 'node:path';
import { RpcError } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';
import { poolFetch } from 'rpcnet/models';
import { ffmpeg } from './ffmpeg.ts';
import { mediaService } from './generated/media/index.ts';
import { saveResult } from './storage.ts';

const [worker = 'worker-1', seed = '127.0.0.1:4001'] = process.argv.slice(2);

const media = mediaService({
  async *convert(settings, file, { signal }) {
    const folder = await mkdtemp(join(tmpdir(), 'convert-'));
    try {
      await writeFile(join(folder, 'in'), file);
      yield { kind: 'progress', worker, done: 0 };
      for await (const done of ffmpeg(folder, settings, signal)) yield { kind: 'progress', worker, done };
      const out = join(folder, 'out');
      const key = await saveResult(settings.output === 'svg' ? await drawWaveform(out, signal) : createReadStream(out));
      yield { kind: 'finished', key, saveAs: `${parse(settings.name).name}.${settings.output}` };
    } finally {
      await rm(folder, { recursive: true });
    }
  },
});

const node = await joinCluster({
  nodeId: worker,
  seeds: [seed],
  tags: { role: 'worker' },
  services: [{ ...media, capacity: 1 }],
  closeOnSignal: { graceMs: 600_000 },
});
const pool = poolFetch(node);
console.log(`${worker} is ready`);

/** Has a Python worker draw a file of sound. */
async function drawWaveform(path: string, signal: AbortSignal): Promise<string> {
  const response = await pool('/waveform', { method: 'POST', body: await openAsBlob(path), signal });
  if (!response.ok) throw new RpcError('UNAVAILABLE', `No waveform was drawn: ${await response.text()}`);
  return response.text();
}
