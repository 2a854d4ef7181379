import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { Tags } from '../../../../src/gossip/swim/node-info.ts';
import { Server } from '../../../../src/node/server.ts';
import { type ScrapeTarget, ScrapeTargets } from '../../../../src/observability/monitoring/scrape-targets.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('the targets of Prometheus', () => {
  for (const adminPort of ['x', '', '0', '-1', '1.5', '65536'])
    it(`ignore the tag adminPort="${adminPort}"`, async () => {
      assert.deepEqual(await (await start({ adminPort })).targets(), ['a:9700']);
    });

  it('have a huge role cut', async () => {
    const { list } = await start({ role: 'x'.repeat(16_000) });
    assert.equal((await list())[0]?.labels.role?.length, 65);
  });

  it('are the nodes with an admin port or its tag', async () => {
    const { add, list } = await start({ adminPort: '9100' });
    await add('b:1', '[::]:9800', { role: 'worker' });
    await add('c:1', undefined);
    await add('d:1', undefined, { adminPort: '9200' });
    assert.deepEqual(await list(), [
      { targets: ['a:9100'], labels: { node: 'a:1' } },
      { targets: ['b:9800'], labels: { node: 'b:1', role: 'worker' } },
      { targets: ['d:9200'], labels: { node: 'd:1' } },
    ]);
  });

  it('include a port that opens later', async () => {
    const { network, add, targets } = await start();
    const server = await add('b:1', undefined);
    assert.deepEqual(await targets(), ['a:9700']);
    server.port = '0.0.0.0:9700';
    await network.advance(15_000);
    assert.deepEqual(await targets(), ['a:9700', 'b:9700']);
  });

  it('include a port on loopback only for a Prometheus on its machine', async () => {
    const { add, targets } = await start();
    await add('a:20', '127.0.0.1:9701', { adminPort: '9701' });
    await add('b:1', '127.0.0.1:9702', { adminPort: '9702' });
    assert.deepEqual(await targets(), ['a:9700']);
    assert.deepEqual(await targets('localhost:9700'), ['a:9700', '127.0.0.1:9701']);
  });

  it('have the name that was asked in place of a loopback address', async () => {
    const { add, targets } = await start({}, '127.0.0.1:1');
    await add('127.0.0.1:20', '[::]:9701');
    assert.deepEqual(await targets('front:19700'), ['front:19700', 'front:9701']);
  });

  it('include nodes that have not named their admin port, except sidecars without the tag', async (t) => {
    const { first, add, targets } = await start();
    t.mock.method(first.cluster?.inspector ?? assert.fail(), 'adminAddress', async () => undefined);
    await add('b:1', undefined);
    await add('c:1', undefined, { modelServer: 'c:8000' });
    await add('d:1', undefined, { modelServer: 'd:8000', adminPort: '9800' });
    assert.deepEqual(await targets(), ['a:9700', 'b:9700', 'd:9800']);
  });

  it('keep a failed node for an hour, unless another one has its port, and drop a node that left', async (t) => {
    const { network, first, add, list } = await start();
    const nodes = async (): Promise<unknown> => (await list()).map(({ labels }) => labels.node);
    const [b, c, d] = [await add('b:1', '[::]:9700'), await add('c:1', '[::]:9700'), await add('d:1', '[::]:9700')];
    await list();
    await network.run(Promise.all([b.cluster?.close(), c.cluster?.close(), d.close()]));
    await network.advance(20_000);
    await add('c:20', '[::]:9700');
    assert.deepEqual(await nodes(), ['a:1', 'c:20', 'b:1']);
    const { clock } = first.runtime;
    const later = clock.now() + 3_600_000;
    t.mock.method(clock, 'now', () => later);
    assert.deepEqual(await nodes(), ['a:1', 'c:20']);
  });
});

/** Claims an admin port without opening a socket. */
class ServerWithPort extends Server {
  port: string | undefined;

  override get adminAddress(): string | undefined {
    return this.port;
  }
}

async function start(ownTags: Tags = {}, seed = 'a:1') {
  const network = new TestCluster();
  const add = async (address: string, port: string | undefined, tags: Tags = {}): Promise<ServerWithPort> => {
    const server = new ServerWithPort({
      cert: 'cert',
      key: 'key',
      ca: 'ca',
      runtime: network.host(address.split(':')[0] ?? ''),
    });
    server.port = port;
    await network.run(server.listen(address));
    await network.run(server.enableCluster({ nodeId: address, tags, seeds: address === seed ? [] : [seed] }));
    await network.advance(500);
    return server;
  };
  const first = await add(seed, '[::]:9700', ownTags);
  const found = new ScrapeTargets(first, '[::]:9700');
  const list = async (host = 'cluster:9700'): Promise<readonly ScrapeTarget[]> => {
    await network.run(found.refresh());
    return found.list(host);
  };
  return {
    network,
    first,
    add,
    list,
    targets: async (host?: string) => (await list(host)).flatMap(({ targets }) => targets),
  };
}
