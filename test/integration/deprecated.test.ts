// Imports the build, because only the published types declare the deprecated members.
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  type Caller,
  Client,
  type ClientInterceptor,
  type ClientOptions,
  createDevelopmentCertificates,
  HealthClient,
  type Interceptor,
  intercept,
  metadataText,
  ReflectionClient,
  RpcError,
  rawMethod,
  Server,
  type ServerInterceptor,
  type ServerOptions,
  withMetadata,
} from 'rpcnet';
import {
  ClusterClient,
  ClusterMembership,
  type ClusterOptions,
  NodeRegistry,
  type Strategy,
  WorkerRegistry,
} from 'rpcnet/cluster';
import {
  ClusterSimulation,
  createMemoryNetwork,
  FakeClock,
  InvariantError,
  MemoryNames,
  seededRandom,
  TestNetwork,
} from 'rpcnet/testing';

const IDENTITY = { cert: 'any', key: 'any', ca: 'any' };
const ECHO = rawMethod('Echo.one');
const TWICE = rawMethod('Echo.twice', 'serverStreaming');
const JOIN = rawMethod('Echo.join', 'clientStreaming');
const EACH = rawMethod('Echo.each', 'bidirectional');
const [A, B] = [Buffer.from('a'), Buffer.from('b')];

describe('a Caller', () => {
  it('makes each kind of call as a Client', async () => {
    const { network, client } = await startPair();
    assert.deepEqual(await network.run(callEachKind(client)), ['a', 'a,a', 'a,b', 'a,b']);
  });

  it('that a program wrote is taken by intercept, HealthClient and ReflectionClient', async () => {
    const { network, client } = await startPair({ health: true, reflection: true });
    const used: string[] = [];
    const via = (name: keyof Caller) =>
      ((...args: unknown[]) => {
        used.push(name);
        return Reflect.apply(client[name], client, args);
      }) as never;
    const kinds = ['unary', 'serverStreaming', 'clientStreaming', 'bidirectional'] as const;
    const own = Object.fromEntries(kinds.map((kind) => [kind, via(kind)])) as unknown as Caller;
    assert.deepEqual(await network.run(callEachKind(intercept(own, []))), ['a', 'a,a', 'a,b', 'a,b']);
    assert.deepEqual(used, kinds);
    assert.equal((await network.run(new HealthClient(own).watch().next())).value, 'SERVING');
    assert.equal((await network.run(new ReflectionClient(own).services()))[0]?.name, 'Echo');
  });
});

describe('interceptor objects', () => {
  it('see each kind of call in its earlier form, on both sides', async () => {
    const seen: string[] = [];
    const note = <T>(call: { kind: string }, next: (call: never) => T): T => {
      seen.push(`${call.kind} ${Object.keys(call).slice(2)}`);
      return next(call as never);
    };
    const interceptors = [{ unary: note, stream: note }];
    const { network, client } = await startPair({ interceptors }, { interceptors });
    assert.deepEqual(await network.run(callEachKind(client)), ['a', 'a,a', 'a,b', 'a,b']);
    const inputs = ['unary request', 'serverStreaming request', 'clientStreaming requests', 'bidirectional requests'];
    assert.deepEqual(
      seen,
      inputs.flatMap((input) => [`${input},options`, `${input},context`]),
    );
  });

  it('change metadata and requests, in order with functions, and let the other kinds pass', async () => {
    const inner: Interceptor = (next) => (call) => next({ ...call, metadata: { who: `${call.metadata.who}, inner` } });
    const outer: ClientInterceptor = { unary: (call, next) => next(withMetadata(call, { who: 'outer' })) };
    const replace: ServerInterceptor = {
      unary: (call, next) =>
        next(
          'request' in call
            ? { ...call, request: Buffer.from(metadataText(call.context.metadata, 'who') ?? '') }
            : call,
        ),
    };
    const { network, client } = await startPair({ interceptors: [replace] }, { interceptors: [outer, inner] });
    assert.deepEqual(await network.run(callEachKind(client)), ['outer, inner', 'a,a', 'a,b', 'a,b']);
  });

  it("refuse a stream by throwing, and get a handler's error as it was thrown", async () => {
    const thrown = new Error('secret');
    let caught: unknown;
    const guard: ServerInterceptor = {
      async *stream(call, next) {
        if (call.kind === 'bidirectional') throw new RpcError('PERMISSION_DENIED', 'no');
        try {
          yield* next(call);
        } catch (error) {
          caught = error;
          throw error;
        }
      },
    };
    const { network, server, client } = await startPair({ interceptors: [guard] });
    server.registerMethod({ kind: 'serverStreaming', method: TWICE, handle: () => assert.fail(thrown) });
    await assert.rejects(network.run(textOf(client.bidirectional(EACH, [A]))), { code: 'PERMISSION_DENIED' });
    await assert.rejects(network.run(textOf(client.serverStreaming(TWICE, A))), {
      code: 'INTERNAL',
      message: /^(?!.*secret)/,
    });
    assert.equal(caught, thrown);
  });

  it('cancel the handler when the reader leaves a stream', async () => {
    const interceptors = [{ stream: <T>(call: T, next: (call: T) => AsyncIterable<unknown>) => next(call) }];
    const { network, server, client } = await startPair({ interceptors }, { interceptors });
    const waiting = (async function* () {
      yield A;
      await new Promise(() => undefined);
    })();
    const items = client.bidirectional(EACH, waiting);
    await network.run(items.next());
    assert.equal(server.inFlight, 1);
    await network.run(Promise.resolve(items.return?.()));
    await network.advance(100);
    assert.equal(server.inFlight, 0);
  });

  it('are refused without a method', () => {
    assert.throws(() => new Client('a:1', { interceptors: [{}] }), /Expected interceptors\[0\] to be a function/);
  });
});

