import assert from 'node:assert/strict';
import { type IncomingHttpHeaders, request } from 'node:http';
import { connect } from 'node:net';
import { describe, it } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { joinCluster } from '../../../src/node/join-cluster.ts';
import { Server } from '../../../src/node/server.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { TestNetwork } from '../../../src/testing.ts';

describe('the admin port', () => {
  it('disconnects a client that sends many requests at once', async (t) => {
    const server = new Server({ cert: 'cert', key: 'key' });
    t.after(() => server.close());
    const { address } = await server.enableAdmin({ address: '127.0.0.1:0' });
    const socket = connect(Number(address.split(':')[1]), '127.0.0.1');
    socket.write(`${'GET /metrics HTTP/1.1\r\nhost: a\r\n\r\n'.repeat(100)}GET /livez HTTP/1.0\r\n\r\n`);
    assert.ok((await socket.toArray().catch(() => [])).join('').split('200 OK').length < 100);
  });

  it('refuses a public host name on every path when it listens on loopback', async (t) => {
    const server = new Server({ cert: 'cert', key: 'key' });
    t.after(() => server.close());
    const { address } = await server.enableAdmin({ address: '127.0.0.1:0', allowedHosts: ['Ops.example.com'] });
    for (const path of ['/livez', '/readyz', '/metrics', '/metrics?a', '/sd', '/', '/api/stream', '/nothing'])
      for (const host of ['page.example.com:9700', 'localhost.example.com', 'svc.example.com.'])
        assert.equal((await get(address, path, { host })).status, 421, `${host}${path}`);
    for (const host of ['localhost:1', '[::1]:1', '10.0.0.1', 'cluster:1', 'a.b.svc', 'a.local', 'ops.example.com:1'])
      assert.equal((await get(address, '/metrics', { host })).status, 200, host);
  });

  it('does not open unless allowedHosts is a list of names', async (t) => {
    const server = new Server({ cert: 'cert', key: 'key' });
    t.after(() => server.close());
    for (const allowedHosts of ['ops.example', 7, [7], ['']] as never[])
      await assert.rejects(server.enableAdmin({ address: '127.0.0.1:0', allowedHosts }), {
        code: 'INVALID_ARGUMENT',
        message: /allowedHosts/,
      });
  });

  it('makes large metrics at most once a second', async (t) => {
    const network = new TestNetwork();
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
    t.after(() => network.run(server.close()));
    const { address } = await server.enableAdmin({ address: '127.0.0.1:0' });
    const names = Array.from({ length: 200 }, (_, i) => `Test.m${i}`);
    for (const name of names) server.registerRaw(name, (bytes) => bytes);
    await network.run(server.listen('server:1'));
    const client = new Client('server:1', { runtime: network.host('client') });
    const scrape = async (): Promise<string> => {
      await network.run(Promise.all(names.map((name) => client.callRaw(name, Buffer.alloc(0)))));
      return (await get(address, '/metrics')).body;
    };
    const first = await scrape();
    assert.ok((await scrape()) === first, 'at once');
    await network.advance(1_000);
    assert.ok((await scrape()) !== first, 'after a second');
  });

  it('lists no targets for Prometheus while its node does not know the cluster', async (t) => {
    const network = new TestNetwork();
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('new') });
    t.after(() => network.run(server.close()));
    const { address } = await server.enableAdmin({ address: '127.0.0.1:0' });
    assert.deepEqual(await get(address, '/sd'), { status: 503, body: 'not listening\n' });
    await network.run(server.listen('new:1'));
    const joining = server.enableCluster({ seeds: ['seed:1'] });
    await network.advance(1_000);
    assert.equal((await get(address, '/sd')).status, 503);
    await network.run(
      Promise.all([
        joining,
        joinCluster({ runtime: network.host('seed'), listen: 'seed:1', tags: { adminPort: '9700' } }),
      ]),
    );
    server.health.set('', 'NOT_SERVING');
    let body: string | undefined;
    void get(address, '/sd').then((response) => ({ body } = response));
    // The node asks its seed, in the time of the test network.
    while (body === undefined) await Promise.all([network.advance(10), setImmediate()]);
    assert.equal(JSON.parse(body).length, 2);
  });

  it('lists a lone server on every address under the name by which it was asked', async (t) => {
    const transport = {
      name: 'none',
      connect: () => Promise.reject(new Error('not used')),
      listen: async ({ address }: { readonly address: string }) => ({ address, close: async () => undefined }),
    };
    const server = new Server({ cert: 'cert', key: 'key', transport });
    t.after(() => server.close());
    await server.listen('0.0.0.0:4000');
    const { address } = await server.enableAdmin({ address: '127.0.0.1:0' });
    assert.equal((await get(address, '/sd', { host: 'app:9700' })).body, '[{"targets":["app:9700"],"labels":{}}]');
  });

  it('tells the dashboard that a server without a cluster is not ready', async (t) => {
    const server = new Server({ cert: 'cert', key: 'key' });
    t.after(() => server.close());
    server.health.set('', 'NOT_SERVING');
    const { address } = await server.enableAdmin({ address: '127.0.0.1:0' });
    const { body } = await fetch(`http://${address}/api/stream`);
    let text = '';
    for await (const chunk of body ?? []) {
      text += Buffer.from(chunk).toString();
      if (text.includes('\n\n')) break;
    }
    assert.deepEqual(JSON.parse(text.slice('data: '.length, text.indexOf('\n\n'))).nodes[0].unready, ['']);
  });

  it('answers probes and Prometheus until the server has closed', async () => {
    const network = new TestNetwork();
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
    const { address } = await server.enableAdmin({ address: '127.0.0.1:0' });
    assert.deepEqual(await get(address, '/readyz'), { status: 503, body: 'not listening\n' });
    await network.run(server.listen('server:1'));
    assert.deepEqual(await get(address, '/livez'), { status: 200, body: 'alive\n' });
    assert.deepEqual(await get(address, '/readyz'), { status: 200, body: 'ready\n' });
    assert.match((await get(address, '/metrics')).body, /^# HELP rpcnet_/);
    assert.deepEqual(await get(address, '/sd'), { status: 200, body: `[{"targets":["${address}"],"labels":{}}]` });
    assert.equal((await get(address, '/api/stream', { host: 'evil.example' })).status, 421);
    assert.match((await get(address, '/')).body, /<title>RpcNet/);
    for (const path of ['/nothing', '/page.txt', '/../package.json', '/%2e%2e/admin.js'])
      assert.equal((await get(address, path)).status, 404);
    assert.equal((await get(address, '/livez', {}, 'POST')).status, 405);
    await assert.rejects(server.enableAdmin({ address }), { code: 'ALREADY_EXISTS' });
    const other = new Server({ cert: 'cert', key: 'key' });
    await assert.rejects(other.enableAdmin({ address }), { code: 'ALREADY_EXISTS', message: /port .* is in use/ });

    server.registerRaw('Test.hang', () => new Promise(() => undefined));
    const client = new Client('server:1', { runtime: network.host('client') });
    const call = assert.rejects(client.callRaw('Test.hang', Buffer.alloc(0)), { code: 'UNAVAILABLE' });
    await network.advance(100);
    const closing = server.close();
    assert.deepEqual(await get(address, '/readyz'), { status: 503, body: 'closing\n' });
    await network.run(Promise.all([call, closing]));
    await assert.rejects(get(address, '/livez'), { code: 'ECONNREFUSED' });
  });
});

// biome-ignore lint/complexity/useMaxParams: as in the request line
function get(
  address: string,
  path: string,
  headers: IncomingHttpHeaders = {},
  method = 'GET',
): Promise<{ status: number; body: string }> {
  return new Promise((resolve, reject) => {
    const sent = request(`http://${address}${path}`, { method, headers }, (response) => {
      let body = '';
      response.on('data', (part) => {
        body += String(part);
      });
      response.on('end', () => resolve({ status: response.statusCode ?? 0, body }));
    });
    sent.on('error', reject).end();
  });
}
