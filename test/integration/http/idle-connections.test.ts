import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Server } from 'node:http';
import { connect } from 'node:net';
import { describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Drain } from '../../../src/gateways/http/drain.ts';
import { TestNetwork } from '../../../src/testing.ts';

async function start(t, readOpenFiles = undefined) {
  const network = new TestNetwork();
  const drain = new Drain({ ...network.host('gateway'), readOpenFiles });
  const address = await drain.listen('127.0.0.1:0', (request, response) =>
    request.url === '/stream' ? response.write('first') : response.end(),
  );
  const sockets = [];
  t.after(() => {
    for (const socket of sockets) socket.destroy();
    return drain.close(60_000);
  });
  async function ask(socket, head = 'GET / HTTP/1.1') {
    socket.write(`${head}\r\nHost: a\r\n\r\n`);
    return String(await once(socket, 'data'));
  }
  async function open(head) {
    const socket = connect(Number(address.split(':')[1]), '127.0.0.1');
    sockets.push(socket);
    return Object.assign(socket, { reply: await ask(socket, head) });
  }
  return { network, drain, open, ask };
}

describe("a gateway's HTTP server", () => {
  it('keeps an idle connection longer than a load balancer does, but not at a shutdown', async (t) => {
    const { drain, open } = await start(t);
    const socket = await open();
    assert.match(socket.reply, /keep-alive: timeout=620\r/i);
    // The clock is virtual and stands still, so the grace period cannot be what ends this wait.
    await Promise.all([drain.close(60_000), once(socket, 'close')]);
  });

  it('closes the oldest connections beyond 1,000 that have been idle for 75 s, and no others', async (t) => {
    const { network, open, ask } = await start(t);
    const [stream, reused] = [await open('GET /stream HTTP/1.1'), await open()];
    const idle = [];
    for (let index = 0; index < 1_010; index++) idle.push(await open());
    await network.advance(30_000);
    for (const socket of idle.slice(0, 1_000)) await ask(socket);
    await network.advance(40_000);
    await ask(reused);
    await network.advance(30_000);
    await ask(await open());
    const closed = () => [stream, reused, ...idle].filter((socket) => socket.destroyed);
    assert.equal(closed().length, 0);
    await network.advance(15_000);
    while (closed().length < 10) await sleep(5, undefined, t);
    await ask(reused);
    assert.ok(closed().length === 10 && closed().every((socket) => idle.indexOf(socket) >= 1_000));
  });

  it('keeps long-idle connections only within half of the limit on open files', { timeout: 60_000 }, async (t) => {
    const files = { count: 50, limit: 100 };
    const { network, open, ask } = await start(t, () => files);
    const idle = [];
    for (let index = 0; index < 10; index++) {
      idle.push(await open());
      await network.advance(5_000);
    }
    async function expectClosed(indexes) {
      while (!indexes.every((index) => idle[index].destroyed)) await sleep(5, undefined, t);
      await ask(idle[9]);
      assert.deepEqual(
        [...idle.keys()].filter((index) => idle[index].destroyed),
        indexes,
      );
    }
    await network.advance(100_000);
    await expectClosed([]);
    // Other code of the process opens two files, which the next check notices.
    files.count += 2;
    await network.advance(1_000);
    await expectClosed([0, 1]);
    // New clients do not wait for the next check, and spare a connection that is in use again.
    await ask(idle[2]);
    await open();
    await open();
    await expectClosed([0, 1, 3, 4]);
  });

  it('emits the event that tracing watches for a request with Expect: 100-continue', async (t) => {
    const emit = t.mock.method(Server.prototype, 'emit');
    await (await start(t)).open('POST /asks HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 0');
    const requests = emit.mock.calls.filter(
      ({ arguments: [name, request] }) => name === 'request' && request.url === '/asks',
    );
    assert.equal(requests.length, 1);
  });
});
