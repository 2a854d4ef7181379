import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { REASONS } from '../../../../src/base/errors/reasons.ts';
import { HttpGateway } from '../../../../src/http.ts';
import { metricsText } from '../../../../src/node/metrics-text.ts';
import { Server } from '../../../../src/node/server.ts';
import { METRICS } from '../../../../src/observability/monitoring/metrics.ts';
import { prometheusName } from '../../../../src/observability/monitoring/prometheus-text.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { Client } from '../../../../src/rpc/client/client.ts';
import { TestNetwork } from '../../../../src/testing.ts';
import { modelAndCertificateMetrics } from '../../../support/model-metrics.ts';
import { StreamingPool } from '../../../support/streaming-pool.ts';
import { TestCluster } from '../../../support/test-cluster.ts';
import { missingRows, readDocument, sectionOf, tableRows } from '../../docs/markdown.ts';

describe('the metrics of a node', () => {
  it('have the names, types and labels of docs/reference/metrics.md', async () => {
    const text = (await textOfBusyNode()) + (await textOfPool()) + (await modelAndCertificateMetrics());
    const section = sectionOf(readDocument('docs/reference/metrics.md'), 'All metrics');
    const documented = tableRows(section).slice(1);
    const expected = METRICS.map((metric) => [metric.name, `${metric.kind}, ${metric.unit}`]);
    assert.deepEqual(missingRows(section, expected), []);
    assert.equal(documented.length, METRICS.length);
    for (const metric of METRICS) {
      const name = prometheusName(metric);
      assert.ok(text.includes(`# HELP ${name} ${metric.description}\n# TYPE ${name} ${metric.kind}\n`), name);
      const [, , labels = ''] = documented.find(([cell]) => cell === `\`${metric.name}\``) ?? [];
      const shown = new Set(
        [...text.matchAll(new RegExp(`^${name}(?:_bucket)?\\{(.*)\\}`, 'gm'))].flatMap(([, pairs = '']) =>
          labelsOf(pairs),
        ),
      );
      const known = new Set([...labels.matchAll(/`([\w.]+)`/g)].map(([, label = '']) => label.replaceAll('.', '_')));
      assert.deepEqual(
        [...shown].filter((label) => !known.has(label)),
        [],
        `labels of ${name}`,
      );
    }
  });

  it('start at 0 for every reason of a refusal, and of a further attempt of a called service', async () => {
    const text = await textOfBusyNode();
    const countsOf = (prefix: string) =>
      Object.fromEntries(
        [...text.matchAll(new RegExp(`^${prefix}reason="(\\w+)"\\} (\\d+)$`, 'gm'))].map(([, reason, count]) => [
          reason,
          Number(count),
        ]),
      );
    const zeros = (reasons: readonly string[]) => Object.fromEntries(reasons.map((reason) => [reason, 0]));
    const refusals = tableRows(sectionOf(readDocument('docs/reference/metrics.md'), 'Refused calls')).slice(1);
    assert.deepEqual(countsOf('rpcnet_server_refused_calls_total\\{'), {
      ...zeros(refusals.map(([reason = '']) => reason.replaceAll('`', ''))),
      unknownMethod: 1,
    });
    assert.deepEqual(countsOf('rpcnet_client_further_attempts_total\\{rpc_service="W",'), zeros(Object.keys(REASONS)));
  });

  it('omit the slots of a model server that does not respond', async () => {
    const network = new TestCluster();
    const slots = () => [{ name: 'model:m', used: 1, capacity: 4 }];
    const gateway = await network.node('gateway');
    gateway.server.serviceMeters.directServers.set('a', { tags: {}, slots });
    gateway.server.serviceMeters.directServers.set('b', { tags: { notResponding: '' }, slots });
    assert.match(metricsText(gateway.server), /^rpcnet_service_capacity\{rpc_service="model:m"\} 4$/m);
    const sidecar = await network.node('sidecar', { tags: { notResponding: '' } });
    sidecar.server.serviceMeters.slots.add(slots);
    assert.doesNotMatch(metricsText(sidecar.server), /^rpcnet_service_(capacity|used_slots)/m);
  });

  it('omit the state of the cluster after the node has closed, and keep its counters', async () => {
    const network = new TestCluster();
    const { server } = await network.node('a');
    await network.run(server.close());
    assert.doesNotMatch(metricsText(server), /^rpcnet_cluster_(nodes|quorum)/m);
    assert.match(metricsText(server), /^rpcnet_cluster_probes_total/m);
  });

  it('say how long its certificate lasts', async () => {
    const text = await modelAndCertificateMetrics();
    const days = [...text.matchAll(/^rpcnet_certificate_\w+ (.+)$/gm)].map(([, seconds]) =>
      Math.round(Number(seconds) / 86_400),
    );
    assert.deepEqual(days, [365, 365]);
  });

  it('are text that Prometheus reads', async () => {
    const text = await textOfBusyNode();
    const line = /^(?:# (?:HELP|TYPE) .+|[a-z_]+(?:\{[a-z_]+="[^"\n]*"(?:,[a-z_]+="[^"\n]*")*\})? -?[\d.e+-]+)$/;
    assert.deepEqual(
      text
        .trimEnd()
        .split('\n')
        .filter((one) => !line.test(one)),
      [],
    );
    const labels = 'rpc_system_name="rpcnet",rpc_method="W.slow",server_address="role=worker",rpc_status_code="OK"';
    assert.match(text, new RegExp(`^rpc_client_call_duration_seconds_bucket\\{${labels},le="0.025"\\} 0$`, 'm'));
    assert.match(text, new RegExp(`^rpc_client_call_duration_seconds_bucket\\{${labels},le="0.05"\\} 1$`, 'm'));
    assert.match(text, new RegExp(`^rpc_client_call_duration_seconds_count\\{${labels}\\} 1$`, 'm'));
    assert.match(text, /^rpcnet_cluster_nodes\{state="alive"\} 2$/m);
  });
});

describe('a cluster client', () => {
  it('says what it has tried and which workers it avoids', async () => {
    const network = new TestCluster();
    const director = await network.node('director');
    const worker = await network.worker('w0', ['director:1000']);
    await network.worker('w1', ['director:1000']);
    await network.advance(1_000);
    const client = new ClusterClient(new WorkerRegistry(director.cluster));
    for (let i = 0; i < 10; i++) await network.run(client.callWorker('W.who', Buffer.alloc(0)));
    assert.deepEqual(client.stats(), {
      attempts: { first: 10, failover: 0, retry: 0, hedge: 0 },
      retriesLeft: 102,
      ejectedWorkers: [],
      unreachableWorkers: [],
      waitingCalls: 0,
    });
    worker.server.admission.setReadOnly('the test says so');
    for (let i = 0; i < 10; i++) await network.run(client.callWorker('W.who', Buffer.alloc(0)));
    const { attempts, ejectedWorkers } = client.stats();
    assert.equal(attempts.first, 20);
    assert.equal(attempts.failover, 1);
    assert.deepEqual(ejectedWorkers, ['w0']);
  });
});

describe('a server', () => {
  it('is ready while it listens, is well and has joined', async () => {
    const network = new TestNetwork();
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('a') });
    assert.deepEqual(server.notReadyReasons, ['not listening']);
    await network.run(server.listen('a:1'));
    assert.deepEqual(server.notReadyReasons, []);
    const starting = server.enableCluster({ nodeId: 'a', seeds: ['nowhere:1'], waitForJoin: false });
    assert.deepEqual(server.notReadyReasons, ['not joined: the node is starting']);
    await network.run(starting);
    await network.advance(3_000);
    server.health.set('', 'NOT_SERVING');
    assert.match(server.notReadyReasons.join('\n'), /^not joined: nowhere:1: .+\nhealth of "" is NOT_SERVING$/);
    const closing = server.close();
    assert.deepEqual(server.notReadyReasons, ['closing']);
    await network.run(closing);
  });
});

