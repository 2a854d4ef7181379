import assert from 'node:assert/strict';
import { once } from 'node:events';
import { get } from 'node:http';
import { describe, it, type TestContext } from 'node:test';
import { gzipSync } from 'node:zlib';
import { joinCluster } from '../../../src/cluster.ts';
import { poolFetch } from '../../../src/models.ts';
import { ModelPool, until } from '../../integration/models/pool.ts';
import { readEvents, TOKENS } from '../../support/mock-model-server.ts';

async function started(t: TestContext) {
  const pool = new ModelPool(t);
  const gateway = await pool.gateway();
  const options = { paths: ['default', '/jobs', '/jobs/*'], idempotentPaths: ['/render/{name}'], health: '/health' };
  const servers = [await pool.server('a', options), await pool.server('b', options)] as const;
  const node = await joinCluster(pool.options);
  t.after(() => node.close({ graceMs: 0 }));
  await until(() => node.workers.registry.workers({ 'model:smol': '' }).length === 2);
  const runs = () => servers.flatMap(({ requests }) => requests.splice(0)).length;
  return { pool, gateway, servers, node, runs, fetch: poolFetch(node, { resume: true }) };
}

describe('the fetch of a pool', { concurrency: 3 }, () => {
  it("gives Anthropic's clients the request's id", async (t) => {
    const { headers } = await (await started(t)).fetch('http://any/v1/messages', { method: 'POST', body: 'no JSON' });
    assert.equal(headers.get('request-id'), headers.get('x-request-id') ?? '');
  });

  it('returns chunks whose buffers hold nothing else', async (t) => {
    const body = JSON.stringify({ model: 'smol', stream: true, messages: [{ role: 'user' }] });
    const response = await (await started(t)).fetch('http://any/v1/chat/completions', { method: 'POST', body });
    const extraBytes = new Set();
    for await (const chunk of response.body) extraBytes.add(chunk.buffer.byteLength - chunk.length);
    assert.deepEqual([...extraBytes], [0]);
  });

  it('routes by model and resumes, as a gateway does', async (t) => {
    const { servers, fetch } = await started(t);
    let breaks = 0;
    for (const server of servers)
      server.onEvent = (index, response) => index === 4 && breaks++ === 0 && response.destroy();
    const chat = (request: object) =>
      fetch(
        new Request('http://any/v1/chat/completions', {
          method: 'POST',
          body: JSON.stringify({ model: 'smol', messages: [{ role: 'user' }], ...request }),
        }),
      );
    assert.equal(readEvents(await (await chat({ stream: true })).text()).text, TOKENS.join(''));
    assert.deepEqual(
      [(await chat({ model: 'none' })).status, (await chat({ image: 'x'.repeat(9e6) })).status],
      [404, 200],
    );
    assert.equal((await chat({ image: 'x'.repeat(34e6) })).status, 413);
  });

  it('repeats only what is safe, and finds the server that has a job', async (t) => {
    const { servers, fetch, runs } = await started(t);
    for (const [path, expected] of [
      ['/render/a', [200, 2]],
      ['/jobs', [500, 1]],
    ] as const) {
      const statuses = [500, 200];
      for (const server of servers)
        server.override = (response) => response.writeHead(statuses.shift() as number).end();
      assert.deepEqual([(await fetch(path, { method: 'POST', body: '1' })).status, runs()], expected);
    }
    for (const server of servers)
      server.override = (response) => response.writeHead(server.name === 'b' ? 200 : 404).end(server.name);
    for (let i = 0; i < 6; i++) assert.equal(await (await fetch('/jobs/7')).text(), 'b');
  });

  it('sends a stream of strings as text, and rejects when a body fails', async (t) => {
    const { servers, fetch, runs } = await started(t);
    for (const server of servers) server.override = (response, json) => response.end(json);
    const post = (...chunks: unknown[]) => {
      const pull = (body: ReadableStreamDefaultController): void => {
        if (chunks[0] instanceof Error) body.error(chunks[0]);
        else if (chunks.length > 0) body.enqueue(chunks.shift());
        else body.close();
      };
      return fetch('/jobs', { method: 'POST', duplex: 'half', body: new ReadableStream({ pull }) });
    };
    const cause = new Error('The disk failed');
    assert.equal(await (await post('"Grü', Buffer.from('ße"'))).text(), 'Grüße');
    await assert.rejects(post('1', cause), { name: 'TypeError', message: 'fetch failed', cause });
    await assert.rejects(post('1', 2), (error: Error) => /a Uint8Array or a string/.test(String(error.cause)));
    assert.equal(runs(), 1);
  });

  it('follows redirects, decodes gzip, and stops the server at an abort', async (t) => {
    const { servers, fetch, node } = await started(t);
    let isClosed = false;
    for (const server of servers)
      server.override = (response, json) => {
        const { url } = response.req;
        if (url === '/jobs') return response.writeHead(307, { location: `${server.url}/jobs/new?a=1` }).end();
        if (url === '/jobs/none') return response.writeHead(204).end();
        if (url === '/jobs/endless') return response.once('close', () => (isClosed = true)).write('a');
        return response.writeHead(200, { 'content-encoding': 'gzip' }).end(gzipSync(`${url} ${json}`));
      };
    const followed = await fetch('/jobs', { method: 'POST', body: '7' });
    assert.deepEqual(
      [await followed.text(), followed.url, followed.redirected],
      ['/jobs/new?a=1 7', 'http://pool/jobs/new?a=1', true],
    );
    assert.equal((await fetch('/jobs', { redirect: 'manual' })).headers.get('location'), '/jobs/new?a=1');
    assert.equal((await fetch('/jobs/none')).body, null);
    const leaving = new AbortController();
    const endless = await fetch('/jobs/endless', { signal: leaving.signal });
    leaving.abort();
    await assert.rejects(endless.text(), { name: 'AbortError' });
    await until(() => isClosed && node.cluster.ownCalls.size === 0);
  });
});

describe('the paths of an exposed server', () => {
  it('keep the length of a download, and let no path escape', async (t) => {
    const { gateway, servers, runs, pool } = await started(t);
    for (const server of servers)
      server.override = (response) => response.writeHead(200, { 'content-length': 100_000 }).end(Buffer.alloc(100_000));
    for (const method of ['GET', 'HEAD']) {
      const response = await fetch(new URL('/jobs/secret-7', gateway.url), { method });
      assert.deepEqual(
        [response.headers.get('content-length'), (await response.arrayBuffer()).byteLength],
        ['100000', method === 'GET' ? 100_000 : 0],
      );
    }
    for (const path of ['/jobs/../admin', '/jobs/%2e%2e/admin', '/jobs/..%2Fadmin']) {
      const [response] = await once(get({ host: '127.0.0.1', port: new URL(gateway.url).port, path }), 'response');
      assert.equal(response.resume().statusCode, 404);
    }
    assert.deepEqual(
      [runs(), pool.log.some((line) => line.includes('"path":"/jobs/*"')), /secret/.test(pool.log.join())],
      [2, true, false],
    );
  });
});
