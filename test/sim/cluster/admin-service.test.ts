import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ERROR_CODES, type ErrorCode } from '../../../src/base/errors/codes.ts';
import { ByteReader } from '../../../src/base/util/byte-reader.ts';
import {
  type AdminAction,
  actMethod,
  type CallReport,
  type ClusterStatus,
  drillMethod,
  forgetMethod,
  type NodeStatus,
  reportMethod,
  settingsMethod,
  tagMethod,
  tapMethod,
  viewMethod,
  watchMethod,
} from '../../../src/cluster/admin/admin-protocol.ts';
import { NODE_ID_KEY } from '../../../src/cluster/security/peer-guard.ts';
import type { NodeInfo } from '../../../src/gossip/swim/node-info.ts';
import { Server } from '../../../src/node/server.ts';
import { Client } from '../../../src/rpc/client/client.ts';
import { TestCluster } from '../../support/test-cluster.ts';
import { aliveAt, at, startNodes, strangerAs } from '../../support/test-nodes.ts';

const TAP = { nodeId: 'n1', position: 0, method: '', failedOnly: false };
const REPORT = { nodeId: 'n1', methods: [], made: [], services: [], process: { nodeVersion: '' } };
const STATUS = { seenBy: 'n1', security: { phase: 'settled' }, nodes: [], events: [] };
const asOperator = { metadata: { [NODE_ID_KEY]: 'operator' } };

describe('the report of another node', () => {
  it('is refused with more methods than a node counts, or with one method twice', () => {
    const read = (names: readonly string[]): CallReport => {
      const methods = names.map((name) => ({ name, durations: [] }));
      const report = { nodeId: 'n1', methods, made: [], services: [], process: { nodeVersion: '' } };
      return reportMethod.response.decode(new ByteReader(Buffer.from(JSON.stringify(report))));
    };
    const names = Array.from({ length: 1_001 }, (_, i) => `A.m${i}`);
    assert.equal(read(names).methods.length, 1_001);
    assert.throws(() => read([...names, 'A.more']), /at most 1001 methods/);
    assert.throws(() => read(['A.b', 'A.b']), /methods, each once/);
  });

  it('may have every bucket of every outcome', async () => {
    const network = new TestCluster();
    const { server, cluster } = await network.node('n1');
    const meter = server.meter.to().of('A.b');
    for (const code of [undefined, ...(Object.keys(ERROR_CODES) as ErrorCode[])])
      for (let ms = 0.001; ms < 5_000_000; ms *= 1.1) meter.end(ms, code && { code });
    const report = await network.run(cluster.inspector.report('n1'));
    assert.ok((report.methods[0]?.durations.length ?? 0) > 1_000);
    assert.deepEqual(decode(reportMethod, report).methods, report.methods);
  });

  it('counts as that of the node that was asked, whatever name is in it', async () => {
    const { network, nodes } = await startNodes(2);
    const { server } = at(nodes, 1);
    server.registerMethod({ kind: 'unary', method: reportMethod, handle: () => ({ ...REPORT, nodeId: 'n0' }) });
    const { inspector } = at(nodes, 0).cluster;
    assert.equal((await network.run(inspector.report('n1'))).nodeId, 'n1');
  });
});

describe('the response to an operator', () => {
  it('leaves out the largest tags if all would not fit', async () => {
    const { network, nodes } = await startNodes(2);
    const { cluster } = at(nodes, 0);
    const real = cluster.nodes();
    const tags = { role: 'worker', text: '\u0001'.repeat(16_000) };
    const all = [
      ...Array.from({ length: 100 }, (_, i) => ({ ...(real[1] as NodeInfo), nodeId: `large${i}`, tags })),
      ...real,
    ];
    cluster.nodes = () => all;
    cluster.events = (() => [{ kind: 'snapshot', nodes: all }].values()) as never;
    const client = strangerAs(network, 'operator', 'n0:1000');
    const { value: snapshot } = await network.run(client.stream(watchMethod, undefined, asOperator).next());
    for (const answer of [await network.run(client.unary(viewMethod, '', asOperator)), snapshot as ClusterStatus]) {
      const expected = [tags, { role: 'worker', '…': '…' }, real[1]?.tags];
      assert.deepEqual(
        [0, 99, 101].map((index) => answer.nodes[index]?.tags),
        expected,
      );
    }
  });
});

