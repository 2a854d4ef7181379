import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { serviceRows } from '../../../src/cli/operator/cluster-text.ts';
import { reportOf } from '../../../src/cluster/admin/admin-report.ts';
import { joinCluster } from '../../../src/cluster.ts';
import { Client, defineService, RpcError, stream } from '../../../src/index.ts';
import { metricsText } from '../../../src/node/metrics-text.ts';
import { activityBetween } from '../../../src/observability/monitoring/node-activity.ts';
import { overviewOf } from '../../../src/observability/monitoring/overview.ts';
import { TestNetwork } from '../../../src/testing.ts';

const render = defineService('Render', {
  page: { input: z.string(), output: z.string() },
  pages: { input: z.string(), output: stream(z.string()) },
});

async function start(handlerOf, server = {}) {
  const network = new TestNetwork();
  const sleep = (ms) => new Promise((resolve) => network.clock.schedule(ms, resolve));
  const services = [{ ...render.implement({ page() {}, pages() {}, ...handlerOf(sleep) }), capacity: 2 }];
  const runtime = network.host('worker');
  const node = await network.run(
    joinCluster({ runtime, listen: 'worker:1', services, server: { metrics: true, ...server } }),
  );
  const caller = network.host('caller');
  const client = render.client(new Client('worker:1', { ...caller.identity, runtime: caller }));
  return {
    network,
    node,
    client,
    failure: (promise) => network.run(promise.then(assert.fail, (error) => error)),
    lines: (text) => network.logs.filter((line) => line.includes(text)),
    metric: (name) =>
      Number(new RegExp(`^rpcnet_service_${name}\\{.*Render.* (\\d+)$`, 'm').exec(metricsText(node.server))?.[1]),
  };
}

describe('a handler that outlives its call', () => {
  const slow = (sleep) => ({
    page: (ms) => sleep(Number(ms)).then(() => 'pdf'),
    async *pages(ms) {
      yield await sleep(Number(ms)).then(() => 'pdf');
    },
  });
  const cache = (next) => async (call) => void next(call).catch(() => undefined) ?? 'cached';

  for (const [name, method, call, server] of [
    ['a call that has timed out', 'page', (client) => client.page('200000', { timeoutMs: 1_000 })],
    ['a stream that has timed out', 'pages', (client) => client.pages('200000', { timeoutMs: 1_000 }).next()],
    ['a call that an interceptor has answered', 'page', (client) => client.page('200000'), { interceptors: [cache] }],
  ])
    it(`is logged and counted after 70 s, and keeps its slot until it ends: ${name}`, async () => {
      const { network, client, lines, metric } = await start(slow, server);
      const state = () => [lines('still holds its slot').length, metric('stuck_handlers'), metric('used_slots')];
      await network.run(call(client).catch(() => undefined));
      await network.advance(65_000);
      assert.deepEqual(state(), [0, 0, 1]);
      await network.advance(10_000);
      assert.deepEqual(state(), [1, 1, 1]);
      assert.match(lines('still holds its slot')[0], new RegExp(`warn .*method=Render.${method} `));
      await network.advance(200_000);
      assert.deepEqual(state(), [1, 0, 0]);
    });

  it('is not reported if it ends a little late', async () => {
    const { network, client, lines, metric, failure } = await start(slow);
    await failure(client.page('4000', { timeoutMs: 1_000 }));
    await network.advance(200_000);
    assert.deepEqual([lines('still holds its slot'), metric('stuck_handlers')], [[], 0]);
  });

  it("is shown in the dashboard's data and in rpcnet cluster stat", async () => {
    const { network, node, client, failure } = await start(slow);
    await failure(client.page('200000', { timeoutMs: 1_000 }));
    await network.advance(80_000);
    const nodeId = node.cluster.localNodeId();
    const report = reportOf(node.server, nodeId, node.cluster.callsMade);
    const seen = { seenBy: nodeId, nodes: node.cluster.nodes(), hasQuorum: true, timeMs: 0, events: [] };
    const { services } = overviewOf(seen, new Map([[nodeId, activityBetween(report, report)]]), new Set());
    assert.equal(services[0].stuckHandlers, 1);
    assert.equal(serviceRows(services)[1][2].text, '1 of 2, 1 stuck');
  });
});

describe('two bugs with the same message', () => {
  const readUser = (read) => read({}.user);
  const readShelf = (read) => read({}.shelf);
  /** Fails five frames deep in a package. */
  const library = new Function(
    'return function read(value, depth = 5) { return depth ? read(value, depth - 1) : value.id; } //# sourceURL=/app/node_modules/orm/index.js',
  )();

  for (const [name, run] of Object.entries({
    'in the same helper': (bug) => bug((value) => value.id),
    'deep in a library': (bug) => bug(library),
    'as the causes of the same error': (bug) => {
      try {
        return bug((value) => value.id);
      } catch (cause) {
        throw new RpcError('INTERNAL', 'No page', { cause });
      }
    },
  }))
    it(`each take one line a minute if they fail ${name}`, async () => {
      const { network, client, lines, failure } = await start(() => ({
        page: (kind) => run(kind === 'rare' ? readShelf : readUser),
      }));
      for (let second = 0; second < 90; second++) {
        await failure(client.page(second === 30 ? 'rare' : 'frequent'));
        await network.advance(1_000);
      }
      assert.deepEqual([lines('readShelf').length, lines('a handler failed').length], [1, 3]);
    });
});

describe('a flood of one failure', () => {
  for (const [name, tailOf, lineCount] of [
    ['text that a library appends to its stack', (id) => `\nSQL: id=${id}`, 1],
    ['a frame that differs each time', (id) => `\n    at compiled (template-${id}.js:1:1)`, 10],
  ])
    it(`takes ${lineCount} of the lines of a minute, and hides no other failure, despite ${name}`, async () => {
      const { client, lines, failure } = await start(() => ({
        page(id) {
          throw Object.assign(new Error('No row'), { stack: `Error: No row\n    at query (db.js:1:1)${tailOf(id)}` });
        },
        pages: () => assert.fail('Another bug'),
      }));
      for (let id = 0; id < 150; id++) await failure(client.page(`${id}`));
      await failure(client.pages('').next());
      assert.deepEqual([lines('No row').length, lines('Another bug').length], [lineCount, 1]);
    });
});

describe('a response that is too large', () => {
  const large = 'x'.repeat(5_000_000);
  for (const [method, call] of Object.entries({
    page: (client) => client.page(''),
    pages: (client) => client.pages('').next(),
  }))
    it(`is named with its method and the option to raise, and is logged once a minute: ${method}`, async () => {
      const { client, lines, failure } = await start(() => ({ page: () => large, pages: () => [large] }));
      await failure(call(client));
      const { code, retryable, message } = await failure(call(client));
      assert.deepEqual([code, retryable], ['RESOURCE_EXHAUSTED', false]);
      assert.match(
        message,
        new RegExp(`response of Render.${method} has 50000\\d\\d bytes.*maxMessageBytes at the caller`),
      );
      assert.equal(lines(`a response is too large for its caller method=Render.${method}`).length, 1);
    });
});
