// HTTP runs on real sockets here. The gateway and the sidecar are joined by the test network, whose
// virtual time makes the growth of the flow-control window independent of the machine's speed.
import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { request } from 'node:http';
import type { Socket } from 'node:net';
import { Readable } from 'node:stream';
import { describe, it, type TestContext } from 'node:test';
import { exposeServer, startGateway } from '../../../src/models.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { MockModelServer } from '../../support/mock-model-server.ts';
import { INITIAL_WINDOW_BYTES, LATENCY_MS, MAX_BORROWED_BYTES, StalledStream } from '../../support/stalled-stream.ts';

/** What the streams of Node.js and the event parsers hold in the gateway and the sidecar. */
const BUFFER_BYTES = 1024 * 1024;
const CHAT = { model: 'smol', messages: [{ role: 'user', content: 'Hello' }] };

describe('a client of a model gateway that keeps up and then stalls', () => {
  it('holds bounded memory, lets other requests pass, and gets its whole response', { timeout: 60_000 }, async (t) => {
    const sockets = recordSockets(t);
    const { url, server, chat, advanceUntil, run } = await started(t);
    const stalled = new StalledStream();
    const eventOf = (delta: object, reason: string | null): string =>
      `data: ${JSON.stringify({ choices: [{ index: 0, delta, finish_reason: reason }] })}\n\n`;
    let sidecarPort: number | undefined;
    server.override = (response) => {
      server.override = undefined;
      sidecarPort = response.socket?.remotePort;
      const events = stalled.produce(
        (index) => eventOf({ content: `${index}`.padEnd(16_000) }, null),
        `${eventOf({}, 'stop')}data: [DONE]\n\n`,
      );
      Readable.from(events).pipe(response.writeHead(200, { 'content-type': 'text/event-stream' }));
    };
    const sent = request(`${url}/chat/completions`, { method: 'POST', agent: false }).end(
      JSON.stringify({ ...CHAT, stream: true }),
    );
    const [response] = await run(once(sent, 'response'));
    const done = stalled.read(response);
    await advanceUntil(() => stalled.hasStalled);
    // Backpressure has reached the model server when it produces nothing for a hundred round trips.
    let last = { bytes: 0, quietMs: 0 };
    await advanceUntil(() => {
      last = { bytes: stalled.producedBytes, quietMs: stalled.producedBytes === last.bytes ? last.quietMs + 1 : 0 };
      return last.quietMs > 400;
    });

    // The kernel's socket buffers differ between machines, so count only what lies between them.
    const fromServer =
      sockets.find(({ localPort }) => localPort === sidecarPort) ?? assert.fail('no socket of the sidecar');
    const toClient =
      sockets.find(({ remotePort }) => remotePort === response.socket.localPort) ??
      assert.fail('no socket of the gateway');
    const heldBytes = fromServer.bytesRead - (toClient.bytesWritten - toClient.writableLength);
    assert.ok(
      heldBytes > INITIAL_WINDOW_BYTES + MAX_BORROWED_BYTES / 2,
      `the window has not grown: ${heldBytes} bytes are held`,
    );
    assert.ok(heldBytes <= INITIAL_WINDOW_BYTES + MAX_BORROWED_BYTES + BUFFER_BYTES, `${heldBytes} bytes are held`);

    assert.equal(await chat(), 200);

    stalled.finish();
    await run(done);
    assert.ok(stalled.isIntact, `${stalled.readBytes} bytes were read, and ${stalled.producedBytes} produced`);
  });
});

/** A gateway, and a sidecar with its model server, already connected. */
async function started(t: TestContext) {
  const network = new TestNetwork({ latencyMs: LATENCY_MS.connecting });
  // Small steps let the real sockets keep up with the virtual clock.
  const advanceUntil = async (condition: () => boolean): Promise<void> => {
    while (!condition()) {
      assert.ok(network.clock.now() < endsAt, `Never: ${condition}`);
      await network.advance(1);
    }
  };
  const run = async <T>(promise: Promise<T>): Promise<T> => {
    let isSettled = false;
    void Promise.allSettled([promise]).then(() => (isSettled = true));
    await advanceUntil(() => isSettled);
    return promise;
  };
  const endsAt = network.clock.now() + 120_000;
  const server = await new MockModelServer('a').start();
  t.after(() => server.kill());
  const gateway = await run(
    startGateway({ runtime: network.host('gateway'), listen: 'gateway:1', http: '127.0.0.1:0', closeOnSignal: false }),
  );
  t.after(() => network.run(gateway.close({ graceMs: 0 })));
  const options = { runtime: network.host('sidecar'), listen: 'sidecar:1', seeds: ['gateway:1'], closeOnSignal: false };
  const sidecar = await run(exposeServer(server.url, options));
  t.after(() => network.run(sidecar.close({ graceMs: 0 })));
  await advanceUntil(() => gateway.models.includes('smol'));
  const chat = async (): Promise<number> => {
    const response = await run(
      fetch(`${gateway.url}/chat/completions`, { method: 'POST', body: JSON.stringify(CHAT) }),
    );
    assert.equal((await run(response.json())).choices.length, 1);
    return response.status;
  };
  await chat();
  network.setConditions({ latencyMs: LATENCY_MS.streaming });
  return { url: gateway.url, server, chat, advanceUntil, run };
}

/** Collects the TCP sockets that this process opens or accepts during the test. */
function recordSockets(t: TestContext): readonly Socket[] {
  const sockets: Socket[] = [];
  const record = (message: unknown): void => void sockets.push((message as { socket: Socket }).socket);
  for (const channel of ['net.client.socket', 'net.server.socket']) {
    subscribe(channel, record);
    t.after(() => unsubscribe(channel, record));
  }
  return sockets;
}
