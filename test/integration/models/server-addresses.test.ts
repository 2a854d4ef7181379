// Needs its own process: it replaces the resolver, and sets an environment variable.
import assert from 'node:assert/strict';
import dns from 'node:dns';
import { EventEmitter, once } from 'node:events';
import { createServer } from 'node:http';
import { describe, it } from 'node:test';
import { Upstream } from '../../../src/gateways/models/upstream/upstream.ts';
import { UNREACHABLE, UpstreamCall } from '../../../src/gateways/models/upstream/upstream-call.ts';

async function listen(t, port = 0) {
  const keys = [];
  const server = createServer((request, response) => {
    keys.push(request.headers.authorization);
    if (request.url === '/reset') request.socket.destroy();
    else response.end('{}');
  });
  const stop = () => new Promise((resolve) => server.close(resolve).closeAllConnections());
  t.after(stop);
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return { port: server.address().port, keys, stop };
}

/** Starts a server whose name resolves once. Every later lookup fails, as with SERVFAIL. */
async function start(t, protocol, addresses = ['127.0.0.1']) {
  const server = await listen(t);
  const upstream = new Upstream(`${protocol}://gpu.test:${server.port}`, 'secret');
  const failure = Object.assign(new Error('SERVFAIL'), { code: 'EAI_AGAIN', syscall: 'getaddrinfo' });
  const answers = [addresses.map((address) => ({ address, family: 4 }))];
  const { lookup } = dns;
  t.mock.method(dns, 'lookup', (host, options, done) => {
    if (host !== 'gpu.test') return lookup(host, options, done);
    return answers.length > 0 ? done(null, answers.pop()) : done(failure);
  });
  const known = () =>
    new Promise((resolve) =>
      upstream.hostAddresses.lookup('gpu.test', { all: true }, (error, all) =>
        resolve(error?.code ?? all.map(({ address }) => address).join()),
      ),
    );
  await known();
  return { server, upstream, known };
}

describe("a model server's previous address, while DNS fails", () => {
  it('is used while the server accepts connections, even if a health check breaks off', async (t) => {
    const { upstream } = await start(t, 'http');
    await assert.rejects(upstream.get('/reset'), { code: 'ECONNRESET' });
    assert.equal((await upstream.get('/health')).status, 200);
  });

  it('is not used for another program that listens there after the server has stopped', async (t) => {
    const { server, upstream } = await start(t, 'http');
    await server.stop();
    await assert.rejects(upstream.get('/health'), { code: 'ECONNREFUSED' });
    const other = await listen(t, server.port);
    await assert.rejects(upstream.get('/health'), { code: 'EAI_AGAIN' });
    const request = upstream.send({ method: 'POST', target: '/v1/completions', headers: [], body: Buffer.from('{}') });
    await assert.rejects(once(request, 'response'), { code: 'EAI_AGAIN' });
    assert.deepEqual(other.keys, []);
  });

  it('is forgotten alone if another address of the name still accepts', async (t) => {
    const { upstream, known } = await start(t, 'http', ['127.0.0.2', '127.0.0.1']);
    assert.equal((await upstream.get('/health')).status, 200);
    assert.equal(await known(), '127.0.0.1');
  });

  it('is kept with HTTPS, unless certificates are not verified', async (t) => {
    const { server, upstream, known } = await start(t, 'https');
    await server.stop();
    await assert.rejects(upstream.get('/health'), { code: 'ECONNREFUSED' });
    assert.equal(await known(), '127.0.0.1');
    process.env.NODE_TLS_REJECT_UNAUTHORIZED = '0';
    t.after(() => delete process.env.NODE_TLS_REJECT_UNAUTHORIZED);
    await assert.rejects(upstream.get('/health'), { code: 'ECONNREFUSED' });
    assert.equal(await known(), 'EAI_AGAIN');
  });
});

describe('a request to a name with several addresses', () => {
  it('counts as unsent if the first address times out and the others refuse', async () => {
    const request = Object.assign(new EventEmitter(), { destroy() {} });
    const call = new UpstreamCall(() => request, { onEnd() {} });
    request.emit('error', Object.assign(new AggregateError([]), { code: 'ETIMEDOUT' }));
    await assert.rejects(call.next(), { code: 'UNAVAILABLE', notTaken: true, cause: UNREACHABLE });
  });
});
