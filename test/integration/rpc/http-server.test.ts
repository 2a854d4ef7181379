import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { describe, it, type TestContext } from 'node:test';
import { Server } from '../../../src/node/server.ts';
import { createHttpServer } from '../../../src/observability/monitoring/http-server.ts';

describe('the HTTP server of an admin port', () => {
  it('answers any number of requests that come one after another', async (t) => {
    const socket = (await openAdmin(t))();
    for (let i = 0; i < 100; i++) {
      socket.write('GET /livez HTTP/1.1\r\nhost: a\r\n\r\n');
      assert.match(String(await once(socket, 'data')), /alive/);
    }
  });

  it('takes 64 connections from one address', async (t) => {
    const open = await openAdmin(t);
    for (let i = 0; i < 63; i++) await once(open(), 'connect');
    const last = open();
    await once(last, 'connect');
    assert.equal(await answerTo(open(), 'GET /livez HTTP/1.0\r\n\r\n'), '');
    assert.match(await answerTo(last, 'GET /livez HTTP/1.0\r\n\r\n'), /alive/);
  });

  it('survives when accepting fails again and again', () => {
    const http = createHttpServer();
    for (let i = 0; i < 2; i++) assert.ok(http.emit('error', new Error('accept EMFILE')));
  });
});

/** Returns what connects to the port. */
async function openAdmin(t: TestContext): Promise<() => Socket> {
  const server = new Server({ cert: 'cert', key: 'key' });
  t.after(() => server.close());
  const { address } = await server.enableAdmin({ address: '127.0.0.1:0' });
  return () => connect(Number(address.split(':')[1]), '127.0.0.1').on('error', () => undefined);
}

async function answerTo(socket: Socket, text: string): Promise<string> {
  socket.write(text);
  return (await socket.toArray().catch(() => [])).join('');
}
