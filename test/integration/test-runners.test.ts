import assert from 'node:assert/strict';
import { it } from 'node:test';
import { runInNewContext } from 'node:vm';
import { z } from 'zod';
import { Client, createDevelopmentCertificates, defineService, RpcError, Server } from '../../src/index.ts';
import { TestNetwork } from '../../src/testing.ts';

const echo = defineService('Echo', { echo: { input: z.any(), output: z.any() } });
const service = echo.implement({ echo: (value) => value });
const { ca, node } = await createDevelopmentCertificates();

it('values of another realm travel like any others', async () => {
  const network = new TestNetwork();
  await network.run(new Server({ ...node, runtime: network.host('server') }).register(service).listen('server:1'));
  const client = echo.client(new Client('server:1', { runtime: network.host('client') }));
  const foreign = runInNewContext('({ at: new Date(5), map: new Map([[1, new Set([2])]]), bytes: Uint8Array.of(3) })');
  const { at, map, bytes } = await network.run(client.echo(foreign));
  assert.deepEqual([at, map, [...bytes]], [new Date(5), new Map([[1, new Set([2])]]), [3]]);
});

it('errors of another realm are recognized', () => {
  const { code, message } = RpcError.from(
    runInNewContext("Object.assign(new Error('too slow'), { name: 'TimeoutError' })"),
  );
  assert.deepEqual([code, message], ['DEADLINE_EXCEEDED', 'too slow']);
});

for (const transport of ['tls', 'auto'] as const)
  it(`fake timers hang no call over ${transport}`, async (t) => {
    t.mock.timers.enable({ apis: ['setTimeout', 'setInterval', 'setImmediate'] });
    const server = new Server(node).register(service);
    const connection = await Client.connect(await server.listen('127.0.0.1:0'), { ca: ca.cert, transport });
    for (let i = 0; i < 20; i++) assert.equal(await echo.client(connection).echo(i), i);
    await Promise.all([connection.close(), server.close()]);
  });
