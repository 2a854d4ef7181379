/** A worker that converts one file at a time with ffmpeg. */
import { createReadStream, openAsBlob } from 'node:fs';
import { rm, writeFile } from 'node:fs/promises';
import { join, parse } from 'node:path';
import { joinCluster } from 'rpcnet/cluster';
import { poolFetch } from 'rpcnet/models';
import { explain, serviceError } from './failures.ts';
import { ffmpeg } from './ffmpeg.ts';
import { mediaService, type Settings, type Step } from './generated/media/index.ts';
import { createScratchFolder, removeAbandonedFolders } from './scratch-folder.ts';
import { saveResult } from './storage.ts';

const [worker = 'worker-1', seed = '127.0.0.1:4001'] = process.argv.slice(2);

const media = mediaService({
  async *convert(settings, file, { signal }) {
    try {
      yield* convert(settings, file, signal);
    } catch (error) {
      throw explain(error);
    }
  },
});

await removeAbandonedFolders();
const node = await joinCluster({
  nodeId: worker,
  seeds: [seed],
  tags: { role: 'worker' },
  services: [{ ...media, capacity: 1 }],
  closeOnSignal: { graceMs: 600_000 },
});
const pool = poolFetch(node);
console.log(`${worker} is ready`);

async function* convert(
  settings: Settings,
  file: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): AsyncGenerator<Step> {
  const folder = await createScratchFolder();
  const from = join(folder, 'in');
  const to = join(folder, 'out');
  try {
    await writeFile(from, file);
    yield { kind: 'progress', worker, done: 0 };
    // For a waveform, ffmpeg does only the first half of the work.
    const share = settings.output === 'svg' ? 0.5 : 1;
    for await (const done of ffmpeg({ from, to }, settings, signal)) {
      yield { kind: 'progress', worker, done: done * share };
    }
    const key = await saveResult(settings.output === 'svg' ? await drawWaveform(to, signal) : createReadStream(to));
    yield { kind: 'finished', key, saveAs: `${parse(settings.name).name}.${settings.output}` };
  } finally {
    await rm(folder, { recursive: true });
  }
}

/** Has a Python worker draw a file of sound. */
async function drawWaveform(path: string, signal: AbortSignal): Promise<string> {
  const response = await pool('/waveform', { method: 'POST', body: await openAsBlob(path), signal });
  if (response.ok) return response.text();
  // After UNAVAILABLE, the job would run ffmpeg again and again. A typed error ends it, and the user can retry.
  throw serviceError('Waveforms cannot be drawn at the moment.', await response.text());
}
