import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const MIB = 2 ** 20;
const SPACES = Buffer.alloc(MIB / 8, ' ');

describe('uploads above the maxBufferedBytes of a gateway', () => {
  it('are not read until there is memory, and all succeed', async () => {
    const { network, upload, sent } = started();
    const uploads = Array.from({ length: 40 }, () => upload(3));
    await network.advance(1_000);
    assert.ok(sent.bytes <= 72 * MIB, `${sent.bytes} bytes were read`);
    const statuses = await network.run(Promise.all(uploads.map(({ finish }) => finish())));
    assert.deepEqual(statuses, new Array(40).fill(204));
  });

  it('do not hold up small requests', async () => {
    const { network, upload } = started();
    for (let client = 0; client < 40; client++) upload(3);
    await network.advance(1_000);
    assert.equal(await network.run(upload(0).finish(), 1_000), 204);
  });

  it('get the memory of clients that disconnect', async () => {
    const { network, upload } = started();
    const stalled = Array.from({ length: 40 }, () => upload(3));
    await network.advance(1_000);
    const waiting = upload(3).finish();
    await network.advance(1_000);
    for (const { disconnect } of stalled) disconnect();
    assert.equal(await network.run(waiting, 1_000), 204);
  });

  it('get the memory of clients that stall for a minute', async () => {
    const { network, upload } = started();
    const stalled = Array.from({ length: 22 }, () => upload(3));
    await network.advance(30_000);
    const waiting = upload(3).finish();
    assert.equal(await Promise.race([waiting, network.advance(29_000).then(() => 'waits')]), 'waits');
    assert.equal(await network.run(waiting, 2_000), 204);
    assert.equal(await network.run(stalled[0]?.status ?? assert.fail()), 408);
  });
});

function started() {
  const network = new TestNetwork();
  const service = defineService('Files', { put: { input: z.object({}) } });
  const gateway = new HttpGateway(service.implement({ put: () => undefined }), {
    runtime: network.host('gateway'),
    maxBufferedBytes: 64 * MIB,
  });
  gateway.route('/put', service.methods.put);
  const sent = { bytes: 0 };
  /** Sends so many MiB as they are read, and the end of the body after `finish()`. */
  function upload(mebibytes: number) {
    const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>();
    const connection = new AbortController();
    const init = {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: readable,
      signal: connection.signal,
    };
    const status = gateway
      .fetch(new Request('http://gateway/put', { ...init, duplex: 'half' }))
      .then((response) => response.status);
    const writer = writable.getWriter();
    for (let chunk = 0; chunk < 8 * mebibytes; chunk++)
      void writer.write(SPACES).then(() => (sent.bytes += SPACES.length));
    const finish = (): Promise<number> => {
      void writer.write(Buffer.from('{}'));
      void writer.close();
      return status;
    };
    return { status, finish, disconnect: () => connection.abort() };
  }
  return { network, upload, sent };
}