describe('the services in a view', () => {
  const read = (services: unknown): NodeStatus | undefined => {
    const nodes = [{ nodeId: 'a', address: 'a:1', state: 'alive', tags: {}, services }];
    return viewMethod.response.decode(new ByteReader(Buffer.from(JSON.stringify({ ...STATUS, nodes })))).nodes[0];
  };

  it('are those that each node announces', async () => {
    const { network, nodes } = await startNodes(2);
    at(nodes, 1).server.registerRaw('Mail.send', (request) => request);
    await network.advance(2_000);
    const view = await network.run(strangerAs(network, 'operator', 'n0:1000').unary(viewMethod, '', asOperator));
    assert.deepEqual(Object.fromEntries(view.nodes.map(({ nodeId, services }) => [nodeId, services])), {
      n0: undefined,
      n1: ['Mail'],
    });
  });

  it('may be missing, and as long as a tag', () => {
    assert.equal(read(undefined)?.services, undefined);
    assert.deepEqual(read(['x'.repeat(16_000)])?.services, ['x'.repeat(16_000)]);
  });

  it('are refused if no node could have announced them', () => {
    for (const services of ['Mail', [7], [null], ['x'.repeat(17_000)], Array(17_000).fill('')])
      assert.throws(() => read(services), /services/);
  });

  it('are left out if all would not fit', async () => {
    const { network, nodes } = await startNodes(1);
    const { cluster } = at(nodes, 0);
    const services = ['\u0001'.repeat(2_500)];
    const all = Array.from({ length: 400 }, (_, i) => ({
      ...(cluster.nodes()[0] as NodeInfo),
      nodeId: `large${i}`,
      services,
    }));
    cluster.nodes = () => all;
    const view = await network.run(strangerAs(network, 'operator', 'n0:1000').unary(viewMethod, '', asOperator));
    assert.deepEqual([view.nodes[0]?.services, view.nodes[399]?.services], [services, ['…']]);
  });
});

describe('a node that asks another one for an operator', () => {
  it('passes the response on unread', async () => {
    const { network, nodes } = await startNodes(2);
    const client = strangerAs(network, 'operator', 'n0:1000');
    for (const { name } of [viewMethod, reportMethod, settingsMethod, tapMethod]) {
      at(nodes, 1).server.registerRaw(name, () => Buffer.from('no JSON'));
      assert.equal(
        String(await network.run(client.callRaw(name, Buffer.from('{"nodeId":"n1"}'), asOperator))),
        'no JSON',
      );
    }
  });
});

