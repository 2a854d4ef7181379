import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, it, type TestContext } from 'node:test';
import { z } from 'zod';
import { Deferred } from '../../../src/base/util/wait.ts';
import { HttpGateway } from '../../../src/http.ts';
import { defineService, RpcError, stream } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { ModelPool } from '../models/pool.ts';

const Bytes = stream(z.instanceof(Uint8Array));
const files = defineService('Files', {
  save: { input: Bytes, output: z.string() },
  note: { input: z.object({}), output: z.string() },
  read: { input: z.object({}), output: Bytes, safe: true },
});
const BODY = Buffer.alloc(8_000_000);
const KEY = 'authorization: Bearer key';

/** Both take a key and at most `BODY` at /save and /note, and have a download at /read that fails once `broken` resolves. */
const GATEWAYS = {
  async HttpGateway(t: TestContext, broken?: Promise<void>) {
    const service = files.implement({
      save: (file) => text(file),
      note: () => '',
      async *read() {
        yield Buffer.from('half');
        await broken;
        throw new RpcError('DATA_LOSS', 'The disk failed');
      },
    });
    const gateway = new HttpGateway(service, { logger: { debug() {}, info() {}, warn() {}, error() {} } })
      .route('/read', files.methods.read, { download: {} })
      .route('/note', files.methods.note)
      .route('/save', files.methods.save, {
        maxFileBytes: BODY.length,
        options: ({ headers }) =>
          headers.authorization ? {} : Promise.reject(new RpcError('UNAUTHENTICATED', 'Log in')),
      });
    t.after(() => gateway.close({ graceMs: 0 }));
    return { gateway, url: `http://${await gateway.listen('127.0.0.1:0')}` };
  },
  async 'the model gateway'(t: TestContext, broken?: Promise<void>) {
    const pool = new ModelPool(t, 'direct');
    const gateway = await pool.gateway({ apiKeys: ['key'], maxBodyBytes: BODY.length });
    const server = await pool.server('a', { paths: ['/save', '/note', '/read'] });
    server.override = (response) =>
      broken !== undefined ? response.write('half', () => broken.then(() => response.destroy())) : response.end();
    return { gateway, url: gateway.url };
  },
};

for (const [name, start] of Object.entries(GATEWAYS))
  describe(`a client of ${name}`, () => {
    it('reads a refusal after it has sent its whole body, although its connection closes', async (t) => {
      const { url } = await start(t);
      for (const version of ['1.0', '1.1\r\nconnection: close', '1.1\r\nexpect: 100-continue'])
        for (const [status, header, last] of [
          [401, 'a: b', ''],
          [413, KEY, 'x'],
        ] as const) {
          const socket = send(
            url,
            `POST /save HTTP/${version}`,
            header,
            `content-length: ${BODY.length + last.length}`,
          );
          await once(socket, 'readable');
          assert.ifError(await new Promise((resolve) => socket.write(BODY, resolve)));
          if (last) socket.write(last);
          assert.match(await text(socket), new RegExp(`^HTTP/1.1 ${status} .*\\}$`, 'su'));
        }
    });

    it('is asked once for a body that is wanted', async (t) => {
      const { url } = await start(t);
      const form = '--b\r\ncontent-disposition: form-data; name="file"; filename="a"\r\n\r\na\r\n--b--\r\n';
      for (const [path, type, body] of [
        ['/note', 'application/json', '{}'],
        ['/save', 'text/plain', '1'],
        ['/save', 'multipart/form-data; boundary=b', form],
      ] as const) {
        const headers = [
          KEY,
          'expect: 100-continue',
          'connection: close',
          `content-type: ${type}`,
          `content-length: ${body.length}`,
        ];
        const socket = send(url, `POST ${path} HTTP/1.1`, ...headers);
        await once(socket, 'readable');
        socket.write(body);
        assert.deepEqual((await text(socket)).match(/(?<=^HTTP\/1.1 )\d+/gmu), ['100', '200']);
      }
    });

    for (const cause of ['its source', 'the shutdown'])
      it(`can tell over HTTP/1.0 that ${cause} has broken a body`, async (t) => {
        const broken = new Deferred<void>();
        const { url, gateway } = await start(t, broken.promise);
        const socket = send(url, 'GET /read HTTP/1.0', KEY);
        socket.on('data', (bytes) => {
          if (!bytes.includes('half')) return;
          if (cause === 'its source') broken.resolve();
          else void gateway.close({ graceMs: 0 });
        });
        await assert.rejects(once(socket, 'end'), { code: 'ECONNRESET' });
        broken.resolve();
      });

    it('leaves the gateway running when it resets its connection in the middle of a request', async (t) => {
      const { url } = await start(t);
      for (const header of [
        'a: b',
        'connection: close',
        'connection: upgrade\r\nupgrade: h2c',
        `${KEY}\r\nexpect: 100-continue`,
      ]) {
        const socket = send(url, 'POST /save HTTP/1.1', header, 'content-length: 100');
        await once(socket, 'readable');
        await once(socket.resetAndDestroy(), 'close');
      }
      assert.match(await text(send(url, 'POST /save HTTP/1.0', KEY)), /^HTTP\/1.1 200/);
    });
  });

describe('a refused client that sends nothing more', () => {
  it('is disconnected', async () => {
    const network = new TestNetwork();
    const gateway = new HttpGateway({ name: 'None', methods: [] }, { runtime: network.host('gateway') });
    const socket = send(`http://${await gateway.listen('127.0.0.1:0')}`, 'POST / HTTP/1.0', 'content-length: 100');
    await once(socket, 'readable');
    await network.advance(10_000);
    assert.match(await text(socket), /^HTTP\/1.1 404/);
    await network.run(gateway.close());
  });
});

function send(url: string, ...lines: string[]): Socket {
  const socket = connect(Number(new URL(url).port), '127.0.0.1');
  socket.write(`${lines.join('\r\n')}\r\nhost: a\r\n\r\n`);
  return socket;
}
