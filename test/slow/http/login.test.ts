import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import { describe, it, mock } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { HttpGateway } from '../../../src/http.ts';
import { Client, createDevelopmentCertificates, defineService, Server, stream, threaded } from '../../../src/index.ts';
import { withJobId } from '../../../src/rpc/calls/identity.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { callers } from '../../support/threaded/who-calls.ts';

const files = defineService('Files', {
  store: { input: stream(z.instanceof(Uint8Array)), output: z.number() },
  count: { input: z.object({ text: z.string() }), output: z.number() },
});
const ADA = { tenant: 'acme', user: { id: 'ada' } };

function gatewayOf(t) {
  const service = files.implement({
    store: async (chunks) => {
      let bytes = 0;
      for await (const { length } of chunks) bytes += length;
      return bytes;
    },
    count: ({ text }) => text.length,
  });
  const gateway = new HttpGateway(service, { authenticate: ({ headers }) => sleep(20, headers.authorization && ADA) });
  t.after(() => gateway.close({ graceMs: 0 }));
  return gateway.routes('/', files.methods, { store: true, count: true });
}

describe('a login over real sockets', () => {
  it('refuses an upload before it asks for the body', async (t) => {
    const address = await gatewayOf(t).listen('127.0.0.1:0');
    const headers = { expect: '100-continue', 'content-length': 1e6 };
    const upload = request(`http://${address}/store`, { method: 'PUT', headers });
    upload.on('continue', () => assert.fail('The gateway asked for the body')).flushHeaders();
    const [{ statusCode }] = await once(upload, 'response');
    upload.destroy();
    assert.equal(statusCode, 401);
  });

  it('loses no byte to a listener that observes the body meanwhile', async (t) => {
    const gateway = gatewayOf(t);
    const server = createServer((incoming, response) => {
      gateway.listener(incoming, response);
      incoming.on('data', () => undefined);
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    t.after(() => server.close().closeAllConnections());
    const headers = { authorization: 'ada', 'content-type': 'application/json' };
    const post = async (path, body) =>
      (await fetch(`http://127.0.0.1:${server.address().port}${path}`, { method: 'POST', headers, body })).json();
    for (const size of [5, 500_000]) {
      assert.equal(await post('/store', 'a'.repeat(size)), size);
      assert.equal(await post('/count', JSON.stringify({ text: 'a'.repeat(size) })), size);
    }
  });

  it('reaches a handler in a worker thread, and its inner calls', async (t) => {
    const service = threaded(callers, new URL('../../support/threaded/who-calls.ts', import.meta.url));
    const gateway = new HttpGateway(service, { authenticate: () => ADA }).route('/who', callers.methods.who);
    t.after(() => gateway.close());
    const headers = { 'content-type': 'application/json' };
    const response = await gateway.fetch(new Request('http://gateway/who', { method: 'POST', headers }));
    assert.deepEqual(await response.json(), ['acme', ADA.user, 'acme', ADA.user]);
  });
});

describe("a job's id in a worker thread", () => {
  async function callThread(t, settings) {
    const service = threaded(callers, new URL('../../support/threaded/who-calls.ts', import.meta.url));
    const gateway = new HttpGateway(service, { forwardHeaders: ['rpcnet-job'] });
    gateway.route('/job', callers.methods.job, settings);
    t.after(() => gateway.close());
    const headers = { 'content-type': 'application/json', 'rpcnet-job': 'from-a-page' };
    const response = await gateway.fetch(new Request('http://gateway/job', { method: 'POST', headers }));
    return response.json();
  }

  it('reaches the handler, and is not in its metadata', async (t) => {
    const options = () => ({ metadata: withJobId(undefined, 'job-1') });
    assert.deepEqual(await callThread(t, { options }), ['job-1', false]);
  });

  it('cannot be set by a forwarded header', async (t) => {
    assert.deepEqual(await callThread(t, {}), [null, true]);
  });
});

describe('addMetrics', () => {
  it('appends the texts of the functions that work, and logs the others', async (t) => {
    const network = new TestNetwork();
    const warn = mock.fn();
    const logger = { debug() {}, info() {}, warn, error() {} };
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), logger });
    const admin = await server.enableAdmin({ address: '127.0.0.1:0' });
    t.after(() => admin.close());
    const hanging = new Promise((reached) => server.addMetrics(() => new Promise(() => reached())));
    for (const read of [() => 'a_total 1', () => assert.fail('broken'), () => 7, async () => 'b_total 2\n'])
      server.addMetrics(read);
    const response = fetch(`http://${admin.address}/metrics`);
    await hanging;
    await network.advance(5_000);
    assert.match(await (await response).text(), /^# HELP .*\na_total 1\nb_total 2\n$/s);
    const errors = warn.mock.calls.map(({ arguments: [, { error }] }) => error).join();
    for (const reason of [/broken/, /got 7/, /within 5000 ms/]) assert.match(errors, reason);
    assert.throws(() => server.addMetrics('a_total 1'), { code: 'INVALID_ARGUMENT' });
  });
});

describe('a caller without a certificate at a worker thread', () => {
  it('fails only the handlers that read what it claims', async (t) => {
    const { ca, node } = await createDevelopmentCertificates();
    const service = threaded(callers, new URL('../../support/threaded/who-calls.ts', import.meta.url));
    const server = new Server({ ...node, ca: ca.cert }).register(service);
    await server.listen('127.0.0.1:0');
    const connection = new Client(server.address, { ca: ca.cert });
    t.after(() => connection.close().then(() => server.close()));
    const client = callers.client(connection);
    await assert.rejects(client.who({ user: ADA.user }), { code: 'UNAUTHENTICATED' });
    await assert.rejects(client.job({ metadata: withJobId(undefined, 'job-1') }), { code: 'UNAUTHENTICATED' });
    assert.equal((await client.job({ user: ADA.user }))[0], null);
  });
});
