import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../../src/http.ts';
import { Client, defineService, Server } from '../../../../src/index.ts';
import { watchHeap } from '../../../../src/rpc/runtime/heap-warning.ts';
import { TestNetwork } from '../../../../src/testing.ts';

const MIB = 2 ** 20;
const Notes = defineService('Notes', { save: { input: z.object({ text: z.string() }) } });
const service = Notes.implement({ save: () => new Promise(() => {}) });

const RECEIVERS = {
  async "the server's tuning.maxBufferedBytes"(runtime, network) {
    const address = await network.run(
      new Server({ runtime, cert: 'cert', key: 'key', tuning: { maxBufferedBytes: 512 * MIB } })
        .register(service)
        .listen('small:1'),
    );
    const client = Notes.client(new Client(address, { runtime: network.host('caller') }));
    return (text) => client.save({ text });
  },
  async 'maxBufferedBytes of HttpGateway'(runtime) {
    const gateway = new HttpGateway(service, { runtime, maxBufferedBytes: 512 * MIB }).route(
      '/save',
      Notes.methods.save,
    );
    const init = { method: 'POST', headers: { 'content-type': 'application/json' } };
    return (text) => gateway.fetch(new Request('http://small/save', { ...init, body: JSON.stringify({ text }) }));
  },
};

describe('the warning about a small heap', () => {
  for (const [option, start] of Object.entries(RECEIVERS))
    it(`names ${option} once, and only when large messages pile up`, async () => {
      const network = new TestNetwork();
      const send = await start({ ...network.host('small'), heapLimitBytes: 12 * MIB }, network);
      for (const [bytes, warnings] of [
        [100, 0],
        [MIB, 1],
      ]) {
        for (let count = 0; count < 8; count++) void send('x'.repeat(bytes));
        await network.advance(1_000);
        assert.equal(network.logs.filter((line) => line.includes('heap')).length, warnings);
      }
      assert.match(network.logs.join(), new RegExp(`set ${option} to 67108864`));
    });

  for (const [heapMib, advisedMib] of [
    [259, 64],
    [560, 128],
  ])
    it(`advises ${advisedMib} MiB for a heap of ${heapMib} MiB, and is off with that setting`, () => {
      const lines = [];
      const runtime = { logger: { warn: (line) => lines.push(line) }, heapLimitBytes: heapMib * MIB };
      watchHeap(runtime, 512 * MIB, 'the limit')((heapMib * MIB) / 2);
      assert.match(lines.join(), new RegExp(`\\(${advisedMib} MiB\\)`));
      assert.equal(watchHeap(runtime, advisedMib * MIB, 'the limit'), undefined);
    });
});
