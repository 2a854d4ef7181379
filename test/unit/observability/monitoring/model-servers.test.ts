import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { serviceRows } from '../../../../src/cli/operator/cluster-text.ts';
import {
  type CallReport,
  type NodeStatus,
  reportMethod,
  type ServiceReport,
} from '../../../../src/cluster/admin/admin-protocol.ts';
import { labelOf, modelServerOf } from '../../../../src/cluster/admin/model-server-status.ts';
import { MODEL_TAG_PREFIX, PATH_TAG_PREFIX } from '../../../../src/cluster/admin/model-tags.ts';
import { poolFetch } from '../../../../src/gateways/models/gateway/pool-fetch.ts';
import { relayMethod } from '../../../../src/gateways/models/relay/relay-method.ts';
import type { Tags } from '../../../../src/gossip/swim/node-info.ts';
import { metricsText } from '../../../../src/node/metrics-text.ts';
import { activityBetween } from '../../../../src/observability/monitoring/node-activity.ts';
import { type Overview, overviewOf } from '../../../../src/observability/monitoring/overview.ts';
import { ModelUsage } from '../../../../src/rpc/meters/model-usage.ts';
import { encode } from '../../../support/codec-checks.ts';
import { OutsideCluster } from '../../../support/outside-cluster.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

const TAGS = { modelServer: 'gpu:8000', [`${MODEL_TAG_PREFIX}m`]: '' };

describe('a sidecar', () => {
  for (const [nodeId, address, modelServer, label] of [
    ['10.0.0.5:34271', '10.0.0.5:34271', 'gpu:8000', 'gpu:8000'],
    ['gpu-5', '10.0.0.5:34271', 'gpu:8000', 'gpu:8000 (gpu-5)'],
    ['10.0.0.5:34271', '10.0.0.5:34271', '', '10.0.0.5:34271'],
  ] as const)
    it(`${nodeId} of the server "${modelServer}" is shown as ${label}`, () => {
      assert.equal(labelOf({ nodeId, address, tags: { modelServer } }), label);
    });

  it('has the models and the condition of its server', () => {
    const statusOf = (tags: Tags): unknown => modelServerOf(node('a', { tags }));
    const server = { address: 'gpu:8000', models: 'm' };
    assert.deepEqual(statusOf(TAGS), { ...server, condition: 'ready' });
    assert.deepEqual(statusOf({ ...TAGS, notResponding: '' }), { ...server, condition: 'not responding' });
    assert.deepEqual(statusOf({ ...TAGS, notServing: '*', modelServerFault: '503' }), {
      ...server,
      condition: 'not ready',
      reason: '503',
    });
    assert.deepEqual(statusOf({ 'model:m': '', notServing: 'ModelServer' }), { models: 'm', condition: 'not ready' });
    assert.equal(statusOf({ role: 'worker', notServing: '*' }), undefined);
    const many = Object.fromEntries([...'abcde'].map((name) => [`model:${name}`, '']));
    assert.deepEqual(statusOf(many), { models: 'a, b, c and 2 more', condition: 'ready' });
  });

  it('is named by its server in events, which tell each change of its condition once', async () => {
    const network = new TestCluster();
    const gateway = await network.node('gateway');
    const { cluster } = await network.node('a', { seeds: ['gateway:1000'] });
    await network.advance(3_000);
    for (const change of [
      () => cluster.updateTags(TAGS),
      () => cluster.setTag('notResponding', ''),
      () => cluster.setTag('x', ''),
      () => cluster.removeTag('notResponding'),
    ]) {
      change();
      await network.advance(3_000);
    }
    const { events } = await network.run(gateway.cluster.inspector.status());
    assert.deepEqual(
      events.map(({ text }) => text),
      ['joined', 'not responding', 'ready'].map((what) => `gpu:8000 (a) with m ${what}`),
    );
  });

  it('is named itself in an event if its server has another sidecar', async () => {
    const network = new TestCluster();
    const gateway = await network.node('gateway');
    const options = { seeds: ['gateway:1000'], tags: TAGS };
    for (const { server } of [await network.node('a', options), await network.node('b', options)]) {
      await network.run(server.close());
      await network.advance(3_000);
    }
    const { events } = await network.run(gateway.cluster.inspector.status());
    assert.deepEqual(
      events.filter(({ kind }) => kind === 'nodeLeft').map(({ text }) => text),
      ['sidecar a left; gpu:8000 has another one', 'gpu:8000 (b) with m left'],
    );
  });
});

