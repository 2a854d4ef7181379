import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ApiKeys } from '../../../src/gateways/models/api-keys.ts';
import { readModelBody } from '../../../src/gateways/models/dialects/model-body.ts';
import { startGateway } from '../../../src/models.ts';
import { errorOf, ModelPool, SERVER_KINDS, until } from '../../integration/models/pool.ts';
import { MockModelServer } from '../../support/mock-model-server.ts';

const KEYS = ['ada', 'bob', { key: 'cy-1', name: 'Cy' }, { key: 'cy-2', name: 'Cy' }];
const JSON_TYPE = { 'content-type': 'application/json' };
const as = (key) => ({ headers: { 'x-api-key': key, ...JSON_TYPE } });

async function start(t, ownedBy, { paths, ...options } = {}) {
  const pool = new ModelPool(t, 'direct');
  const { url } = await pool.gateway({ apiKeys: KEYS, ...options });
  const server = await pool.server('a', { paths }, { details: { owned_by: ownedBy } });
  /** Returns the body that the server gets. */
  const sent = async (key, path, members = {}) => {
    assert.equal((await pool.post(path, { model: 'smol', ...members }, as(key))).status, 200);
    return server.requests.at(-1).json;
  };
  return { pool, url, server, sent };
}

describe('a stored response', () => {
  it('is read and continued only by keys of its owner', async (t) => {
    const { pool, url, server, sent } = await start(t, 'vllm', { paths: ['default', '/v1/*'] });
    const { request_id: id } = await sent('cy-1', '/v1/responses');
    const history = { model: 'smol', previous_response_id: id };
    const requestsOf = (key) => [
      fetch(`${url}/responses/${id}`, as(key)),
      fetch(`${url}/%72esponses/${id.replaceAll('_', '%5F')}`, as(key)),
      pool.post(`/v1/responses/${id}/cancel`, {}, as(key)),
      pool.post('/v1/responses', history, as(key)),
      pool.post('/v1/responses/input_tokens', history, as(key)),
    ];
    for (const response of requestsOf('bob'))
      assert.match(await errorOf(response), /^404 .*another API key.*same name/);
    assert.equal(server.requests.length, 1);
    for (const response of requestsOf('cy-2')) assert.equal((await response).status, 200);
  });

  it('cannot be replaced by another key, however the route is spelled', async (t) => {
    const { sent } = await start(t, 'sglang', { paths: ['default', '/v1/*'] });
    const { request_id: id } = await sent('ada', '/v1/responses', { request_id: 'order-7' });
    assert.match(id, /^order-7./);
    for (const path of ['/v1/responses', '/v1/%72esponses'])
      for (const chosen of [id, 'order-7'])
        assert.notEqual((await sent('bob', path, { request_id: chosen })).request_id, id);
  });

  it('keeps its owner if its id is long and the body is large', async (t) => {
    const { pool, sent } = await start(t, 'vllm');
    const [chosen, input] = ['x'.repeat(2_000), 'y'.repeat(20_000)];
    const { request_id: id } = await sent('ada', '/v1/responses', { request_id: chosen, input });
    assert.ok(id.startsWith(chosen));
    const response = await pool.post('/v1/responses', { model: 'smol', previous_response_id: id, input }, as('bob'));
    assert.equal(response.status, 404);
  });

  it('is not created from a body that the gateway cannot read', async (t) => {
    const { pool, server } = await start(t, 'vllm', { paths: ['default', '/v1/*'] });
    assert.equal((await pool.post('/v1/responses', '{"model":"smol","top_p":NaN}', as('bob'))).status, 400);
    assert.equal(server.requests.length, 0);
  });

  it('passes if its server has chosen the id', async (t) => {
    const { sent } = await start(t, 'llamacpp', { sharedCache: 'others' });
    const members = { previous_response_id: 'resp_1' };
    assert.deepEqual(await sent('ada', '/v1/responses', members), { model: 'smol', ...members });
  });
});