describe('a response that no correct node gives', () => {
  const long = 'x'.repeat(257);
  const many = <T>(length: number, item: (i: number) => T): T[] => Array.from({ length }, (_, i) => item(i));
  const withKeys = (count: number): object => Object.fromEntries(many(count, (i) => [`t${i}`, '']));
  const withBuckets = (durations: unknown): object => ({ ...REPORT, methods: [{ name: 'A.b', durations }] });
  const withService = (changes: object): object => ({ ...REPORT, services: [{ name: 'A', ...changes }] });
  const withNode = (changes: object): object => ({
    ...STATUS,
    nodes: [{ nodeId: 'n1', state: 'alive', address: '', tags: {}, ...changes }],
  });
  const cases: readonly (readonly [string, Answering<unknown>, object, RegExp])[] = [
    ['a made-up bound', reportMethod, withBuckets([{ upToMs: 1.1, count: 1 }]), /bound of a bucket/],
    ['a bucket without a bound', reportMethod, withBuckets([{ count: 1 }]), /bound of a bucket/],
    ['too many buckets', reportMethod, withBuckets(many(1_208, () => ({ upToMs: 1 }))), /at most 1207 durations/],
    [
      'too many times of first items',
      reportMethod,
      withService({ clientFirstItemsMs: many(101, () => 1) }),
      /at most 100 clientFirst/,
    ],
    ['a capacity that is no number', reportMethod, withService({ capacity: '4' }), /capacity to be a number/],
    [
      'a long method name',
      reportMethod,
      { ...REPORT, methods: [{ name: long, durations: [] }] },
      /name to have at most/,
    ],
    ['a long name of a callee', reportMethod, { ...REPORT, made: [{ to: long, method: '' }] }, /to to have at most/],
    [
      'too many callees',
      reportMethod,
      { ...REPORT, made: many(1_002, (i) => ({ to: `n${i}`, method: '' })) },
      /at most 1001 nodes/,
    ],
    ['too many calls made', reportMethod, { ...REPORT, made: many(20_001, () => 0) }, /at most 20000 made/],
    ['a long name of the node', viewMethod, { ...STATUS, seenBy: long }, /seenBy to have at most/],
    [
      'a generation that is no number',
      viewMethod,
      { ...STATUS, security: { phase: '', generation: { toString: 1 } } },
      /generation/,
    ],
    [
      'too many events',
      viewMethod,
      { ...STATUS, events: many(1_001, () => ({ kind: '', text: '' })) },
      /at most 1000 events/,
    ],
    ['a made-up state', viewMethod, withNode({ state: 'constructor' }), /state to be one of/],
    ['a load that is no number', viewMethod, withNode({ load: { toString: 1 } }), /load to be a number/],
    ['too many tags', viewMethod, withNode({ tags: withKeys(257) }), /at most 256 tags/],
    [
      'too many calls',
      tapMethod,
      { calls: many(1_001, () => ({ code: '', method: '', from: '' })) },
      /at most 1000 calls/,
    ],
    ['a wide object in a report', reportMethod, { ...REPORT, more: withKeys(17) }, /object with more than 16 keys/],
    [
      'too many keys in a report',
      reportMethod,
      { ...REPORT, more: Array(13_000).fill(withKeys(16)) },
      /more than 200000 keys/,
    ],
    [
      'too many keys in a view',
      viewMethod,
      { ...STATUS, more: Array(2_001).fill(withKeys(100)) },
      /more than 200000 keys/,
    ],
    [
      'too many keys in an event',
      watchMethod,
      { kind: '', more: Array(2_001).fill(withKeys(100)) },
      /more than 200000 keys/,
    ],
    ['a wide object among calls', tapMethod, { calls: [], more: withKeys(17) }, /object with more than 16 keys/],
    ['too many settings', settingsMethod, withKeys(2_001), /more than 2000 keys/],
    ['a snapshot without nodes in it', watchMethod, { kind: 'snapshot', nodes: [null] }, /expected an object/],
  ];
  for (const [what, method, answer, reason] of cases)
    it(`is refused with ${what}`, () => assert.throws(() => decode(method, answer), reason));
});

describe('a response of another node', () => {
  const read = (text: string): unknown => settingsMethod.response.decode(new ByteReader(Buffer.from(text)));

  it('is refused when it is too deep to be written again', () => {
    assert.throws(() => read(`${'['.repeat(20_000)}${']'.repeat(20_000)}`), /nested/);
  });

  it('is refused when it is full of tiny objects', () => {
    assert.throws(() => read(`[${'{},'.repeat(100_000)}{}]`), /objects and lists/);
  });

  it('may have any brackets in its texts', () => {
    const texts = ['\\', `"${'['.repeat(100)}`];
    assert.deepEqual(read(JSON.stringify(texts)), texts);
  });
});

