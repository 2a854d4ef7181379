import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { Client, defineService, Server, stream } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { INITIAL_WINDOW_BYTES, LATENCY_MS, MAX_BORROWED_BYTES, StalledStream } from '../../support/stalled-stream.ts';

const CHUNK_BYTES = 65_536;
/** Besides its window, a stream has a few chunks in the gateway and in the sender's queue. */
const STREAM_BYTES = INITIAL_WINDOW_BYTES + 4 * CHUNK_BYTES;

describe('files whose readers keep up and then stall at an HTTP gateway', () => {
  for (const direction of ['download', 'upload'] as const)
    for (const count of [1, 4])
      it(`hold bounded memory, let other requests pass, and arrive whole: ${count} × ${direction}`, async () => {
        const streams = Array.from({ length: count }, () => new StalledStream());
        const { network, ping, ...transfers } = await started(streams);
        const done = Promise.all(streams.map((_, index) => transfers[direction](index)));
        await network.advance(2_000);
        assert.ok(streams.every(({ hasStalled }) => hasStalled));

        const aheadBytes = streams.reduce((sum, { aheadBytes }) => sum + aheadBytes, 0);
        assert.ok(
          aheadBytes > count * STREAM_BYTES + MAX_BORROWED_BYTES / 2,
          `no window has grown: ${aheadBytes} bytes are unread`,
        );
        assert.ok(aheadBytes <= count * STREAM_BYTES + MAX_BORROWED_BYTES, `${aheadBytes} bytes are unread`);
        assert.equal(await ping(), 204);

        for (const stalled of streams) stalled.finish();
        assert.deepEqual(await network.run(done), Array(count).fill(direction === 'upload' ? 204 : 200));
        assert.ok(streams.every(({ isIntact }) => isIntact));
      });
});

/** A gateway and its worker, already connected. Each transfer returns its HTTP status. */
async function started(streams: readonly StalledStream[]) {
  const network = new TestNetwork({ latencyMs: LATENCY_MS.connecting });
  const [Index, Chunks] = [z.object({ index: z.number() }), stream(z.instanceof(Uint8Array))];
  const files = defineService('Files', {
    ping: { safe: true },
    download: { input: Index, output: Chunks, safe: true },
    upload: { input: [Index, Chunks] },
  });
  const produce = (index: number) => streams[index].produce((chunk) => `${index}:${chunk}`.padEnd(CHUNK_BYTES));
  const service = files.implement({
    ping: () => undefined,
    download: ({ index }) => produce(index),
    upload: ({ index }, chunks) => streams[index].read(chunks),
  });
  await network.run(
    new Server({ cert: 'cert', key: 'key', runtime: network.host('worker') }).register(service).listen('worker:1'),
  );
  const runtime = network.host('gateway');
  const gateway = new HttpGateway(new Client('worker:1', { runtime }), { runtime })
    .route('/ping', files.methods.ping)
    .route('/download', files.methods.download, { download: { fileName: 'file.bin' } })
    .route('/upload', files.methods.upload);
  const send = (path: string, init?: RequestInit): Promise<Response> =>
    gateway.fetch(new Request(`http://gateway${path}`, init));
  const ping = async (): Promise<number> => (await network.run(send('/ping'))).status;
  await ping();
  network.setConditions({ latencyMs: LATENCY_MS.streaming });
  return {
    network,
    ping,
    async download(index: number): Promise<number> {
      const { status, body } = await send(`/download?index=${index}`);
      await streams[index].read(body ?? assert.fail('no body'));
      return status;
    },
    async upload(index: number): Promise<number> {
      const headers = { 'content-type': 'application/octet-stream' };
      return (await send(`/upload?index=${index}`, { method: 'POST', headers, body: produce(index), duplex: 'half' }))
        .status;
    },
  };
}
