import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { inspect } from 'node:util';
import { Deferred } from '../../../src/base/util/wait.ts';
import { rawMethod } from '../../../src/codecs/layout/method.ts';
import { type ClusterNode, type JoinOptions, joinCluster } from '../../../src/node/join-cluster.ts';
import type { CallContext } from '../../../src/rpc/calls/call-context.ts';
import type { CallOptions, Channel } from '../../../src/rpc/calls/channel.ts';
import type { ServiceRegistration } from '../../../src/rpc/services/service.ts';
import { TestNetwork } from '../../../src/testing.ts';

const who = rawMethod('Who.who');

/** As the generator writes them. */
class WhoClient {
  readonly #channel: Channel;

  constructor(channel: Channel) {
    this.#channel = channel;
  }

  async who(options?: CallOptions): Promise<string> {
    return String(await this.#channel.unary(who, new Uint8Array(), options));
  }
}

function whoService(answer: (context: CallContext) => Promise<string> | string): ServiceRegistration {
  const handle = async (_: never, context: CallContext): Promise<Uint8Array> => Buffer.from(await answer(context));
  return { name: 'Who', methods: [{ kind: 'unary', method: who, handle }] };
}

class Net extends TestNetwork {
  join(name: string, options: JoinOptions = {}): Promise<ClusterNode> {
    return this.run(joinCluster({ nodeId: name, listen: `${name}:4000`, runtime: this.host(name), ...options }));
  }