describe('the cache salt', () => {
  it("differs between owners, and between a client's own salts", async (t) => {
    const { sent } = await start(t, 'vllm');
    const saltOf = async (key, own) => (await sent(key, '/v1/chat/completions', { cache_salt: own })).cache_salt;
    const [ada, cy] = [await saltOf('ada'), await saltOf('cy-1')];
    const others = [await saltOf('bob'), await saltOf('bob', ada), await saltOf('ada', 'a'), await saltOf('ada', 'b')];
    assert.equal(new Set([undefined, ada, cy, ...others]).size, 7);
    assert.deepEqual([await saltOf('ada'), await saltOf('cy-2')], [ada, cy]);
    const batch = await saltOf('ada', ['a', 'b', 'a']);
    assert.deepEqual([batch.length, batch[0] === batch[1], batch[0] === batch[2]], [3, false, true]);
  });

  for (const [name, ownedBy, options, expected] of [
    ['goes to vLLM for chats and embeddings', 'vllm', {}, [true, true]],
    ['goes to SGLang for chats, but not for embeddings', 'sglang', {}, [true, false]],
    ['does not go to other servers', 'llamacpp', { sharedCache: 'others' }, [false, false]],
    ["goes to vLLM with sharedCache: 'others'", 'vllm', { sharedCache: 'others' }, [true, true]],
    ['is not sent with sharedCache', 'vllm', { sharedCache: true }, [false, false]],
    ['is sent even if all keys have one owner', 'vllm', { apiKeys: KEYS.slice(2) }, [true, true]],
  ])
    it(name, async (t) => {
      const { sent } = await start(t, ownedBy, options);
      const bodies = [await sent('cy-1', '/v1/chat/completions'), await sent('cy-1', '/v1/embeddings')];
      assert.deepEqual(
        bodies.map((body) => 'cache_salt' in body),
        expected,
      );
    });

  it('goes with a request that has waited for a sidecar', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway({ apiKeys: KEYS, models: ['smol'], workers: { waitForWorkerMs: 90_000 } });
    const response = pool.chat({}, as('ada'));
    const { requests } = await pool.server('a', {}, { details: { owned_by: 'vllm' } });
    assert.deepEqual([(await response).status, typeof requests[0].json.cache_salt], [200, 'string']);
  });

  it('stays the same, like the ids of responses, when the list of keys is reordered', () => {
    const { json } = readModelBody(Buffer.from('{"request_id":"id"}'), undefined, 100);
    const membersOf = (keys, key) => {
      const owner = new ApiKeys(keys).expect({ 'x-api-key': key });
      return [owner.cacheSalt(json), owner.responseId(json)];
    };
    for (const key of ['ada', 'cy-1']) assert.deepEqual(membersOf(KEYS.toReversed(), key), membersOf(KEYS, key));
  });

  it("gets an error that names --shared-cache from vLLM's engine V0", async (t) => {
    const { pool, server } = await start(t, 'vllm');
    const message = 'cache_salt: not for a server which uses engine V0';
    server.override = (response) => response.writeHead(400, JSON_TYPE).end(JSON.stringify({ message }));
    for (const stream of [false, true])
      assert.match(await errorOf(pool.chat({ stream }, as('ada'))), /^400 .*--shared-cache/);
  });
});