describe('the overview of model servers', () => {
  const failed = { state: 'failed', seenMsAgo: 9_000 } as const;
  const shown = (...nodes: readonly NodeStatus[]): readonly string[] =>
    overview(nodes).nodes.map(({ label, state }) => `${label} ${state}`);

  it('drops a sidecar that failed or left when its server has another one', () => {
    assert.deepEqual(shown(node('a:1', failed)), ['gpu:8000 failed']);
    assert.deepEqual(shown(node('a:1', failed), node('a:2'), node('a:3', { state: 'left', seenMsAgo: 0 })), [
      'gpu:8000 alive',
    ]);
    assert.deepEqual(shown(node('a:2', { state: 'left', seenMsAgo: 10 }), node('a:1', failed)), ['gpu:8000 left']);
  });

  it('keeps two active sidecars of one server apart', () => {
    assert.deepEqual(shown(node('a:1'), node('a:2')), ['gpu:8000 (a:1) alive', 'gpu:8000 (a:2) alive']);
  });

  it('keeps a failed sidecar whose server has no other one', () => {
    assert.deepEqual(shown(node('a:1', failed), node('b:1', { tags: { modelServer: 'b:8000' } })), [
      'gpu:8000 failed',
      'b:8000 alive',
    ]);
  });

  it('does not count replaced sidecars against the quorum', () => {
    const gateway = node('g', { tags: {} });
    assert.equal(overview([gateway, node('a:1', failed), node('a:2', failed), node('a:3')], [], false).hasQuorum, true);
    assert.equal(overview([gateway, node('a:1', failed), node('a:2', failed)], [], false).hasQuorum, false);
  });

  it("takes the failures of a server from the gateway, and those of other methods from their node's own report", () => {
    const calls = (method: string): readonly CallReport[] => [
      report('g', { made: ['a', 'b'].map((to) => ({ to, method, active: 0, count: 4, failed: to === 'a' ? 4 : 0 })) }),
      ...['a', 'b'].map((nodeId) =>
        report(nodeId, { methods: [{ name: method, active: 0, failed: 0, durations: [{ upToMs: 1, count: 4 }] }] }),
      ),
    ];
    const shares = ({ total, methods, nodes }: Overview): readonly number[] =>
      [total, ...methods, ...nodes].map((rate) => rate.failedShare);
    assert.deepEqual(shares(overview([node('a'), node('b')], calls(relayMethod.name))), [0.5, 0.5, 1, 0]);
    assert.deepEqual(shares(overview([node('a'), node('b')], calls('W.who'))), [0, 0, 0, 0]);
  });

  it('has the failed shares of a model over all gateways, for what ended between two reports', () => {
    const counted = (nodeId: string, runs: number, failedRuns: number): CallReport =>
      report(nodeId, {
        services: [service('model:m', { usage: { requests: runs - failedRuns, failedRequests: 0, runs, failedRuns } })],
      });
    const activities = new Map([
      ['g', activityBetween({ ...counted('g', 100, 90), atMs: 0 }, counted('g', 104, 92))],
      ['h', activityBetween(report('h', { atMs: 0 }), counted('h', 4, 0))],
    ]);
    const { services } = overviewOf(
      { seenBy: 'g', nodes: [node('g'), node('h')], hasQuorum: true, timeMs: 0, events: [] },
      activities,
      new Set(),
    );
    assert.deepEqual(
      serviceRows(services).map((row) => row.slice(-2)),
      [
        ['FAILED RUNS', 'FAILED REQUESTS'],
        [{ text: '25.0 %', style: 'bad' }, '0.0 %'],
      ],
    );
  });

  it('has the row ModelServer only if it has waiting requests that no other row has', () => {
    const rows = (waiting: number): unknown => {
      const services = [service('ModelServer', { waitingCalls: waiting }), service('model:m', { waitingCalls: 2 })];
      const seen = overview([node('g')], [report('g', { services })]);
      return [seen.waitingCalls, ...seen.services.map(({ name }) => name)];
    };
    assert.deepEqual(rows(2), [2, 'model:m']);
    assert.deepEqual(rows(3), [3, 'model:m', 'ModelServer']);
  });

  it('has the calls that a gateway makes', () => {
    const made = [{ to: 'a', method: relayMethod.name, active: 1, count: 4, failed: 0 }];
    assert.deepEqual(overview([node('g')], [report('g', { made })]).nodes[0]?.sent, { callsPerSecond: 4, inFlight: 1 });
  });

  it('gives a path the slots of its servers', () => {
    const sidecar = node('a', { tags: { [`${PATH_TAG_PREFIX}/predict`]: '' } });
    const { services } = overview(
      [sidecar],
      [report('a', { services: [service('ModelServer', { usedSlots: 1, capacity: 4 })] })],
    );
    const { workers, usedSlots, capacity } = services.find(({ name }) => name === 'path:/predict') ?? {};
    assert.deepEqual([workers, usedSlots, capacity], [1, 1, 4]);
  });
});