  worker(name: string, options: JoinOptions = {}): Promise<ClusterNode> {
    return this.join(name, {
      seeds: ['gateway:4000'],
      tags: { role: 'worker' },
      services: [whoService(() => name)],
      ...options,
    });
  }
}

describe('joinCluster', () => {
  it('requires client certificates also when clientAuth is given as undefined', async () => {
    const { server } = await new Net().join('gateway', { server: { clientAuth: undefined } as never });
    assert.equal(server.settings.clientAuth, 'require');
  });

  it('returns a node that shows no secret when it is printed', async () => {
    const node = await new Net().join('gateway', { tls: { cert: 'any', key: 'top secret' }, joinToken: 'top secret' });
    assert.doesNotMatch(inspect([node, node.workers], { depth: null }), /top secret/);
  });

  it('refuses a misspelled clientAuth', async () => {
    await assert.rejects(new Net().join('gateway', { server: { clientAuth: 'required' } as never }), {
      code: 'INVALID_ARGUMENT',
      message: /clientAuth .*'none', 'request' or 'require'.*required/,
    });
  });

  const identity = { cert: 'any', key: 'any', ca: 'any' };
  for (const [mistake, options, message] of [
    [
      'a join token in place of a ca',
      { identity: { cert: 'any', key: 'any' }, joinToken: 'secret' },
      /no ca.*clientAuth: 'none'/,
    ],
    ['a second ca', { identity, server: { ca: 'other' } }, /Unknown option `server.ca`/],
    [
      'options of the server in the identity',
      { identity: { ...identity, clientAuth: undefined } },
      /`identity.clientAuth`/,
    ],
    [
      'options that were not awaited',
      { identity, server: Promise.resolve({}) },
      /server to be an object, got a promise/,
    ],
  ] as const)
    it(`refuses ${mistake}, which could let strangers in`, async () => {
      await assert.rejects(joinCluster(options as JoinOptions), { code: 'INVALID_ARGUMENT', message });
    });

  it('can be closed after a call of close() with a wrong option', async () => {
    const network = new Net();
    const node = await network.join('gateway');
    assert.throws(() => node.close({ graceMs: Number.NaN }), { code: 'INVALID_ARGUMENT' });
    await network.run(node.close());
  });

  it('refuses a tag that other nodes would get changed', async () => {
    const { cluster } = await new Net().join('gateway');
    assert.throws(() => cluster.setTag('label', 'a😀'.slice(0, 2)), /lone surrogate/);
  });

  it('returns a node that calls the workers, and another one when the first dies', async () => {
    const network = new Net();
    const gateway = await network.join('gateway');
    await network.worker('one', { tags: { role: 'worker', size: 'large' } });
    await network.worker('two');
    const [any, large] = [gateway.client(WhoClient), gateway.client(WhoClient, 'size=large')];
    assert.equal(await network.run(large.who()), 'one');
    network.crash('one');
    assert.equal(await network.run(any.who({ idempotent: true })), 'two');
  });

  it('needs no address where a worker can be called', async () => {
    const network = new Net();
    const gateway = await network.join('gateway');
    const { listen: _, ...options } = { listen: '', seeds: ['gateway:4000'], tags: { role: 'worker' } };
    const worker = await network.run(
      joinCluster({ ...options, runtime: network.host('w'), services: [whoService(() => 'w')] }),
    );
    assert.match(worker.server.address ?? '', /^w:\d+$/);
    assert.equal(await network.run(gateway.client(WhoClient).who()), 'w');
  });

  it('begins the cluster at once when it is its own only seed', async () => {
    const network = new Net();
    const joinedAfterMs = await network.run(
      joinCluster({ listen: 'a:4000', seeds: ['a:4000'], runtime: network.host('a') }).then(() => network.clock.now()),
    );
    assert.equal(joinedAfterMs, 0);
  });

  it('takes no calls without a certificate, unless told otherwise', async () => {
    const network = new Net();
    assert.equal((await network.join('a')).server.settings.clientAuth, 'require');
    assert.equal(
      (await network.join('b', { server: { clientAuth: 'request' } })).server.settings.clientAuth,
      'request',
    );
  });

  it('tells the cluster the capacity of a service', async () => {
    const network = new Net();
    const node = await network.join('a', { services: [{ ...whoService(() => 'a'), capacity: 4 }] });
    assert.equal(node.cluster.getTag('capacity.Who'), '4');
  });

  it('fails with a wrong option, and lists all of them', async () => {
    for (const [options, message] of [
      [
        { seed: 'a:1' },
        /Unknown option `seed`\. Known options: nodeId, clusterName, seeds, .*identity, listen, services/,
      ],
      [{ services: whoService(() => '') }, /Expected services to be a list .*, got an object/],
      [{ closeOnSignal: { graceMs: -1 } }, /Expected closeOnSignal\.graceMs to be an integer of at least 0, got -1/],
      [{ seeds: 'a:1' }, /Expected seeds to be a list/],
      [{ admin: '9700' }, /Expected admin to be host:port, for example 127\.0\.0\.1:9700, got "9700"/],
    ] as const)
      await assert.rejects(new Net().join('a', { listen: undefined, ...options } as unknown as JoinOptions), {
        code: 'INVALID_ARGUMENT',
        message,
      });
  });

  it('frees the port when it cannot join', async () => {
    const network = new Net();
    await network.join('gateway');
    await assert.rejects(network.worker('w', { clusterName: 'other' }), { code: 'FAILED_PRECONDITION' });
    await network.worker('w');
  });
});

describe('a node that closes', () => {
  it('finishes its calls, which can call other workers until then', async () => {
    const network = new Net();
    const gateway = await network.join('gateway');
    await network.worker('back', { tags: { role: 'worker', tier: 'back' } });
    const reached = new Deferred<void>();
    const closing = new Deferred<void>();
    const front: ClusterNode = await network.worker('front', {
      tags: { role: 'worker', tier: 'front' },
      services: [
        whoService(async () => {
          reached.resolve();
          await closing.promise;
          return `front and ${await front.client(WhoClient, 'tier=back').who()}`;
        }),
      ],
    });
    const answer = gateway.client(WhoClient, 'tier=front').who();
    await network.run(reached.promise);
    const closed = front.close();
    await network.advance(3_000);
    assert.equal(gateway.cluster.node('front')?.state, 'left');
    closing.resolve();
    assert.equal(await network.run(answer), 'front and back');
    await network.run(closed);
  });

  it('waits for what its server was given to do first, for as long as for calls', async () => {
    const network = new Net();
    const node = await network.join('a');
    node.server.onClose(() => new Promise(() => undefined));
    await network.run(node.close({ graceMs: 5_000 }));
    assert.ok(network.clock.now() >= 5_000);
  });
});