describe('a server that takes no salt', () => {
  const VLLM = { details: { owned_by: 'vllm' } };

  it('gets no prompts from several owners, whose 503 names the flag', async (t) => {
    const { pool, server } = await start(t, 'llamacpp', { paths: ['default', '/v1/*'] });
    const paths = ['/v1/chat/completions', '/v1/completions', '/v1/responses', '/v1/messages', '/api/chat', '/infill'];
    const requests = [...paths.map((path) => [path, { model: 'smol' }]), ['/v1/messages', {}]];
    for (const [path, body] of requests) {
      const response = await pool.post(path, body, as('ada'));
      assert.match(`${response.status} ${await response.text()}`, /^503 .*--shared-cache=others/, path);
    }
    assert.equal((await pool.post('/v1/messages', '{"model":"smol","top_p":NaN}', as('ada'))).status, 400);
    assert.equal(server.requests.length, 0);
  });

  it('gets the embeddings of several owners, and the prompts of a sole owner', async (t) => {
    await (await start(t, 'llamacpp')).sent('ada', '/v1/embeddings');
    await (await start(t, 'llamacpp', { apiKeys: KEYS.slice(2) })).sent('cy-1', '/v1/chat/completions');
  });

  for (const kind of SERVER_KINDS)
    it(`does not replace a vLLM that is down, with ${kind} servers`, async (t) => {
      const pool = new ModelPool(t, kind);
      const { node } = await pool.gateway({ apiKeys: KEYS, workers: { waitForWorkerMs: 200 } });
      const vllm = await pool.server('vllm', {}, VLLM);
      const other = await pool.server('other');
      for (const key of ['ada', 'bob', 'cy-1']) assert.equal((await pool.chat({}, as(key))).status, 200);
      vllm.isHealthy = false;
      await until(() => node.workers.registry.workers().some(({ tags }) => tags.notServing));
      assert.match(await errorOf(pool.chat({}, as('ada'))), /^503 server_error unavailable/);
      if (kind === 'exposed') await vllm.node.close();
      assert.match(await errorOf(pool.chat({}, as('ada'))), /^503 server_error unavailable/);
      assert.equal(other.requests.length, 0);
    });

  it('stops a gateway without a cluster if it is a fallback, or if all servers are like it', async (t) => {
    const other = await new MockModelServer('other').start();
    const vllm = await Object.assign(new MockModelServer('vllm'), VLLM).start();
    for (const mock of [other, vllm]) t.after(() => mock.kill());
    const startAndClose = async (options) => {
      const gateway = await startGateway({ http: '127.0.0.1:0', apiKeys: KEYS, closeOnSignal: false, ...options });
      await gateway.close({ graceMs: 0 });
    };
    const message = new RegExp(`:${other.port} would get no prompts.*--shared-cache=others`);
    for (const options of [{ servers: [other.url] }, { servers: [vllm.url], fallbacks: [other.url] }]) {
      await assert.rejects(startAndClose(options), { code: 'FAILED_PRECONDITION', message });
      await startAndClose({ ...options, sharedCache: 'others' });
    }
    await startAndClose({ servers: [vllm.url, other.url] });
    await assert.rejects(startAndClose({ sharedCache: 'other' }), /sharedCache.*true, false or 'others'/);
  });
});

describe('the warning about a shared prefix cache', () => {
  const warnedPorts = ({ log }) =>
    log.filter((line) => line.includes('--shared-cache')).map((line) => Number(/127\.0\.0\.1:(\d+)/.exec(line)[1]));

  async function startWithServers(t, options) {
    const mocks = ['vllm', 'llamacpp'].map((kind) =>
      Object.assign(new MockModelServer(kind), { details: { owned_by: kind } }),
    );
    for (const mock of mocks) t.after(() => mock.kill());
    await Promise.all(mocks.map((mock) => mock.start()));
    const pool = new ModelPool(t);
    await pool.gateway({ servers: mocks.map(({ url }) => url), listen: '127.0.0.1:0', ...options });
    return { pool, llamaPort: mocks[1].port };
  }

  it('names each server that takes no salt once, at the start or when it joins', async (t) => {
    const { pool, llamaPort } = await startWithServers(t, { apiKeys: KEYS });
    await until(() => warnedPorts(pool).length > 0);
    await pool.server('salted', {}, { details: { owned_by: 'sglang' } });
    const { port } = await pool.server('late');
    await until(() => warnedPorts(pool).includes(port));
    assert.deepEqual(warnedPorts(pool), [llamaPort, port]);
  });

  it('is not logged with sharedCache, or for a single owner', async (t) => {
    for (const options of [
      { apiKeys: KEYS, sharedCache: true },
      { apiKeys: KEYS, sharedCache: 'others' },
      { apiKeys: ['ada'] },
    ]) {
      const { pool } = await startWithServers(t, options);
      await pool.chat({}, as('ada'));
      assert.deepEqual(warnedPorts(pool), []);
    }
  });
});
