import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ProcessShutdown } from '../../../src/base/system/process-shutdown.ts';
import { waitFor } from '../../../src/base/util/wait.ts';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { HttpGateway } from '../../../src/gateways/http/http-gateway.ts';
import { type JoinOptions, joinCluster } from '../../../src/node/join-cluster.ts';
import type { ServiceRegistration } from '../../../src/rpc/services/service.ts';
import { TestNetwork } from '../../../src/testing.ts';
import { FakeProcess } from '../../support/fake-process.ts';

const sleep = rawMethod('Work.sleep');
const spell = rawMethod('Work.spell', 'serverStreaming');

describe('a node whose program listens for the signal', () => {
  for (const latencyMs of [1, 150])
    it(`leaves at once, and still sends calls and streams, with a latency of ${latencyMs} ms`, async () => {
      const { net, node, call, state, runs } = await draining();
      assert.equal(state(), 'left');
      net.setConditions({ latencyMs });
      assert.equal(await net.run(call()), 'a');
      await net.advance(500);
      const stream = node.workers.channel().stream(spell, Buffer.from('xyz'))[Symbol.asyncIterator]();
      for (const letter of 'xyz') {
        assert.equal(String((await net.run(stream.next())).value), letter);
        await net.advance(500);
      }
      assert.deepEqual(runs, ['a']);
    });

  it('finds workers that join later, although it has made no call before', async () => {
    const { net, a, worker, call } = await draining();
    await worker('b');
    await net.advance(1_500);
    await net.run(a.close());
    assert.equal(await net.run(call()), 'b');
  });

  for (const closed of ['node', 'server'])
    it(`sends no more calls once the program has closed the ${closed}`, async () => {
      const { net, node, call } = await draining();
      await net.run((closed === 'node' ? node : node.server).close(), 1_000);
      await assert.rejects(net.run(call()), { code: 'CANCELLED' });
    });

  it('refuses calls after graceMs, and then the program cannot exit with 0', async () => {
    const { net, process, call } = await draining();
    await net.advance(9_000);
    await assert.rejects(net.run(call()), { code: 'CANCELLED' });
    process.exit(0);
    assert.equal(process.status, 143);
  });

  it('leaves the status to a program that has lost no call', async () => {
    const { net, process } = await draining();
    await net.advance(20_000);
    process.exit(0);
    assert.equal(process.status, 0);
  });

  for (const afterMs of [0, 2_000])
    it(`finishes its calls and exits when the program sends SIGINT again after ${afterMs} ms`, async () => {
      const { net, process, call } = await start();
      const running = call(4_000);
      process.once('SIGINT', () => undefined).signal('SIGINT');
      await net.advance(afterMs);
      process.signal('SIGINT');
      await net.advance(1_000);
      assert.equal(process.status, undefined);
      assert.equal(await net.run(running), 'a');
      await net.advance(100);
      assert.equal(process.status, 130);
    });

  it('does not take the repeat of npm for the end of a program that listens once', async () => {
    const { net, process, call } = await start();
    process.env.npm_execpath = 'npm-cli.js';
    process.once('SIGINT', () => undefined).signal('SIGINT');
    process.signal('SIGINT');
    assert.equal(await net.run(call()), 'a');
    assert.equal(process.status, undefined);
    process.signal('SIGINT');
    await net.advance(1_000);
    assert.equal(process.status, 130);
  });

  it('ignores the Ctrl+C that npm repeats, and exits at a later one', async () => {
    const { net, process, call } = await start();
    process.on('SIGINT', () => undefined).signal('SIGINT');
    process.signal('SIGINT');
    await net.advance(2_000);
    assert.equal(await net.run(call()), 'a');
    process.signal('SIGINT');
    assert.equal(process.status, 130);
  });
});

describe('the status after SIGTERM', () => {
  const cases: [string, number, (scene: Scene) => unknown][] = [
    ['only calls', 143, () => undefined],
    ['has set an exit code', 7, ({ process }) => Object.assign(process, { exitCode: 7 })],
    ['has registered a service after the join', 0, ({ node, service }) => node.server.register(service('app'))],
    [
      'has a worker as its second node',
      0,
      ({ worker, runtime }) => worker('app2', { runtime, listen: 'app:5000', nodeId: 'app', seeds: [] }),
    ],
    ['has an HttpGateway', 0, ({ node, runtime }) => new HttpGateway(node.workers.channel(), { runtime })],
    [
      'has closed its HttpGateway before',
      143,
      ({ node, runtime }) => new HttpGateway(node.workers.channel(), { runtime }).close(),
    ],
    [
      'uses signal-exit 3',
      143,
      ({ process }) => Object.assign(process, { __signal_exit_emitter__: { count: 1 } }).on('SIGTERM', () => 0),
    ],
  ];
  for (const [name, status, prepare] of cases)
    it(`is ${status} for a program that ${name}`, async () => {
      const scene = await start({ server: { health: true, reflection: true } });
      await scene.net.run(scene.call());
      await prepare(scene);
      scene.process.signal('SIGTERM');
      await scene.net.advance(2_000);
      assert.equal(scene.process.status, status);
    });

  it('is 0 for a program that has no client, such as a seed', async () => {
    const { net, process } = await start();
    process.signal('SIGTERM');
    await net.advance(2_000);
    assert.equal(process.status, 0);
  });
});