describe('earlier options of servers and clients', () => {
  const connection = {
    maxMetadataBytes: 99,
    callCreditBytes: 70_000,
    connectionCreditBytes: 80_000,
    maxLanes: 3,
    keepAliveMs: 5,
  };
  const shared = { ...connection, livenessTimeoutMs: 6, idleTimeoutMs: 70 };

  it('become the settings of a server', () => {
    const given = { ...shared, helloTimeoutMs: 8, overloadRetryAfterMs: 9 };
    const { settings } = new Server({ ...IDENTITY, ...given });
    assert.deepEqual(settings, { ...settings, ...given });
  });

  it('lose against the current spelling', () => {
    const { settings } = new Server({ ...IDENTITY, maxLanes: 3, keepAliveMs: 5, tuning: { maxLanes: 4 } });
    assert.deepEqual([settings.maxLanes, settings.keepAliveMs], [4, 5]);
  });

  it('are checked as those under tuning of a client', () => {
    for (const name of [...Object.keys(shared), 'maxWaitingCalls'])
      assert.throws(() => new Client('a:1', { [name]: -1 }), new RegExp(`Expected tuning.${name} to be an integer`));
  });

  it('limit the calls of a client, and those without a meaning are accepted', async () => {
    const { network, client } = await startPair({}, { maxMetadataBytes: 20, maxCalls: 1, shareConnection: true });
    assert.equal(String(await network.run(client.unary(ECHO, A))), 'a');
    await assert.rejects(network.run(client.unary(ECHO, A, { metadata: { long: 'x'.repeat(30) } })), /metadata/i);
  });

  it('let updateCertificate take graceMs', async () => {
    const [first, second] = [await createDevelopmentCertificates(), await createDevelopmentCertificates()];
    await using server = new Server({ ...first.node, transport: 'tls' });
    const address = await server.listen('127.0.0.1:0');
    await server.updateCertificate({ ...second.node, graceMs: 0 });
    await using client = await Client.connect(address, { ca: second.ca.cert, transport: server.transport });
    assert.equal(client.state, 'open');
  });
});

describe('earlier members of a server', () => {
  it('make it read-only and end its health', async () => {
    const { network, server, client } = await startPair();
    server.setReadOnly('a backup runs');
    await assert.rejects(network.run(client.unary(ECHO, A)), /a backup runs/);
    assert.equal(server.runtime.clock.now(), network.clock.now());
    server.health.serviceRegistered();
    server.health.close();
    assert.equal(server.health.status(), 'NOT_SERVING');
  });
});

