import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { joinCluster } from '../../../src/cluster.ts';
import { HttpGateway } from '../../../src/http.ts';
import { Client, defineService, Server, stream } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const news = defineService('News', {
  slow: { input: z.object({ ms: z.number() }), output: z.string(), safe: true },
  watch: { input: z.object({ until: z.enum(['signal', 'closing']) }), output: stream(z.string()), safe: true },
  many: { output: stream(z.number()), safe: true },
});
const RETRY = /event: error\nretry: 3000\ndata: \{"code":"UNAVAILABLE".*\n\n$/;

for (const target of ['a service of its process', 'a client'] as const) {
  describe(`a gateway to ${target} that closes`, () => {
    it('finishes its requests, and resolves when they are done', async () => {
      const { network, gateway, get } = await start(target);
      const slow = get('/slow?ms=3000');
      await network.advance(1_000);
      assert.equal(await secondsOf(network, gateway.close()), 2);
      assert.equal(await (await slow).json(), 'done');
    });

    it('ends the rest after the grace period, so that an EventSource reconnects', async () => {
      const { network, gateway, get, signals } = await start(target);
      const slow = get('/slow?ms=20000');
      const events = (await network.run(get('/watch?until=signal'))).text();
      assert.equal(await secondsOf(network, gateway.close({ graceMs: 4_000 })), 4);
      assert.equal((await slow).status, 503);
      assert.match(await events, RETRY);
      await network.advance(100);
      assert.deepEqual(
        signals.map(({ aborted }) => aborted),
        [true],
      );
    });

    it('lets a slow reader have all that its handler has sent', async () => {
      const { network, gateway, get } = await start(target);
      const response = await network.run(get('/many'));
      const closed = gateway.close();
      await network.advance(2_000);
      assert.match(await network.run(response.text()), /^data: 1\n\ndata: 2\n\ndata: 3\n\nevent: end/);
      assert.equal(await secondsOf(network, closed), 0);
    });

    it('does not wait for ever for a client that does not read', async () => {
      const { network, gateway, get } = await start(target);
      const response = await network.run(get('/watch?until=signal'));
      assert.equal(await secondsOf(network, gateway.close()), 11);
      assert.match(await network.run(response.text()), RETRY);
    });

    it('refuses requests afterwards, also if it never had one', async () => {
      const { network, gateway, get } = await start(target);
      assert.equal(gateway.close(), gateway.close());
      assert.equal(await secondsOf(network, gateway.close()), 0);
      assert.equal((await network.run(get('/slow?ms=0'))).status, 503);
      const source = await network.run(get('/watch?until=signal', { accept: 'text/event-stream' }));
      assert.equal(source.status, 200);
      assert.match(await source.text(), RETRY);
    });
  });
}

describe('a gateway that closes with its node', () => {
  async function startWithNode(target) {
    const network = new TestNetwork();
    const runtime = network.host('gateway');
    const service = news.implement({
      slow: ({ ms }) => new Promise((resolve) => runtime.clock.schedule(ms, () => resolve('done'))),
      async *watch() {},
      async *many() {},
    });
    const node = await network.run(joinCluster({ runtime, listen: 'gateway:1' }));
    const worker = { seeds: ['gateway:1'], listen: 'worker:1', tags: { role: 'worker' }, services: [service] };
    await network.run(joinCluster({ ...worker, runtime: network.host('worker') }));
    const targets = { node, channel: node.workers.channel(), service };
    const gateway = new HttpGateway(targets[target], { runtime });
    gateway.route('/slow', news.methods.slow, () => ({ timeoutMs: 0 }));
    const responses = [35_000, 50_000].map((ms) => gateway.fetch(new Request(`http://gateway/slow?ms=${ms}`)));
    await network.advance(1_000);
    const statuses = async () => (await network.run(Promise.all(responses))).map(({ status }) => status);
    return { network, node, gateway, statuses };
  }

  for (const target of ['node', 'channel', 'service'])
    it(`has the node's grace period if its target is a ${target}`, async () => {
      const { network, node, gateway, statuses } = await startWithNode(target);
      node.server.onClose(async () => {
        await undefined;
        await gateway.close();
      });
      assert.equal(await secondsOf(network, node.close({ graceMs: 40_000 })), 40);
      assert.deepEqual(await statuses(), [200, 503]);
    });

  it('has that grace period also if the program closes both', async () => {
    const { network, node, gateway, statuses } = await startWithNode('node');
    await network.run(Promise.all([node.close({ graceMs: 40_000 }), gateway.close()]));
    assert.deepEqual(await statuses(), [200, 503]);
  });

  it('keeps its own grace period in work that has outlived its task', async () => {
    const { network, node, gateway } = await startWithNode('service');
    const sleep = (ms) => new Promise((resolve) => network.clock.schedule(ms, resolve));
    let closed: Promise<void>;
    node.server.onClose(() => {
      closed = sleep(2_000).then(() => gateway.close());
    });
    node.server.onClose(() => sleep(3_000));
    void node.close({ graceMs: 1_000 });
    await network.advance(2_000);
    assert.equal(await secondsOf(network, closed), 10);
  });

  it('keeps a grace period that the program passes', async () => {
    const { network, node, gateway, statuses } = await startWithNode('node');
    node.server.onClose(() => gateway.close({ graceMs: 5_000 }));
    assert.equal(await secondsOf(network, node.close({ graceMs: 40_000 })), 5);
    assert.deepEqual(await statuses(), [503, 503]);
  });
});

describe('a service in the process of a gateway', () => {
  it('sees context.closing abort, and gets no new calls', async () => {
    const { network, gateway, get } = await start('a service of its process');
    const events = (await network.run(get('/watch?until=closing'))).text();
    const closed = gateway.close();
    const late = get('/slow?ms=0');
    assert.equal(await secondsOf(network, closed), 0);
    assert.match(await events, /event: end/);
    assert.equal((await network.run(late)).status, 503);
  });
});

async function secondsOf(network: TestNetwork, promise: Promise<unknown>): Promise<number> {
  const { clock } = network.host('watch');
  const startedAt = clock.now();
  await network.run(promise);
  return Math.round((clock.now() - startedAt) / 1_000);
}

async function start(target: 'a service of its process' | 'a client') {
  const network = new TestNetwork();
  const runtime = network.host('gateway');
  const signals: AbortSignal[] = [];
  const service = news.implement({
    slow: ({ ms }) => new Promise<string>((resolve) => runtime.clock.schedule(ms, () => resolve('done'))),
    async *watch({ until }, context) {
      signals.push(context.signal);
      yield 'first';
      if (!context[until].aborted) await once(context[until], 'abort');
    },
    async *many() {
      yield* [1, 2, 3];
    },
  });
  if (target === 'a client')
    await network.run(
      new Server({ cert: 'cert', key: 'key', runtime: network.host('server') }).register(service).listen('server:1'),
    );
  const gateway = new HttpGateway(target === 'a client' ? new Client('server:1', { runtime }) : service, { runtime });
  gateway.route('/slow', news.methods.slow).route('/watch', news.methods.watch).route('/many', news.methods.many);
  const get = (path: string, headers = {}): Promise<Response> =>
    gateway.fetch(new Request(`http://gateway${path}`, { headers }));
  return { network, gateway, get, signals };
}
