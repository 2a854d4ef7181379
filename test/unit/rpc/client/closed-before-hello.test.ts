import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import type { Connection, Transport } from '../../../../src/base/interfaces/transport.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { TestNetwork } from '../../../../src/testing.ts';

test('a connection that its server closed before the handshake could begin fails the attempt, and its end later throws nothing', async () => {
  const network = new TestNetwork();
  const onConnection = (connection: Connection): void => {
    connection.setHandler({ onLane: () => undefined, onClose: () => undefined });
    connection.close(0, 'go away');
  };
  await network.run(network.host('server').transport.listen({ address: 'server:1', alpn: 'rpcnet/1', onConnection }));
  const runtime = network.host('client');
  const connect: Transport['connect'] = async (...args) => {
    const connection = await runtime.transport.connect(...args);
    await new Promise<void>((resolve) => runtime.clock.schedule(5, resolve));
    return connection;
  };
  const client = new Client('server:1', {
    transport: { ...runtime.transport, connect },
    runtime,
    whenDisconnected: 'fail',
  });
  await network.run(assert.rejects(client.connect(), { code: 'UNAVAILABLE' }));
  await network.advance(100);
  await client.close();
});

test('a connection on which the server allows no lane is closed', async () => {
  const network = new TestNetwork();
  const ends: string[] = [];
  const onConnection = (connection: Connection): void =>
    connection.setHandler({ onLane: () => undefined, onClose: ({ reason }) => void ends.push(reason) });
  await network.run(network.host('server').transport.listen({ address: 'server:1', alpn: 'rpcnet/1', onConnection }));
  const runtime = network.host('client');
  const openLane = (): never => {
    throw new RpcError('RESOURCE_EXHAUSTED', 'no lanes');
  };
  const connect: Transport['connect'] = async (...args) =>
    Object.assign(await runtime.transport.connect(...args), { openLane });
  const client = new Client('server:1', {
    transport: { ...runtime.transport, connect },
    runtime,
    whenDisconnected: 'fail',
  });
  await network.run(assert.rejects(client.connect(), { code: 'RESOURCE_EXHAUSTED' }));
  await client.close();
  await network.advance(100);
  assert.deepEqual(ends, ['the handshake failed']);
});
