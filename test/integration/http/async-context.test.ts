import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import * as http from 'node:http';
import * as http2 from 'node:http2';
import { type AddressInfo, connect } from 'node:net';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { defineService } from '../../../src/index.ts';

const user = new AsyncLocalStorage<string>();
const accounts = defineService('Accounts', { me: { output: z.string(), safe: true } });
// A handler must see no store, least of all that of another request.
const gateway = new HttpGateway(
  accounts.implement({ me: ({ metadata }) => `${metadata.user}${user.getStore() ?? ''}` }),
);
gateway.route('/me', accounts.methods.me, () => ({ metadata: { user: user.getStore() ?? 'anonymous' } }));
const signIn: http.RequestListener = (request, response) =>
  user.run(String(request.headers.user), gateway.listener, request, response);
const USERS = Array.from({ length: 30 }, (_, index) => `"user${index}"`);

describe('what a middleware puts into an AsyncLocalStorage stays with its request', () => {
  it('when that waits behind others over HTTP/1.1', { timeout: 20_000 }, async (test) => {
    const server = http.createServer(signIn).listen(0, '127.0.0.1');
    test.after(() => server.close());
    await once(server, 'listening');
    const socket = connect((server.address() as AddressInfo).port, '127.0.0.1');
    socket.write(USERS.map((name) => `GET /me HTTP/1.1\r\nhost: a\r\nuser: ${JSON.parse(name)}\r\n\r\n`).join(''));
    socket.write('GET /none HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n');
    assert.deepEqual((await socket.toArray()).join('').match(/"user\d+"/g), USERS);
  });

  it('when that waits for its turn over HTTP/2', { timeout: 20_000 }, async (test) => {
    const server = http2.createServer(signIn as never).listen(0, '127.0.0.1');
    await once(server, 'listening');
    const client = http2.connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
    test.after(() => {
      client.destroy();
      server.close();
    });
    const ask = async (name: string): Promise<string> =>
      (await client.request({ ':path': '/me', user: JSON.parse(name) }).toArray()).join('');
    assert.deepEqual(await Promise.all(USERS.map(ask)), USERS);
  });
});
