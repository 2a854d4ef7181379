import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { describe, it } from 'node:test';
import { metricsText } from '../../../src/admin.ts';
import { Deferred } from '../../../src/base/util/wait.ts';
import { errorOf, ModelPool, NO_WAIT, until } from '../../integration/models/pool.ts';
import { type AnyJson, PROMPT_TOKENS, readEvents, TOKENS } from '../../support/mock-model-server.ts';

const ANSWER = TOKENS.join('');
const STREAM = { stream: true, stream_options: { include_usage: true } };
const events = async (response: Promise<Response>) => readEvents(await (await response).text());
const json = async (response: Promise<Response>) => (await (await response).json()) as AnyJson;
const times = <T>(count: number, make: (index: number) => Promise<T>) =>
  Promise.all(Array.from({ length: count }, (_, i) => make(i)));

describe('a gateway with exposed servers', { concurrency: 3 }, () => {
  it('routes by model, and follows the models, slots and health of its servers', async (t) => {
    const pool = new ModelPool(t);
    const { url, node } = await pool.gateway();
    const [a, b] = [await pool.server('a'), await pool.server('b', { models: ['org/large'] })];
    const models = async () => (await json(fetch(`${url}/models`))).data.map(({ id }: AnyJson) => id);
    assert.deepEqual(await models(), ['org/large', 'smol']);
    assert.equal((await json(fetch(`${url}/models/org%2Flarge`))).id, 'org/large');
    assert.equal((await json(pool.chat({ model: 'org/large' }))).id, 'b');
    assert.equal((await json(pool.post('/v1/embeddings', { model: 'smol', input: 'x' }))).id, 'a');
    assert.equal((await events(pool.chat(STREAM))).text, ANSWER);
    assert.match(metricsText(a.node.server), /rpcnet_service_capacity\{rpc_service="model:smol"\} 3/);
    assert.match(metricsText(node.server), new RegExp(`items\\w*\\{rpc_service="model:smol"\\} ${2 * TOKENS.length}`));
    a.models = ['smol', 'pulled:latest'];
    b.isHealthy = false;
    await until(async () => (await models()).includes('pulled:latest') && node.cluster.node('b')?.tags.notServing);
    assert.equal((await json(pool.chat({ model: 'pulled' }))).id, 'a');
    const waiting = json(pool.chat({ model: 'org/large' }));
    await until(() => /waiting\w*\{rpc_service="model:org\/large"\} 1/.test(metricsText(node.server)));
    b.isHealthy = true;
    assert.equal((await waiting).id, 'b');
  });

  it("answers wrong input in OpenAI's shape, and logs neither keys nor prompts", async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway({ apiKeys: ['secret-client'], maxBodyBytes: 100_000, ...NO_WAIT });
    const server = await pool.server('a', { apiKey: 'secret-server', paths: ['/v1/chat/completions'] });
    const key = { headers: { authorization: 'Bearer secret-client' } };
    for (const [response, expected] of [
      [pool.chat(), /^401 invalid_request_error invalid_api_key: Send/],
      [pool.chat({}, { headers: { authorization: 'Bearer secret-wrong' } }), /^401 .*wrong$/],
      [pool.chat({ model: undefined }, key), /^400 .* missing_model: .*smol/],
      [pool.chat({ model: 'gpt-4o' }, key), /^404 .* model_not_found: .*gpt-4o.*The models are: smol$/],
      [pool.post('/v1/chat/completions', '{"secret', key), /^400 .*not JSON/],
      [pool.post('/v1/chat/completions', [], key), /^400 .*JSON object/],
      [pool.chat({ image: 'x'.repeat(200_000) }, key), /^413 .* request_too_large: .*100000 bytes/],
      [pool.post('/v1/load_lora_adapter', {}, key), /^404 .* unknown_url/],
      [pool.post('/v1/embeddings', { model: 'smol' }, key), /^404 .*does not offer \/v1\/embeddings/],
    ] as const)
      assert.match(await errorOf(response), expected);
    assert.equal(server.requests.length, 0);
    const sse = { 'content-type': 'text/event-stream' };
    for (const [override, expected] of [
      [(response) => response.socket?.end('garbage\r\n\r\n'), /^502 server_error .*not HTTP/],
      [(response) => response.end('<html>'), /^502 .*no JSON object/],
      [(response) => response.writeHead(500).end('<h1>Oops'), /^500 server_error .*Oops/],
      [(response) => response.writeHead(422).end('{"detail":"too long"}'), /^422 .*: too long$/],
      [
        (response) => response.writeHead(400).end('{"error":{"message":"own","type":"t","code":"c"}}'),
        /^400 t c: own$/,
      ],
    ] as [NonNullable<typeof server.override>, RegExp][]) {
      server.override = override;
      assert.match(await errorOf(pool.chat({}, key)), expected);
    }
    server.override = (response) =>
      response.writeHead(200, sse).end('data: {"choices":[{"delta":{"content":"a"}}]}\n\ndata: {oops\n\n');
    const broken = await events(pool.chat(STREAM, key));
    assert.deepEqual([broken.text, broken.error.code, broken.isDone], ['a', 'bad_gateway', false]);
    server.override = undefined;
    assert.equal((await json(pool.chat({}, key))).id, 'a');
    assert.deepEqual(
      new Set(server.requests.map(({ authorization }) => authorization)),
      new Set(['Bearer secret-server']),
    );
    assert.ok(pool.log.some((line) => line.includes('a request failed')));
    assert.doesNotMatch(pool.log.join('\n'), /secret/);
  });

  it('needs keys, or the word that it is open, beyond loopback', async (t) => {
    await assert.rejects(new ModelPool(t).gateway({ http: '0.0.0.0:0' }), {
      code: 'INVALID_ARGUMENT',
      message: /API keys.*--open/,
    });
  });

  it('passes a body of 30 MB', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway();
    const server = await pool.server('a');
    assert.equal((await pool.chat({ image: 'x'.repeat(30_000_000) })).status, 200);
    assert.equal(server.requests[0]?.json.image.length, 30_000_000);
  });

  it('stops the model when the client leaves, and finishes its requests when it closes', async (t) => {
    const pool = new ModelPool(t);
    const gateway = await pool.gateway();
    const server = await pool.server('a');
    let isClosed = false;
    server.override = (response) => response.once('close', () => (isClosed = true));
    const leaving = new AbortController();
    const left = assert.rejects(pool.chat(STREAM, { signal: leaving.signal }));
    await until(() => server.requests.length === 1);
    leaving.abort();
    await Promise.all([left, until(() => isClosed)]);
    Object.assign(server, { override: undefined, tokenMs: 30 });
    const response = pool.chat(STREAM);
    await response;
    await Promise.all([server.node.close(), gateway.close()]);
    assert.equal((await events(response)).text, ANSWER);
  });

  it('ends a stream with an error event when its grace period is over', async (t) => {
    const pool = new ModelPool(t);
    const gateway = await pool.gateway();
    Object.assign(await pool.server('a'), { tokenMs: 500 });
    const response = await pool.chat(STREAM);
    await gateway.close({ graceMs: 20 });
    assert.match(
      await response.text(),
      /data: \{"error":\{"message":"The gateway is shutting down".*"code":"unavailable"\}\}\n\n$/,
    );
  });

  it('loses no request when three of four servers stop', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway({ resume: true });
    const servers = await times(4, (i) => pool.server(`s${i}`));
    let done = 0;
    await times(12, async (user) => {
      for (let turn = 0; turn < 10; turn++) {
        const messages = [{ role: 'user', content: `${user} ${turn}` }];
        if (user % 2) assert.equal((await events(pool.chat({ ...STREAM, messages }))).text, ANSWER);
        else assert.equal((await json(pool.chat({ messages }))).choices[0].message.content, ANSWER);
        if (++done === 30) for (const server of servers.slice(1)) server.kill();
      }
    });
  });

  it('gives a request that breaks servers to three of them', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway({ resume: true });
    const servers = await times(4, (i) => pool.server(`s${i}`));
    for (const server of servers)
      server.onEvent = (index) => {
        if (index < 3) return;
        server.kill();
        for (const other of servers) other.override = () => other.kill();
      };
    assert.match((await events(pool.chat(STREAM))).error.message, /too many servers/);
    assert.equal(servers.filter(({ requests }) => requests.length > 0).length, 3);
  });

  it('holds one capacity across gateways, and keeps conversations at their servers', async (t) => {
    const pool = new ModelPool(t);
    for (let i = 0; i < 2; i++) await pool.gateway();
    const servers = await times(3, (i) => pool.server(`s${i}`, { capacity: 2 }));
    const statuses = await times(200, async (i) => (await json(pool.chat({}, { gateway: i % 2 }))).id !== undefined);
    assert.deepEqual(
      [new Set(statuses), Math.max(...servers.map(({ mostRunning }) => mostRunning))],
      [new Set([true]), 2],
    );
    const system = { role: 'system', content: 'You are helpful. '.repeat(100) };
    const talks = Array.from({ length: 12 }, (_, i) => ({
      last: '',
      messages: [system, { role: 'user', content: `${i * 7_919} is my number, and here is my question` }],
    }));
    let hits = 0;
    for (let turn = 0; turn <= 10; turn++)
      for (const [i, talk] of talks.entries()) {
        const { id } = await json(pool.chat({ messages: talk.messages }, { gateway: (i + turn) % 2 }));
        if (id === talk.last) hits++;
        talk.last = id;
        talk.messages.push({ role: 'assistant', content: ANSWER }, { role: 'user', content: `More ${turn}` });
      }
    // Chance would give a third. Each conversation on which the gateways disagree costs ten hits.
    assert.ok(hits >= 0.8 * 120, `${hits}`);
  });

  it('passes other paths on as they are, and repeats them only if no server took them', async (t) => {
    const pool = new ModelPool(t);
    await pool.gateway();
    const options = { paths: ['/predict'], health: '/health', capacity: 4 };
    const [gone, good] = [await pool.server('gone', options), await pool.server('good', options)];
    good.override = (response, body) => response.writeHead(201, { 'x-own': 'yes' }).end(`got ${body}`);
    gone.kill();
    for (const response of await times(6, (i) => pool.post('/predict?x=1', i)))
      assert.deepEqual(
        [response.status, response.headers.get('x-own'), /^got \d$/.test(await response.text())],
        [201, 'yes', true],
      );
    assert.deepEqual([good.requests.length, good.requests[0]?.url], [6, '/predict?x=1']);
    good.override = (response) => response.destroy();
    assert.match(await errorOf(pool.post('/predict', 1)), /^502/);
    assert.equal(good.requests.length, 7);
  });
});

