// A user's test file, which compatibility.test.ts runs with Jest and with Vitest. The timers are fake before the package is loaded, as with
// Jest's `enableGlobally`.
const runner = typeof jest === 'undefined' ? vi : jest;
runner.useFakeTimers();

const { Client, createDevelopmentCertificates, defineService, loadIdentity, Server, stream } = require('rpcnet');
const { joinCluster } = require('rpcnet/cluster');
const { HttpGateway } = require('rpcnet/http');
const { TestNetwork } = require('rpcnet/testing');

const any = { '~standard': { version: 1, vendor: 'test', validate: (value) => ({ value }) } };
const echo = defineService('Echo', { echo: { input: any, output: any }, count: { output: stream(any) }, never: {} });
const service = echo.implement({
  echo: (value) => value,
  async *count() {
    for (let i = 0; i < 3000; i++) yield i;
  },
  never: () => new Promise(() => undefined),
});
const worker = { tags: { role: 'worker' }, services: [service] };

test('a cluster on the test network', async () => {
  const network = new TestNetwork();
  const gateway = await network.run(joinCluster({ runtime: network.host('a'), listen: 'a:1' }));
  await network.run(joinCluster({ ...worker, runtime: network.host('b'), listen: 'b:1', seeds: ['a:1'] }));
  await network.run(makeCalls(echo.client(gateway.workers.channel())));
});

test.each(['quic', 'tls', 'auto'])('a server with the transport %s', async (transport) => {
  const { ca, node } = await createDevelopmentCertificates();
  const server = new Server({ ...node, key: new TextEncoder().encode(node.key), transport }).register(service);
  const address = await server.listen('127.0.0.1:0');
  await expect(new Server({ ...node, transport }).listen(address)).rejects.toMatchObject({ code: 'ALREADY_EXISTS' });
  const client = await Client.connect(address, { ca: Buffer.from(ca.cert), transport });
  await makeCalls(echo.client(client));
  await expect(echo.client(client).never({ signal: AbortSignal.timeout(20) })).rejects.toMatchObject({
    code: 'DEADLINE_EXCEEDED',
  });
  await client.close();
  await server.close({ graceMs: 50 });
  await expect(Client.connect(address, { ca: ca.cert, transport })).rejects.toMatchObject({ code: 'UNAVAILABLE' });
});

test.each(['quic', 'tls'])('a cluster over %s', async (transport) => {
  const { ca, node } = await createDevelopmentCertificates();
  const gossipKey = structuredClone(crypto.getRandomValues(new Uint8Array(32)));
  const options = { identity: { ...node, ca: ca.cert }, server: { transport }, profile: 'local', gossipKey };
  const gateway = await joinCluster(options);
  const other = await joinCluster({ ...options, ...worker, seeds: [gateway.server.address] });
  await makeCalls(echo.client(gateway.workers.channel()));
  await Promise.all([other.close({ graceMs: 50 }), gateway.close()]);
});

test('an HTTP gateway', async () => {
  const gateway = new HttpGateway(service).route('/echo', echo.methods.echo);
  const request = new Request('http://localhost/echo', {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: '{"a":1}',
  });
  expect(await (await gateway.fetch(request)).json()).toEqual({ a: 1 });
});

test('an error of Node.js is recognized', () =>
  expect(loadIdentity({ certPath: 'missing.pem', keyPath: 'missing.pem' })).rejects.toMatchObject({
    code: 'NOT_FOUND',
  }));

async function makeCalls(client) {
  const value = { at: new Date(5), map: new Map([[1, new Set([2])]]), bytes: new Uint8Array(300_000) };
  // In Jest, the clone belongs to another realm.
  for (const sent of [value, structuredClone(value)]) {
    const { at, map, bytes } = await client.echo(sent);
    expect([at, map, bytes.length]).toEqual([value.at, value.map, value.bytes.length]);
  }
  for (let i = 0; i < 50; i++) expect(await client.echo(i)).toBe(i);
  let count = 0;
  for await (const _ of client.count()) count++;
  expect(count).toBe(3000);
  await expect(client.never({ timeoutMs: 20 })).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
}
