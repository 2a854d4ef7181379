// Needs its own process: it sets a flag of V8.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, it } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { Worker } from 'node:worker_threads';
import { Server } from '../../../src/node/server.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { quicTransport } from '../../../src/transports/quic/quic-transport.ts';
import { createTrust } from '../../support/cluster-nodes.ts';
import { NEEDS_QUIC } from '../../support/transport-by-name.ts';

// Node.js 20 can abort in V8's optimizing compiler when a thread is terminated while its code is being optimized in the background.
setFlagsFromString('--no-opt');

/** A thread that serves, and calls its own server and that of the test without a pause. It uses the compiled package, which loads faster. */
const THREAD = `
const { parentPort, workerData } = require('node:worker_threads');
import(${JSON.stringify(new URL('../../../dist/index.js', import.meta.url).href)}).then(async ({ Client, quicTransport, Server }) => {
  const { trust, address } = workerData;
  const server = new Server({ ...trust, transport: quicTransport(), clientAuth: 'none' });
  server.registerRaw('Test.echo', (bytes) => bytes);
  let calls = 0;
  for (const target of [address, await server.listen('127.0.0.1:0')]) {
    const client = await Client.connect(target, { ca: trust.ca, transport: quicTransport() });
    const call = () => client.callRaw('Test.echo', Buffer.alloc(5_000)).then(() => {
      if (++calls === 100) parentPort.postMessage('calling');
      return call();
    });
    for (let i = 0; i < 8; i++) call();
  }
});`;

describe('transport quic in worker threads', NEEDS_QUIC, () => {
  it('works in threads that start together, and goes on after they are terminated in the middle of calls', async () => {
    const trust = await createTrust();
    const server = new Server({ ...trust, transport: quicTransport(), clientAuth: 'none' });
    server.registerRaw('Test.echo', (bytes) => bytes);
    const address = await server.listen('127.0.0.1:0');
    const client = await Client.connect(address, { ca: trust.ca, transport: quicTransport() });
    const start = async (): Promise<Worker> => {
      const thread = new Worker(THREAD, { eval: true, workerData: { trust, address }, execArgv: [] });
      await once(thread, 'message');
      return thread;
    };
    try {
      for (let round = 0; round < 2; round++) {
        const threads = await Promise.all(Array.from({ length: 4 }, start));
        await Promise.all(threads.map((thread) => thread.terminate()));
        assert.equal((await client.callRaw('Test.echo', Buffer.alloc(70_000))).length, 70_000);
      }
    } finally {
      await client.close();
      await server.close({ graceMs: 0 });
    }
  });
});
