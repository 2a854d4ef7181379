// A TCP proxy that gives a Redis on loopback the delay and the limited rate of a distant one.
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

/**
 * Returns the link's URL, and counts the bytes that it has carried. Each direction of each
 * connection gets `bytesPerSecond`.
 */
export async function startSlowLink(t: TestContext, port: number, { roundTripMs = 0, bytesPerSecond = Infinity }) {
  const link = { url: '', bytes: 0 };

  async function carry(from: Socket, to: Socket): Promise<void> {
    for await (const chunk of from) {
      link.bytes += chunk.length;
      setTimeout(() => to.write(chunk), roundTripMs / 2);
      const transferMs = (1_000 * chunk.length) / bytesPerSecond;
      if (transferMs >= 1) await sleep(transferMs);
    }
  }

  const proxy = createServer({ noDelay: true }, (client) => {
    const server = connect({ port, host: '127.0.0.1', noDelay: true });
    const close = (): void => {
      client.destroy();
      server.destroy();
    };
    client.on('error', close);
    server.on('error', close);
    Promise.race([carry(client, server), carry(server, client)]).then(close, close);
  });
  t.after(() => proxy.close());
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  link.url = `redis://127.0.0.1:${proxy.address().port}`;
  return link;
}