describe('an operator with a certificate of any node', () => {
  it('sees what any node sees through one of them, and is no member', async () => {
    const { network, nodes } = await startNodes(3, { tags: { role: 'worker' } });
    const client = strangerAs(network, 'operator', 'n1:1000');
    const view = (nodeId: string): Promise<ClusterStatus> => network.run(client.unary(viewMethod, nodeId, asOperator));
    const { seenBy, nodes: seen, hasQuorum } = await view('');
    assert.deepEqual([seenBy, hasQuorum], ['n1', true]);
    const own = {
      nodeId: 'n1',
      state: 'alive',
      address: 'n1:1000',
      gossipAddress: seen[0]?.gossipAddress,
      tags: { role: 'worker' },
      load: 0,
    };
    assert.deepEqual(seen[0], { ...own, load: seen[0]?.load, seenMsAgo: 0 });
    assert.equal((await view('n2')).seenBy, 'n2');
    await assert.rejects(view('n7'), { code: 'NOT_FOUND', message: /n1 knows no node "n7"/ });
    await client.close();
    for (const node of nodes) assert.deepEqual(aliveAt(node), ['n0', 'n1', 'n2']);
  });

  it('gets long responses too', async () => {
    const { network } = await startNodes(2, { tags: { notes: 'x'.repeat(5_000) } });
    const client = strangerAs(network, 'operator', 'n1:1000');
    const { nodes } = await network.run(client.unary(viewMethod, '', asOperator));
    assert.deepEqual(
      nodes.map(({ tags }) => tags.notes?.length),
      [5_000, 5_000],
    );
    await client.close();
  });

  it('sees how many calls another node served since it was first asked', async () => {
    const { network, nodes } = await startNodes(2);
    at(nodes, 1).server.registerRaw('Echo.bytes', (bytes) => bytes);
    const client = strangerAs(network, 'operator', 'n0:1000');
    const report = (): Promise<CallReport> => network.run(client.unary(reportMethod, 'n1', asOperator));
    await report();
    const caller = strangerAs(network, 'app', 'n1:1000');
    for (let i = 0; i < 3; i++) await network.run(caller.callRaw('Echo.bytes', Buffer.from('x')));
    const { nodeId, methods } = await report();
    const counts = methods.map(({ name, active, failed, durations }) => ({
      name,
      active,
      failed,
      calls: durations.reduce((sum, { count }) => sum + count, 0),
    }));
    assert.deepEqual([nodeId, counts], ['n1', [{ name: 'Echo.bytes', active: 0, failed: 0, calls: 3 }]]);
    await Promise.all([client.close(), caller.close()]);
  });

  it('taps the calls of another node, without their content', async () => {
    const { network, nodes } = await startNodes(2);
    at(nodes, 1).server.registerRaw('Echo.bytes', (bytes) => network.after(20, bytes));
    const client = strangerAs(network, 'operator', 'n0:1000');
    await network.run(client.unary(tapMethod, TAP, asOperator));
    await network.run(strangerAs(network, 'app', 'n1:1000').callRaw('Echo.bytes', Buffer.from('secret')));
    const { calls } = await network.run(client.unary(tapMethod, TAP, asOperator));
    const seen = calls.map(({ atMs: _, from, ...call }) => ({ ...call, host: from.split(':')[0] }));
    assert.deepEqual(seen, [{ method: 'Echo.bytes', code: 'OK', ms: 20, host: 'stranger' }]);
  });

  it('sees the settings of another node, without keys and tokens', async () => {
    const { network } = await startNodes(2, { joinToken: 'a-secret-of-some-length', gossipKey: Buffer.alloc(32, 7) });
    const text = JSON.stringify(
      await network.run(strangerAs(network, 'operator', 'n0:1000').unary(settingsMethod, 'n1', asOperator)),
    );
    assert.match(text, /"maxConnections":10000.*"probeIntervalMs":1000/);
    assert.doesNotMatch(text, /a-secret|"key"|gossipKey|7,7/);
  });

  it('begins a drill, and has the response before the node hangs', async () => {
    const { network } = await startNodes(1);
    const client = strangerAs(network, 'operator', 'n0:1000');
    const drill = (forMs: number): Promise<unknown> =>
      network.run(client.unary(drillMethod, { kind: 'dead', forMs }, { metadata: { [NODE_ID_KEY]: '*' } }));
    await assert.rejects(drill(1e9), { code: 'INVALID_ARGUMENT', message: /at most 600000/ });
    await drill(1);
    assert.doesNotMatch(network.logs.join(), /DRILL/);
    await network.advance(1_000);
    assert.match(network.logs.join(), /DRILL: this process plays dead.*DRILL: over/);
  });

  it('watches nodes leave and join', async () => {
    const { network, nodes } = await startNodes(2);
    const client = strangerAs(network, 'operator', 'n0:1000');
    const events = client.stream(watchMethod, undefined, asOperator);
    const next = async (): Promise<string> => {
      const { value } = await network.run(events.next());
      return `${value?.kind} ${value?.node?.nodeId ?? value?.nodes?.map((node: NodeStatus) => node.nodeId)}`;
    };
    assert.equal(await next(), 'snapshot n0,n1');
    await network.run(at(nodes, 1).server.close());
    assert.equal(await next(), 'nodeLeft n1');
    await network.node('n2', { seeds: ['n0:1000'] });
    assert.equal(await next(), 'nodeJoined n2');
    await client.close();
  });

  it('sees nothing more once its node is expelled', async () => {
    const { network, nodes } = await startNodes(3);
    const client = strangerAs(network, 'n2', 'n0:1000');
    const events = client.stream(watchMethod, undefined, { metadata: { [NODE_ID_KEY]: 'n2' } });
    assert.equal((await network.run(events.next())).value?.kind, 'snapshot');
    await network.run(at(nodes, 1).cluster.security.expel('n2', 'sold'));
    await assert.rejects(network.run(events.next()), {
      code: 'PERMISSION_DENIED',
      message: /"n2" was expelled from the cluster: sold/,
    });
    await client.close();
  });

  it('finds room to watch when one of two nodes that took all places, and stopped reading, is expelled', async () => {
    const { network, nodes } = await startNodes(1);
    const { cluster } = at(nodes, 0);
    const watches = ['evil', 'accomplice'].flatMap((name) => {
      const client = strangerAs(network, name, 'n0:1000');
      return Array.from({ length: 8 }, () =>
        client.stream(watchMethod, undefined, { metadata: { [NODE_ID_KEY]: name } }),
      );
    });
    await network.run(Promise.all(watches.map((events) => events.next())));
    await network.run(cluster.security.expel('evil'));
    const events = strangerAs(network, 'operator', 'n0:1000').stream(watchMethod, undefined, asOperator);
    assert.equal((await network.run(events.next())).value?.kind, 'snapshot');
  });

  it('finds room to look, whatever a single node asks', async () => {
    const { network, nodes } = await startNodes(3);
    const evil = strangerAs(network, 'n2', 'n0:1000');
    const asEvil = { metadata: { [NODE_ID_KEY]: 'n2' } };
    const watches = Array.from({ length: 9 }, () => evil.stream(watchMethod, undefined, asEvil));
    const first = await network.run(Promise.allSettled(watches.map((events) => events.next())));
    assert.deepEqual(
      first
        .map(({ status }) => status)
        .sort()
        .slice(7),
      ['fulfilled', 'rejected'],
    );
    at(nodes, 2).server.registerMethod({
      kind: 'unary',
      method: viewMethod,
      handle: () => new Promise(() => undefined),
    });
    const stuck = Array.from({ length: 9 }, () => evil.unary(viewMethod, 'n2', asEvil).catch(String));
    await network.advance(100);
    const client = strangerAs(network, 'operator', 'n0:1000');
    assert.equal((await network.run(client.unary(viewMethod, '', asOperator))).seenBy, 'n0');
    assert.equal((await network.run(client.unary(viewMethod, 'n1', asOperator))).seenBy, 'n1');
    assert.match(
      String((await network.run(Promise.all(stuck)))[0]),
      /n0 could not ask "n2": .*(timed out|deadline|within)/i,
    );
    await Promise.all([client.close(), evil.close()]);
  });

  it('changes the tags of a node', async () => {
    const { network, nodes } = await startNodes(2, { tags: { role: 'worker', kind: 'gpu' } });
    const client = strangerAs(network, 'operator', 'n1:1000');
    assert.deepEqual(await network.run(client.unary(tagMethod, { role: null, zone: 'a' })), { kind: 'gpu', zone: 'a' });
    await network.advance(2_000);
    assert.deepEqual(at(nodes, 0).cluster.node('n1')?.tags, { kind: 'gpu', zone: 'a' });
    await client.close();
  });

  it('expels and readmits nodes and replaces the key', async () => {
    const { network, nodes } = await startNodes(3);
    const client = strangerAs(network, 'operator', 'n0:1000');
    const act = (action: Parameters<typeof actMethod.request.encode>[0]): Promise<unknown> =>
      network.run(client.unary(actMethod, action));
    assert.deepEqual(await act({ kind: 'expel', nodeId: 'n2', reason: 'sold' }), { confirmed: 1, unreached: [] });
    assert.deepEqual(at(nodes, 1).cluster.security.status().expelled, [{ nodeId: 'n2', reason: 'sold' }]);
    await act({ kind: 'readmit', nodeId: 'n2' });
    assert.deepEqual(at(nodes, 1).cluster.security.status().expelled, []);
    const { generation } = at(nodes, 1).cluster.security.status();
    await act({ kind: 'rotateKey' });
    assert.ok(at(nodes, 1).cluster.security.status().generation > generation);
    await client.close();
  });
});

