import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Client, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

async function connected() {
  const network = new TestNetwork();
  const events: string[] = [];
  async function start() {
    const host = network.host('server');
    const server = new Server({ cert: 'any', key: 'any', runtime: host });
    server.registerRaw('Echo.bytes', (request) => {
      events.push('call');
      return request;
    });
    await network.run(server.listen('server:1'));
    return host;
  }
  const host = await start();
  const runtime = network.host('client');
  const client = new Client('server:1', { runtime });
  await network.run(client.connect());
  const call = () => client.callRaw('Echo.bytes', new Uint8Array(1));
  const dial = () => runtime.transport.connect('server:1', { alpn: 'any' });
  return { network, host, events, start, call, dial };
}

describe('a killed host', () => {
  it('resets its connections and refuses new ones', async () => {
    const { network, call, dial } = await connected();
    network.kill('server');
    await assert.rejects(network.run(call(), 10), { code: 'UNAVAILABLE' });
    await assert.rejects(network.run(dial(), 10), /Nothing listens/);
  });

  it('is noticed across a partition only when that heals', async () => {
    const { network, call } = await connected();
    network.partition(['client'], ['server']);
    network.kill('server');
    const response = call();
    await assert.rejects(network.run(response, 1_000), /still pending/);
    network.heal();
    await assert.rejects(network.run(response, 10), { code: 'UNAVAILABLE' });
  });

  it('must be known, as must one that is frozen or thawed', async () => {
    const { network } = await connected();
    for (const fault of ['kill', 'freeze', 'thaw'] as const)
      assert.throws(() => network[fault]('sever'), { name: 'RangeError', message: /server, client.*sever/ });
  });
});

describe('a frozen host', () => {
  it('runs its timers and then its input at the thaw, and not at heal()', async () => {
    const { network, host, events, call } = await connected();
    await host.datagrams.bind('server:2', () => events.push('datagram'));
    const sender = await network.host('other').datagrams.bind('other:2', () => undefined);
    host.clock.schedule(100, () => events.push('timer'));
    network.freeze('server');
    sender.send(new Uint8Array(1), 'server:2');
    const response = call();
    network.heal();
    await network.advance(2_000);
    assert.equal(events.length, 0);
    network.thaw('server');
    await network.run(response, 10);
    assert.equal(events.shift(), 'timer');
    assert.deepEqual(events.sort(), ['call', 'datagram']);
  });

  it('skips an overdue timer that an earlier one cancels', async () => {
    const { network, host } = await connected();
    const late = host.clock.schedule(20, () => assert.fail('cancelled'));
    host.clock.schedule(10, () => late.cancel());
    network.freeze('server');
    await network.advance(100);
    network.thaw('server');
    await network.advance(1);
  });

  for (const name of ['client', 'server'])
    it(`delays a handshake as its ${name}`, async () => {
      const { network, dial } = await connected();
      const dialing = dial();
      network.freeze(name);
      await assert.rejects(network.run(dialing, 500), /still pending/);
      network.thaw(name);
      await assert.rejects(network.run(dialing, 10), /does not speak/);
    });

  for (const fault of ['kill', 'crash'] as const)
    it(`restarts awake after a ${fault}`, async () => {
      const { network, start, dial } = await connected();
      network.freeze('server');
      network[fault]('server');
      await start();
      await assert.rejects(network.run(dial(), 10), /does not speak/);
    });
});