describe('earlier options of a cluster', () => {
  const key = Buffer.alloc(32, 1);
  const wrong: readonly [ClusterOptions, RegExp][] = [
    [{ gossip: { advertiseAddress: 'nowhere' } }, /gossipAdvertiseAddress/],
    [{ gossip: { key: Buffer.alloc(3) } }, /gossipKey.*3 bytes/],
    [{ gossip: { keys: [key, key, key] } }, /gossipKey.*3 keys/],
    [{ gossip: { key, keys: [key] } }, /gossip.key to be left out/],
    [{ gossip: { rotateEveryMs: 1 } }, /keyRotationIntervalMs/],
    [{ gossip: { bnid: 'a:1' } as never }, /Unknown option `gossip.bnid`/],
    [{ membership: { profile: 'moon' as never } }, /profile.*moon/],
    [{ membership: { probeIntervalMs: 1 } }, /probeIntervalMs/],
    [{ membership: { isReliablePingOn: 1 as never } }, /reliablePing to be true or false/],
    [{ membership: 'lan' as never }, /membership to be an object/],
    [{ phi: { threshold: -1 } }, /phi.threshold/],
    [{ eventCoalesceMs: -1 }, /eventCoalesceMs/],
    [{ partition: { graceMs: 1 } }, /partitionGraceMs/],
    [{ partition: { threshold: 0, readOnly: true } }, /partitionThreshold.*readOnlyWithoutQuorum/],
  ];

  it('reach the checks of the current ones', async () => {
    const { network, server } = await startPair();
    for (const [options, message] of wrong)
      await assert.rejects(network.run(server.enableCluster(options)), { message });
  });

  it('bind gossip, and have a minority refuse changes until acceptSize', async () => {
    const options = {
      gossip: { key },
      membership: { profile: 'local' },
      partition: { graceMs: 5000, readOnly: true },
    } as const;
    const { network, cluster } = await startCluster(options, { gossip: { key, bind: 'caller:7946' } });
    assert.equal(cluster.node('caller')?.gossipAddress, 'caller:7946');
    await network.advance(10_000);
    network.partition(['caller'], ['a', 'b']);
    await network.advance(40_000);
    assert.equal(cluster.server.isReadOnly, true);
    assert.deepEqual([...cluster.acceptSize()].sort(), ['a', 'b']);
    await network.advance(5000);
    assert.equal(cluster.server.isReadOnly, false);
  });
});

describe('earlier members of a cluster', () => {
  it('route by key, and show it to a strategy', async () => {
    const { network, cluster } = await startCluster();
    const keys: unknown[] = [];
    const byName: Strategy = {
      name: 'byName',
      pick(candidates, { key }) {
        keys.push(key);
        return candidates.find(({ nodeId }) => nodeId === key) ?? assert.fail(`no worker ${key}`);
      },
    };
    const registry = new WorkerRegistry(cluster, byName);
    const workers = new ClusterClient(registry, { connection: { maxLanes: 1 } });
    assert.equal(registry.selectWorker({}, { key: 'b' }).nodeId, 'b');
    assert.equal(String(await network.run(workers.callWorker('Echo.who', A, {}, { key: 'a' }))), 'a');
    const caller = workers.caller('role=worker', { key: 'b' });
    const override = { timeoutMs: 1000, key: 'a' };
    assert.equal(String(await network.run(caller.unary(rawMethod('Echo.who'), A, override))), 'a');
    assert.deepEqual(await network.run(callEachKind(caller)), ['a', 'a,a', 'a,b', 'a,b']);
    assert.deepEqual(keys, ['b', 'a', 'a', 'b', 'b', 'b', 'b']);
    const outcomes = await network.run(workers.callAllWorkers('Echo.who', A, {}, { key: 'a' }));
    assert.deepEqual(
      outcomes.map(({ ok }) => ok),
      [true, true],
    );
    assert.equal(registry.strategyName, 'byName');
  });

  it('keep activeConnections up to date', async () => {
    const { cluster } = await startCluster();
    const registry = new WorkerRegistry(cluster, 'roundRobin');
    const worker = registry.selectWorker({}, { exclude: ['b'] });
    const call = registry.acquire('a');
    registry.refresh();
    assert.deepEqual([worker.activeConnections, registry.workers()[0]?.activeConnections], [1, 1]);
    call.release();
    assert.equal(worker.activeConnections, 0);
    assert.equal(registry.cluster, cluster);
  });

  it('follow loads and note contacts', async () => {
    const { network, cluster } = await startCluster();
    const reported = new Set<string>();
    cluster.onLoad(({ nodeId }) => reported.add(nodeId));
    cluster.followLoads({ wantedLoads: () => ['a'] });
    cluster.noteConnection('b', true);
    await network.advance(5000);
    assert.ok(reported.has('a'));
    assert.equal(typeof cluster.phi('b'), 'number');
    network.partition(['caller'], ['a', 'b']);
    await network.advance(300);
    const notedAt = cluster.runtime.clock.now();
    cluster.noteContact('b');
    await network.advance(1000);
    const nodes = new NodeRegistry(cluster);
    nodes.refresh();
    assert.ok((nodes.node('b')?.lastContactMs ?? 0) >= notedAt);
  });
});