describe('the certificate of a single node', () => {
  it('is enough to look, and not to change anything: two of its expulsions an hour are followed, whichever node carries them out', async () => {
    const { network } = await startNodes(2);
    const client = new Client('n0:1000', {
      runtime: network.host('worker-7', { commonName: 'worker-7', subjectNames: ['URI:rpcnet:node:worker-7'] }),
    });
    const { seenBy } = await network.run(client.unary(viewMethod, '', { metadata: { [NODE_ID_KEY]: 'worker-7' } }));
    assert.equal(seenBy, 'n0');
    const expulsion: AdminAction = { kind: 'expel', nodeId: 'n1', reason: '' };
    for (const nodeId of ['worker-7', '*']) {
      const options = { metadata: { [NODE_ID_KEY]: nodeId } };
      const denied = { code: 'PERMISSION_DENIED' };
      await assert.rejects(network.run(client.unary(actMethod, expulsion, options)), denied);
      await assert.rejects(network.run(client.unary(tagMethod, { role: null }, options)), denied);
      await assert.rejects(network.run(client.unary(drillMethod, { kind: 'dead', forMs: 1 }, options)), denied);
      await assert.rejects(network.run(client.unary(forgetMethod, { kind: 'forget' }, options)), denied);
    }
    await client.close();
  });
});

