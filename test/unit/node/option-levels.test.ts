import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { createPool, joinCluster } from '../../../src/cluster.ts';
import { Client, defineService, Server } from '../../../src/index.ts';
import { startGateway } from '../../../src/models.ts';
import { TestNetwork } from '../../../src/testing.ts';

const START = {
  Server: (options) => new Server({ cert: 'cert', key: 'key', ...options }),
  Client: (options) => Client.connect('a:1', { ca: 'ca', ...options }),
  joinCluster,
  startGateway,
  createPool: (options) => createPool({ seeds: ['a:1'], ...options }),
};

describe('a known option at the wrong level', () => {
  for (const [name, options, rightPath] of [
    ['Server', { maxBufferedBytes: 1 }, 'tuning.maxBufferedBytes'],
    ['Server', { tuning: { maxCalls: 1 } }, 'maxCalls'],
    ['Client', { tuning: { serverName: 'a' } }, 'serverName'],
    ['joinCluster', { logger: console }, 'server.logger'],
    ['joinCluster', { maxMembers: 1 }, 'tuning.maxMembers'],
    ['joinCluster', { hedging: true }, 'workers.hedging'],
    ['joinCluster', { server: { maxBufferedBytes: 1 } }, 'server.tuning.maxBufferedBytes'],
    ['joinCluster', { tuning: { livenessTimeoutMs: 1 } }, 'workers.connection.tuning.livenessTimeoutMs'],
    ['joinCluster', { workers: { seeds: [] } }, 'seeds'],
    ['startGateway', { maxBufferedBytes: 1 }, 'server.tuning.maxBufferedBytes'],
    ['createPool', { maxMessageBytes: 1 }, 'connection.maxMessageBytes'],
  ])
    it(`of ${name} gets an error that names ${rightPath}`, async () => {
      const network = new TestNetwork();
      const start = async () => START[name]({ ...options, runtime: network.host('b') });
      const { code, message } = await network.run(start().catch((error) => error));
      assert.equal(code, 'INVALID_ARGUMENT');
      assert.ok(/^Unknown option .* Pass it as (.*) Known/.exec(message)?.[1].includes(`\`${rightPath}\``), message);
    });

  for (const [connection, rightPath] of [
    [{ tuning: { connectTimeoutMs: 1 } }, 'connection.connectTimeoutMs'],
    [{ maxAttempts: 2 }, 'maxAttempts'],
  ])
    it(`under connection fails the first call with the whole path to ${rightPath}`, async () => {
      const network = new TestNetwork();
      const ping = defineService('Ping', { ping: {} });
      const join = (name, options) =>
        network.run(joinCluster({ runtime: network.host(name), listen: `${name}:1`, ...options }));
      await join('a', { tags: { role: 'worker' }, services: [ping.implement({ ping() {} })] });
      const node = await join('b', { seeds: ['a:1'], workers: { connection } });
      const pool = createPool({ seeds: ['a:1'], connection, runtime: network.host('c') });
      for (const [caller, path] of [
        [node, `workers.${rightPath}`],
        [pool, rightPath],
      ])
        await assert.rejects(network.run(caller.client(ping).ping()), {
          message: new RegExp(`Pass it as \`${path}\`\\.`),
        });
    });

  it('is never sent to a place where it has no effect', async () => {
    assert.throws(() => START.createPool({ whenDisconnected: 'fail' }), {
      message: /`whenDisconnected`\. Known options/,
    });
    await assert.rejects(joinCluster({ defaultTimeoutMs: 1 }), { message: /Pass it as `workers.defaultTimeoutMs`\. / });
  });

  it('is accepted among the further properties of an identity', async () => {
    const network = new TestNetwork();
    const identity = { cert: 'cert', key: 'key', ca: 'ca', nodeId: 'a' };
    const node = await network.run(joinCluster({ identity, runtime: network.host('a'), listen: 'a:1' }));
    assert.equal(node.server.address, 'a:1');
  });

  it('is told apart from an option that exists nowhere', () =>
    assert.rejects(joinCluster({ sedes: [] }), { message: /^Unknown option `sedes`. Known options: / }));
});
