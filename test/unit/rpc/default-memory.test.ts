import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const MIB = 2 ** 20;

describe('the default of maxBufferedBytes', () => {
  for (const [memoryMib, heapMib, expectedMib] of [
    [Infinity, 4_096, 512],
    [Infinity, 1_024, 256],
    [1_024, 4_096, 128],
    [512, 259, 64],
    [128, 64, 64],
  ])
    it(`is ${expectedMib} MiB for a server with ${memoryMib} MiB of memory and a heap of ${heapMib} MiB`, () => {
      const limits = { memoryLimitBytes: memoryMib * MIB, heapLimitBytes: heapMib * MIB };
      const runtime = { ...new TestNetwork().host('server'), ...limits };
      const limitOf = (tuning) => new Server({ runtime, cert: 'cert', key: 'key', tuning }).settings.maxBufferedBytes;
      assert.equal(limitOf({ maxBufferedBytes: undefined }), expectedMib * MIB);
      assert.equal(limitOf({ maxBufferedBytes: 999 * MIB }), 999 * MIB);
    });

  it('leaves room for the largest message that a server allows, up to 512 MiB', () => {
    const runtime = { ...new TestNetwork().host('server'), memoryLimitBytes: 512 * MIB };
    const limitOf = (mib) =>
      new Server({ runtime, cert: 'cert', key: 'key', maxMessageBytes: mib * MIB }).settings.maxBufferedBytes / MIB;
    assert.deepEqual([32, 200, 900].map(limitOf), [64, 200, 512]);
  });

  it('makes a burst wait at a gateway in a small container, and names the option to raise', async () => {
    const network = new TestNetwork();
    const Notes = defineService('Notes', { save: { input: z.object({ text: z.string() }) } });
    const service = Notes.implement({
      save: () => new Promise((resolve) => network.clock.schedule(1_000, () => resolve())),
    });
    const runtime = { ...network.host('small'), memoryLimitBytes: 32 * MIB };
    const gateway = new HttpGateway(service, { runtime }).route('/', Notes.methods.save);
    const init = { method: 'POST', headers: { 'content-type': 'application/json' } };
    const post = () =>
      gateway.fetch(new Request('http://small/', { ...init, body: JSON.stringify({ text: 'x'.repeat(MIB) }) }));
    const responses = await network.run(Promise.all(Array.from({ length: 8 }, post)));
    assert.ok(responses.every(({ ok }) => ok));
    assert.match(network.logs.join(), /requests are waiting.*raise maxBufferedBytes of HttpGateway/);
  });
});