describe('an operator who may not take part in the cluster', () => {
  it('is refused: without a certificate of a node, and with that of an expelled one', async () => {
    const { network, nodes } = await startNodes(3);
    await network.run(at(nodes, 0).cluster.security.expel('n2'));
    const clients = [
      new Client('n0:1000', { runtime: network.host('app', { commonName: 'app', subjectNames: ['DNS:app'] }) }),
      strangerAs(network, 'n2', 'n0:1000'),
    ];
    for (const client of clients) {
      await assert.rejects(network.run(client.unary(viewMethod, '', asOperator)), { code: 'PERMISSION_DENIED' });
      await assert.rejects(network.run(client.unary(tapMethod, TAP, asOperator)), { code: 'PERMISSION_DENIED' });
      await assert.rejects(network.run(client.unary(settingsMethod, '', asOperator)), { code: 'PERMISSION_DENIED' });
      await assert.rejects(network.run(client.stream(watchMethod, undefined, asOperator).next()), {
        code: 'PERMISSION_DENIED',
      });
      await assert.rejects(network.run(client.unary(actMethod, { kind: 'rotateKey' }, asOperator)), {
        code: 'PERMISSION_DENIED',
      });
      await client.close();
    }
  });
});

describe('forgetting the failed nodes', () => {
  for (const [name, waitMs] of [
    ['that another has replaced', 0],
    ['that is no longer expected', 700_000],
  ] as const)
    it(`clears a node ${name}, at every node`, async () => {
      const network = new TestCluster();
      const nodes = [await network.node('n0'), await network.node('n1', { seeds: ['n0:1000'] })];
      await network.node('pod', { seeds: ['n0:1000'] });
      await network.advance(70_000);
      network.crash('pod');
      await network.advance(30_000 + waitMs);
      if (waitMs === 0) await replacePod(network);
      const states = () => nodes.map(({ cluster }) => cluster.node('pod')?.state);
      assert.deepEqual(states(), ['failed', 'failed']);
      assert.deepEqual(nodes[0]?.cluster.forgetMissingNodes(), ['pod']);
      await network.advance(3_000);
      assert.deepEqual(states(), ['left', 'left']);
    });

  it('can name a thousand pods in its response', () => {
    const forgotten = Array.from({ length: 1_000 }, (_, index) => `worker-5d8f7c9b6d-${index}`);
    assert.deepEqual(decode(forgetMethod, { forgotten }), forgotten);
  });
});

describe('the uptime in a status', () => {
  it('is that of the node, and not of its process or its cluster', async () => {
    const network = new TestCluster();
    await network.node('old');
    await network.advance(600_000);
    const young = await network.node('young', { seeds: ['old:1000'] });
    await network.advance(240_000);
    const { uptimeMs = 0 } = await network.run(young.cluster.inspector.status());
    assert.equal(Math.round(uptimeMs / 1_000), 240);
  });
});

/** Starts a node with a new name at the address of the node `pod`. */
async function replacePod(network: TestCluster): Promise<void> {
  const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('pod') });
  await network.run(server.listen('pod:1000'));
  await network.run(server.enableCluster({ nodeId: 'new-pod', seeds: ['n0:1000'] }));
  await network.advance(3_000);
}

interface Answering<T> {
  readonly response: { decode(reader: ByteReader): T };
}

function decode<T>({ response }: Answering<T>, answer: object): T {
  return response.decode(new ByteReader(Buffer.from(JSON.stringify(answer))));
}