describe('the state of each model server', () => {
  it('is in the metrics of a gateway once', async () => {
    const cluster = new OutsideCluster();
    const gateway = await cluster.node('seed', { seeds: [] });
    for (const nodeId of ['a', 'b']) await cluster.node(nodeId, { tags: TAGS });
    await cluster.node('c', { tags: { modelServer: 'new:8000' }, initialHealth: 'NOT_SERVING' });
    await cluster.network.advance(1_000);
    const states = (): unknown => metricsText(gateway.server).match(/(?<=^rpcnet_model_servers).*/gmu);
    assert.equal(states(), null);
    poolFetch(gateway);
    assert.deepEqual(states(), [
      '{rpc_service="model:m",server_address="gpu:8000",state="ready"} 1',
      '{rpc_service="ModelServer",server_address="new:8000",state="not_ready"} 1',
    ]);
  });
});

describe('the usage of a model', () => {
  it('is in the metrics and in the report of its gateway', async () => {
    const network = new TestCluster();
    const { server, cluster } = await network.node('gateway');
    const usage = new ModelUsage();
    server.serviceMeters.of('model:m').usage = usage;
    for (const status of [200, 400, 429, 502]) usage.recordRequest(status);
    for (const outcome of ['ok', '500', 'aborted'] as const) usage.recordRun('gpu:8000', outcome);
    for (const keyName of ['', 'team "a"']) usage.recordTokens(keyName, { input: 7, output: 2 });
    assert.deepEqual(metricsText(server).match(/(?<=^rpcnet_model_).*/gmu), [
      'requests_total{rpc_service="model:m",http_response_status_code="200"} 1',
      'requests_total{rpc_service="model:m",http_response_status_code="400"} 1',
      'requests_total{rpc_service="model:m",http_response_status_code="429",error_type="429"} 1',
      'requests_total{rpc_service="model:m",http_response_status_code="502",error_type="502"} 1',
      'runs_total{rpc_service="model:m",server_address="gpu:8000"} 1',
      'runs_total{rpc_service="model:m",server_address="gpu:8000",error_type="500"} 1',
      'runs_total{rpc_service="model:m",server_address="gpu:8000",error_type="aborted"} 1',
      'tokens_total{rpc_service="model:m",direction="input"} 7',
      'tokens_total{rpc_service="model:m",direction="output"} 2',
      'tokens_total{rpc_service="model:m",key_name="team \\"a\\"",direction="input"} 7',
      'tokens_total{rpc_service="model:m",key_name="team \\"a\\"",direction="output"} 2',
    ]);
    const sent = await network.run(cluster.inspector.report('gateway'));
    const { services } = reportMethod.response.decode(new ByteReader(encode(reportMethod.response, sent)));
    assert.deepEqual(services?.find(({ name }) => name === 'model:m')?.usage, {
      requests: 4,
      failedRequests: 2,
      runs: 3,
      failedRuns: 2,
    });
  });
});

function node(nodeId: string, more: Partial<NodeStatus> = {}): NodeStatus {
  return { nodeId, address: nodeId, gossipAddress: nodeId, state: 'alive', tags: TAGS, load: 0, ...more };
}

function service(name: string, more: Partial<ServiceReport>): ServiceReport {
  return { name, waitingCalls: 0, longestWaitMs: 0, items: 0, clientFirstItemsMs: [], serverFirstItemsMs: [], ...more };
}

function report(nodeId: string, more: Partial<CallReport>): CallReport {
  const process = { pid: 1, uptimeMs: 0, busyMs: 0, memoryBytes: 0, connections: 0, nodeVersion: '' };
  return { nodeId, atMs: 1_000, methods: [], made: [], services: [], process, ...more };
}

/** The overview of the second in which the nodes counted all that is in `reports`. */
function overview(nodes: readonly NodeStatus[], reports: readonly CallReport[] = [], hasQuorum = true): Overview {
  const activities = new Map(
    reports.map((last) => [last.nodeId, activityBetween(report(last.nodeId, { atMs: 0 }), last)]),
  );
  return overviewOf({ seenBy: 'g', nodes, hasQuorum, timeMs: 0, events: [] }, activities, new Set());
}