// On a slow machine, other tests would block this process for long enough to look like failures of
// servers. So these tests run one at a time, and with the patient failure detection of `lan`.
describe('a gateway whose exposed servers fail', () => {
  it('continues a stream whose server dies, stalls or just ends, and says so when it cannot', async (t) => {
    const pool = new ModelPool(t, 'exposed', 'lan');
    await pool.gateway({ resume: true });
    await pool.gateway();
    await pool.gateway({ resume: true, stallMs: 1_500 });
    const servers = [await pool.server('a'), await pool.server('b')];
    const breakAt = (at: number, how: 'destroy' | 'end' | 'stall', count = 1) => {
      let left = count;
      for (const server of servers)
        server.onEvent = (index, response) =>
          index === at && left-- > 0 && (how === 'stall' ? new Promise(() => undefined) : response[how]());
    };
    for (const how of ['destroy', 'end', 'stall'] as const) {
      breakAt(4, how);
      const { text, usage, isDone, error } = await events(pool.chat(STREAM, { gateway: how === 'stall' ? 2 : 0 }));
      assert.equal(error?.message, undefined, how);
      assert.deepEqual(
        [text, usage.prompt_tokens, usage.completion_tokens, isDone],
        [ANSWER, PROMPT_TOKENS, TOKENS.length, true],
        how,
      );
    }
    breakAt(1, 'destroy');
    assert.equal((await events(pool.chat(STREAM, { gateway: 1 }))).text, ANSWER);
    for (const [request, gateway, count, reason] of [
      [{}, 1, 1, /without --resume/],
      [{ n: 2 }, 0, 1, /n is above 1/],
      [{}, 0, 9, /too many servers/],
    ] as const) {
      breakAt(2, 'destroy', count);
      const { error, isDone } = await events(pool.chat({ ...STREAM, ...request }, { gateway }));
      assert.deepEqual([reason.test(error.message), isDone], [true, false], error.message);
    }
  });

  it('loses none when their workers stop too, however many requests they have and may wait', async (t) => {
    const pool = new ModelPool(t, 'exposed', 'lan');
    await pool.gateway({ resume: true, workers: { maxWaitingCalls: 0 } });
    const servers = await times(4, (i) => pool.server(`s${i}`, { capacity: 50 }));
    const [last, ...others] = servers as [(typeof servers)[0], ...typeof servers];
    const stopped = new Deferred<void>();
    for (const server of others) server.override = () => undefined;
    last.override = (response) => stopped.promise.then(() => response.end('{"id":"s0"}'));
    const arrivals = new EventEmitter();
    for (const server of servers) server.onRequest = () => arrivals.emit('request');
    const responses = [];
    for (let i = 0; i < 200; i++) {
      responses.push(json(pool.chat({ messages: [{ role: 'user', content: `${i}` }] })));
      assert.deepEqual(await Promise.race([once(arrivals, 'request'), responses[i]]), []);
    }
    assert.deepEqual(
      servers.map(({ requests }) => requests.length),
      [50, 50, 50, 50],
    );
    await Promise.all(others.map(({ node }) => node.close({ graceMs: 0 })));
    stopped.resolve();
    assert.deepEqual(
      new Set((await Promise.all(responses)).map(({ id, error }) => id ?? error.message)),
      new Set(['s0']),
    );
  });
});