describe('earlier names of rpcnet/testing', () => {
  it('run a node on a memory network', async () => {
    const memory = createMemoryNetwork({ clock: new FakeClock(), random: seededRandom(1) });
    await using server = new Server({
      ...IDENTITY,
      transport: memory.transport({ host: 'a', certificate: { commonName: 'a' } }),
    });
    await server.listen('a:4000');
    const cluster = await ClusterMembership.start(server, memory.datagrams({ host: 'a' }), {
      gossip: { bind: 'a:4001' },
    });
    assert.equal(cluster.nodes()[0]?.gossipAddress, 'a:4001');
    await cluster.close();
  });

  it('count the lookups of names', async () => {
    const names = new MemoryNames();
    await names.addresses('a');
    assert.equal(names.questions, 1);
  });

  it('simulate a cluster with the earlier settings', () => {
    const simulation = new ClusterSimulation({ seed: 1, settings: { profile: 'local', isReliablePingOn: false } });
    assert.deepEqual([simulation.settings.reliablePing, simulation.settings.isReliablePingOn], [false, false]);
    simulation.addNodes(3);
    simulation.run(10_000);
    for (const nodeId of ['node-2', 'node-3']) simulation.crash(nodeId);
    simulation.run(60_000);
    simulation.node('node-1').acceptSize();
    assert.equal(simulation.seenBy('node-1', 'node-3'), 'left');
    assert.equal(new InvariantError('oneView', 'two views').rule, 'oneView');
  });
});

async function startServer(network: TestNetwork, host: string, options: Partial<ServerOptions> = {}): Promise<Server> {
  const server = new Server({ ...IDENTITY, ...options, runtime: network.host(host) });
  server.registerRaw(ECHO.name, (bytes) => bytes).registerRaw('Echo.who', () => Buffer.from(host));
  async function* twice(bytes: Uint8Array): AsyncIterable<Uint8Array> {
    yield* [bytes, bytes];
  }
  server.registerMethod({ kind: 'serverStreaming', method: TWICE, handle: twice });
  server.registerMethod({
    kind: 'clientStreaming',
    method: JOIN,
    handle: async (items: AsyncIterable<Uint8Array>) => Buffer.from(await textOf(items)),
  });
  server.registerMethod({ kind: 'bidirectional', method: EACH, handle: (items: AsyncIterable<unknown>) => items });
  await network.run(server.listen(`${host}:4000`));
  return server;
}

async function startPair(serverOptions: Partial<ServerOptions> = {}, clientOptions: ClientOptions = {}) {
  const network = new TestNetwork();
  const server = await startServer(network, 'a', serverOptions);
  return { network, server, client: new Client('a:4000', { ...clientOptions, runtime: network.host('caller') }) };
}

/** The workers `a` and `b`, and the node `caller`, whose cluster is returned. */
async function startCluster(shared: ClusterOptions = {}, ofCaller: ClusterOptions = {}) {
  const network = new TestNetwork();
  const join = async (nodeId: string, options: ClusterOptions): Promise<ClusterMembership> =>
    network.run(
      (await startServer(network, nodeId)).enableCluster({ ...shared, ...options, nodeId, seeds: ['a:4000'] }),
    );
  for (const nodeId of ['a', 'b']) await join(nodeId, { tags: { role: 'worker' } });
  const cluster = await join('caller', ofCaller);
  await network.run(cluster.ready({ minNodes: 3 }));
  return { network, cluster };
}

async function callEachKind(caller: Caller): Promise<string[]> {
  return [
    String(await caller.unary(ECHO, A)),
    await textOf(caller.serverStreaming(TWICE, A)),
    String(await caller.clientStreaming(JOIN, [A, B])),
    await textOf(caller.bidirectional(EACH, [A, B])),
  ];
}

async function textOf(items: AsyncIterable<Uint8Array>): Promise<string> {
  const texts: string[] = [];
  for await (const item of items) texts.push(String(item));
  return texts.join();
}