/** The metrics of a node that has served, called, refused and dropped. */
async function textOfBusyNode(): Promise<string> {
  const network = new TestCluster();
  const node = await network.node('director', {}, { metrics: true });
  await network.worker('w0', ['director:1000']);
  await network.advance(1_000);
  const stop = node.server.runtime.meter.turnOn();
  node.server.registerRaw('Own.fail', () => Promise.reject(new Error('on purpose')));
  const workers = new ClusterClient(new WorkerRegistry(node.cluster));
  await network.run(workers.callWorker('W.slow', Buffer.from('30'), 'role=worker'));
  const client = new Client('director:1000', { runtime: node.server.runtime });
  await assert.rejects(network.run(client.callRaw('Own.fail', Buffer.alloc(0))), { code: 'INTERNAL' });
  await assert.rejects(network.run(client.callRaw('Own.unknown', Buffer.alloc(0))), { code: 'UNIMPLEMENTED' });
  const socket = await network.host('stranger').datagrams.bind('stranger:1', () => undefined);
  socket.send(Buffer.from('nonsense'), node.cluster.node('director')?.gossipAddress ?? '');
  await network.advance(100);
  node.server.serviceMeters.keyWaits.set('Own', () => ({ waiting: 0, longestWaitMs: 0, isRefusing: false }));
  await new HttpGateway(client, { runtime: node.server.runtime }).fetch(new Request('http://node/'));
  stop();
  return metricsText(node.server);
}

/** Those of a gateway whose calls have waited, and of its worker. */
async function textOfPool(): Promise<string> {
  const pool = await StreamingPool.start(1, { metrics: true });
  await pool.network.run(Promise.all([pool.read({ items: 1 }), pool.read({ items: 1 })]));
  return metricsText(pool.gateway.server) + metricsText(pool.servers[0]);
}

function labelsOf(pairs: string): string[] {
  return [...pairs.matchAll(/(\w+)="/g)].map(([, label = '']) => label).filter((label) => label !== 'le');
}
