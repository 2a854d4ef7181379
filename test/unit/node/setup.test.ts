import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { Deferred } from '../../../src/base/util/wait.ts';
import { joinCluster } from '../../../src/cluster.ts';
import { Client } from '../../../src/index.ts';
import { Cache, distinct, Mail, Mesh } from '../../support/mesh.ts';

describe('the option setup', () => {
  it('keeps calls, keys and readiness from the node until it has ended', async () => {
    const mesh = await Mesh.start('a');
    const { network, nodes } = mesh;
    const [began, done] = [new Deferred(), new Deferred()];
    const setup = (node) => {
      node.server.health.set('', 'SERVING');
      began.resolve(node);
      return done.promise;
    };
    const options = {
      nodeId: 'b',
      seeds: ['seed:1'],
      listen: 'b:1',
      tags: { role: 'worker' },
      runtime: network.host('b'),
    };
    const joining = joinCluster({ ...options, services: [mesh.implement(Cache, 'b')], setup });
    const node = await network.run(began.promise);
    await network.advance(2_000);
    const atOwners = async (caller) =>
      distinct(await mesh.all(20, (key) => caller.client(Cache).run(1, { affinity: { ownerOf: `${key}` } })));
    assert.deepEqual([await atOwners(nodes.seed), await atOwners(node)], ['a', 'a']);
    const direct = Cache.client(new Client('b:1', { runtime: network.host('web') }));
    assert.match((await mesh.failure(direct.run(1, { timeoutMs: 500 }))).message, /not ready/);
    assert.deepEqual(
      [node.server.notReadyReasons, node.server.health.status('Cache')],
      [['the server is waiting for setup()'], 'NOT_SERVING'],
    );
    assert.equal(distinct(mesh.runs), 'a');

    done.resolve();
    assert.equal(await network.run(joining), node);
    await network.advance(2_000);
    assert.deepEqual(
      [await atOwners(nodes.seed), node.server.notReadyReasons, await network.run(direct.run(1))],
      ['a,b', [], 'b'],
    );
  });

  it('may call workers, and register a service that calls them', async () => {
    const mesh = await Mesh.start('a');
    const setup = async (node) => {
      const cache = node.client(Cache);
      const first = await cache.run(1);
      node.server.register(
        Mail.implement({ run: async () => first + (await cache.run(1)), watch: () => [], upload: () => '' }),
      );
    };
    await mesh.node('m', { tags: { role: 'worker' }, setup });
    assert.equal(await mesh.network.run(mesh.pool().client(Mail).run(1)), 'aa');
    assert.doesNotMatch(mesh.network.logs.join(), / (warn|error) /);
  });

  it('leaves the initialHealth as it is', async () => {
    const node = await (await Mesh.start()).worker('a', { initialHealth: 'NOT_SERVING', setup() {} });
    assert.equal(node.server.health.status(), 'NOT_SERVING');
  });

  it('that throws makes the node leave and free its port, and rejects with that error', async () => {
    const mesh = await Mesh.start();
    const error = new RangeError('no model');
    await assert.rejects(mesh.worker('a', { setup: () => Promise.reject(error) }), (thrown) => thrown === error);
    await mesh.network.advance(1_000);
    assert.equal(mesh.nodes.seed.cluster.node('a').state, 'left');
    assert.equal((await mesh.worker('a')).server.address, 'a:1');
  });
});
