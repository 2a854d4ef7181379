import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { metricsText } from '../../../src/admin.ts';
import { ClusterClient, WorkerRegistry } from '../../../src/cluster.ts';
import { nodeOptions } from '../../../src/gateways/models/model-node.ts';
import { HttpGateway } from '../../../src/http.ts';
import { HealthClient, intercept } from '../../../src/index.ts';
import { ComputeClient, computeService } from '../../golden/codegen/generated/compute/index.ts';
import { Cache, Mail, Mesh } from '../../support/mesh.ts';

const warningsOf = ({ network }) => network.logs.filter((line) => / (warn|error) /.test(line));

describe('the entries', () => {
  it('take a service of defineService, a node and a pool, and log nothing', async () => {
    const mesh = await Mesh.start('a');
    for (const caller of [mesh.nodes.seed, mesh.pool({ connection: { metrics: undefined } })]) {
      assert.equal(await mesh.network.run(caller.client(Cache).run(1, { idempotent: undefined })), 'a');
      const gateway = new HttpGateway(caller, { runtime: mesh.network.host('http') }).route('/run', Cache.methods.run);
      const request = new Request('http://http/run', {
        method: 'POST',
        body: '1',
        headers: { 'content-type': 'application/json' },
      });
      assert.equal(await (await mesh.network.run(gateway.fetch(request))).json(), 'a');
      caller.workers.onOwnersChange('ComesLater', () => {});
    }
    mesh.nodes.a.server.health.set('database', 'NOT_SERVING');
    assert.deepEqual(warningsOf(mesh), []);
  });

  it('say what to pass in place of what cannot work', async () => {
    const mesh = await Mesh.start();
    const node = mesh.nodes.seed;
    const table = [
      [
        (given) => node.client(given),
        [undefined, 'Cache', computeService, node.client(Cache), () => {}],
        /a generated client class/,
      ],
      [
        (given) => new HttpGateway(given),
        [undefined, 'a:1', Cache, node.server, node.workers, Promise.resolve()],
        /a node, a pool/,
      ],
      [(given) => new HttpGateway(node).route('/', given), [undefined, node.client(Cache).run], /greetingMethods/],
      [
        (given) => new ComputeClient(given),
        [node, node.workers, mesh.pool(), 'a:1', Promise.resolve()],
        /workers\.channel/,
      ],
      [(given) => Cache.client(given).run(1), [node, undefined, {}], /workers\.channel/],
      [(given) => new HealthClient(given), [node], /workers\.channel/],
      [(given) => intercept(given, []), [node], /workers\.channel/],
      [(given) => node.server.register(given), [undefined, Cache, computeService], /implement\(handler\)/],
      [(given) => mesh.node('b', { services: [given] }), [undefined, Cache, computeService], /services\[0\]/],
      [(given) => new WorkerRegistry(given), [undefined, node], /node\.cluster/],
      [(given) => new ClusterClient(given), [undefined, node], /WorkerRegistry/],
      [(given) => metricsText(given), [node], /node\.server/],
    ];
    for (const [use, values, message] of table)
      for (const given of values)
        await assert.rejects(async () => use(given), { code: 'INVALID_ARGUMENT', message }, `${use}`);
  });

  it('keep their defaults for options that are undefined', () => {
    const unset = { maxMessageBytes: undefined };
    assert.deepEqual(
      nodeOptions({ closeOnSignal: undefined, server: unset, workers: { connection: unset } }, {}),
      nodeOptions({}, {}),
    );
  });
});

describe('a likely mistake', () => {
  const twice = (mesh, task) => mesh.all(2, async () => task(mesh.nodes.a));
  const mistakes = {
    'health.set got the name "cache".* write "Cache"': (mesh) =>
      twice(mesh, ({ server }) => server.health.set('cache', 'NOT_SERVING')),
    'health.set got the name "MailService"': (mesh) => {
      mesh.nodes.a.server.health.set('MailService', 'NOT_SERVING');
      mesh.nodes.a.server.register(mesh.implement(Mail, 'a'));
    },
    'ownerOf got the name "CacheClient"': (mesh) => twice(mesh, ({ workers }) => workers.ownerOf('CacheClient', 'key')),
    'onOwnersChange got the name "mail"': (mesh) => {
      mesh.nodes.a.workers.onOwnersChange('mail', () => {});
      return mesh.worker('m', { service: Mail });
    },
    'broadcast found no worker. The node m has Mail.*role=worker': async (mesh) => {
      await mesh.worker('m', { service: Mail, tags: { role: 'mail' } });
      await twice(mesh, ({ workers }) => workers.broadcast(Mail).run(1));
    },
    'joinTimeoutMs has no effect': (mesh) => mesh.node('n', { waitForJoin: false, joinTimeoutMs: 5_000 }),
  };
  for (const [warning, make] of Object.entries(mistakes))
    it(`warns once: ${warning}`, async () => {
      const mesh = await Mesh.start('a');
      await make(mesh);
      await mesh.network.advance(2_000);
      assert.equal(warningsOf(mesh).length, 1, warningsOf(mesh).join('\n'));
      assert.match(warningsOf(mesh)[0], new RegExp(warning));
    });

  for (const others of ['', 'a'])
    it(`with a tag is named in the call's error, beside ${others.length} other workers`, async () => {
      const mesh = await Mesh.start(others);
      const node = await mesh.node('m', { services: [mesh.implement(Mail, 'm')] });
      for (const caller of [mesh.nodes.seed, mesh.pool()])
        assert.match(
          (await mesh.failure(caller.client(Mail).run(1))).message,
          /The node m has Mail, but is no worker: add the tag role=worker/,
        );
      node.cluster.setTag('role', 'worker');
      assert.match(
        (await mesh.failure(mesh.pool().client(Mail, 'gpu=yes').run(1))).message,
        /m has Mail, but does not match the filter gpu=yes/,
      );
    });
});