describe('a close that takes long after SIGTERM', () => {
  const waitingWarnings = ({ net }: Scene): string[] => net.logs.filter((line) => line.includes('waiting for calls'));

  it('logs no warning about calls if only an onClose task delays it', async () => {
    const scene = await start();
    scene.node.server.onClose(() => waitFor(undefined, { clock: scene.net.clock, ms: 5_000 }));
    scene.process.signal('SIGTERM');
    await scene.net.advance(6_000);
    assert.deepEqual([waitingWarnings(scene), scene.process.status], [[], 0]);
  });

  it('logs a warning that counts the calls to workers for which it waits', async () => {
    const scene = await start();
    const running = scene.call(5_000);
    scene.process.signal('SIGTERM');
    await scene.net.run(running);
    assert.match(waitingWarnings(scene).join(), /callsToWorkers=1/);
  });
});

describe('a node whose process exits', () => {
  const cases: [string, string, (scene: Scene) => unknown][] = [
    ['serves nothing', 'left', () => undefined],
    ['has a service', 'failed', ({ node, service }) => node.server.register(service('app'))],
    ['has a gateway', 'failed', ({ node, runtime }) => new HttpGateway(node.workers.channel(), { runtime })],
    ['is cut off', 'failed', ({ net }) => net.partition(['a'], ['app'])],
  ];
  for (const [name, state, prepare] of cases)
    it(`has ${state} if it ${name}`, async () => {
      const scene = await start({ closeOnSignal: false });
      prepare(scene);
      scene.process.exit(1);
      await scene.net.advance(5);
      scene.net.crash('app');
      await scene.net.advance(40_000);
      assert.equal(scene.state(), state);
    });

  it('has left no listener behind if it was closed', async () => {
    const { net, node, process } = await start();
    await net.run(node.close());
    assert.deepEqual(process.eventNames(), []);
  });
});

type Scene = Awaited<ReturnType<typeof start>>;

/** The worker `a`, and the node `app` in a process that gets signals. */
async function start(options: JoinOptions = {}) {
  const [net, process, runs] = [new TestNetwork(), new FakeProcess(), [] as string[]];
  const service = (name: string): ServiceRegistration => {
    const wait = async (ms: Uint8Array): Promise<Uint8Array> => {
      runs.push(name);
      await waitFor(undefined, { clock: net.clock, ms: Number(Buffer.from(ms).toString()) });
      return Buffer.from(name);
    };
    const methods = [
      { kind: 'unary', method: sleep, handle: wait },
      { kind: 'serverStreaming', method: spell, handle: letters },
    ] as const;
    return { name: 'Work', methods };
  };
  const join = (name: string, more: JoinOptions) =>
    net.run(
      joinCluster({
        nodeId: name,
        listen: `${name}:4000`,
        seeds: ['a:4000'],
        runtime: more.runtime ?? net.host(name),
        ...more,
      }),
    );
  const worker = (name: string, more: JoinOptions = {}) =>
    join(name, { tags: { role: 'worker' }, services: [service(name)], ...more });
  const a = await worker('a');
  const runtime = {
    ...net.host('app'),
    shutdown: new ProcessShutdown(process as unknown as NodeJS.Process, net.clock),
  };
  const node = await join('app', { runtime, ...options });
  const call = (ms = 10) =>
    node.workers
      .channel()
      .unary(sleep, Buffer.from(`${ms}`))
      .then(String);
  return { net, process, runtime, a, node, runs, service, worker, call, state: () => a.cluster.node('app')?.state };
}

async function draining(): Promise<Scene> {
  const scene = await start();
  scene.process.on('SIGTERM', () => undefined).signal('SIGTERM');
  await scene.net.advance(2_000);
  return scene;
}

async function* letters(word: Uint8Array): AsyncGenerator<Uint8Array> {
  for (const letter of word) yield Buffer.of(letter);
}
