import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { joinCluster } from '../../../../src/cluster.ts';
import { batched, Client, defineService, intercept, Server, stream } from '../../../../src/index.ts';
import { receivedTenant, receivedUser, withIdentity, withJobId } from '../../../../src/rpc/calls/identity.ts';
import { TestNetwork } from '../../../../src/testing.ts';

const method = { input: z.unknown(), output: z.unknown() };
const callers = defineService('Callers', { who: method, relay: method, forward: method, batch: method });
const ada = { id: 'ada', since: new Date(0), roles: ['editor'] };

for (const kind of ['a client', 'a pool', 'an intercepted client'])
  describe(`the tenant and user of a call through ${kind}`, () => {
    it('reach the handler and its inner calls', async () => {
      const { call } = await start(kind);
      assert.deepEqual(await call('who', { tenant: 'acme', user: ada }), ['acme', ada]);
      assert.deepEqual(await call('relay', { tenant: 'acme', user: ada }), ['acme', ada]);
      assert.deepEqual(await call('relay', {}), [undefined, undefined]);
    });

    it('can be replaced for an inner call', async () => {
      const { call } = await start(kind);
      const bob = { id: 'bob' };
      assert.deepEqual(await call('relay', { tenant: 'acme', user: ada }, { tenant: 0, user: bob }), ['0', bob]);
    });

    it('stay with each call of a batch', async () => {
      const { network, client } = await start(kind);
      const calls = ['a', 'b'].map((id) => client.batch(0, { tenant: id, user: { id } }));
      assert.deepEqual(await network.run(Promise.all(calls)), [
        ['a', { id: 'a' }],
        ['b', { id: 'b' }],
      ]);
    });

    it('are what they were when the call was made', async () => {
      const { network, client } = await start(kind);
      const options = { tenant: 'acme', user: structuredClone(ada) };
      const response = client.who(0, options);
      options.tenant = 'bolt';
      options.user.roles.push('admin');
      assert.deepEqual(await network.run(response), ['acme', ada]);
    });

    it('cannot be set by metadata', async () => {
      const { call } = await start(kind);
      for (const value of ['bolt', Buffer.from('bolt')]) {
        const metadata = { 'rpcnet-tenant': value, 'rpcnet-user': value };
        assert.deepEqual(await call('who', { metadata }), [undefined, undefined]);
      }
    });

    it('may have a tenant of any type and length', async () => {
      const { call } = await start(kind);
      const nameOf = async (tenant) => (await call('relay', { tenant }))[0];
      for (const tenant of [0, 42, 0n, 'Bäckerei 🥨']) assert.equal(await nameOf(tenant), String(tenant));
      const digests = [await nameOf('a'.repeat(10_000)), await nameOf('a'.repeat(10_001)), await nameOf('\ud83e')];
      assert.equal(new Set(digests).size, 3);
      for (const digest of digests) assert.match(digest, /^sha256:/);
    });

    it('are named if they take the metadata above its limit', async () => {
      const { call } = await start(kind);
      const metadata = { large: 'x'.repeat(8_180) };
      await assert.rejects(call('who', { metadata, tenant: 'acme' }), { message: /tenant and user count too/ });
    });

    it('fail the call if the user is not plain data', async () => {
      const { call } = await start(kind);
      await assert.rejects(call('who', { user: { save() {} } }), { code: 'INVALID_ARGUMENT', message: /user\.save/ });
    });
  });

for (const kind of ['a client', 'a pool', 'an intercepted client'])
  describe(`the job's id of a call through ${kind}`, () => {
    const jobIdOf = (context) => context.jobId;
    const metadata = withJobId({ color: 'red' }, 'job-1');

    it('reaches the handler', async () => {
      const { call } = await start(kind, [], jobIdOf);
      assert.equal(await call('who', { metadata, tenant: 'acme', priority: 1 }), 'job-1');
      assert.equal(await call('who', {}), undefined);
    });

    it('stays with each call of a batch', async () => {
      const { network, client } = await start(kind, [], jobIdOf);
      const calls = ['a', 'b'].map((id) => client.batch(0, { metadata: { 'rpcnet-job': Buffer.from(id) } }));
      assert.deepEqual(await network.run(Promise.all(calls)), ['a', 'b']);
    });

    it('cannot be set by text', async () => {
      const { call } = await start(kind, [], jobIdOf);
      assert.equal(await call('who', { metadata: { 'rpcnet-job': 'job-1' } }), undefined);
    });

    it('is not inherited through callOptions()', async () => {
      const { call } = await start(kind, [], jobIdOf);
      assert.equal(await call('relay', { metadata }), undefined);
    });

    it('is not passed on with the rest of the metadata', async () => {
      const { call } = await start(kind, [], (context) => [context.jobId, context.metadata.color]);
      assert.deepEqual(await call('forward', { metadata }), [undefined, 'red']);
    });
  });

describe('a subclass of Client', () => {
  it('gets the user of a resumable stream as plain data', async () => {
    const network = new TestNetwork();
    const feed = defineService('Feed', { who: { input: z.unknown(), output: stream(z.unknown()) } });
    const service = feed.implement({
      async *who(_, { user }) {
        yield user;
      },
    });
    const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('server') });
    await network.run(server.register(service).listen('server:1'));
    class MarkingClient extends Client {
      override stream(method, request, options) {
        return super.stream(method, request, { ...options, user: { ...options.user, isMarked: true } });
      }
    }
    const client = feed.client(new MarkingClient('server:1', { runtime: network.host('caller') }));
    const { value } = await network.run(client.who(0, { user: ada, resume: () => 0 }).next());
    assert.deepEqual(value, { ...ada, isMarked: true });
  });
});

describe("a copy of a handler's context", () => {
  it('keeps the user that the handler has checked', async () => {
    const { call } = await start('a client', [], (context) => context.user && { ...context }.user);
    assert.deepEqual(await call('who', { user: ada }), ada);
  });
});

describe("a server's interceptor", () => {
  it("sees a job's id in the context, and not in the metadata", async () => {
    const report = () => async (call) => [call.context.jobId, Object.keys(call.metadata)];
    const { call } = await start('a client', [report]);
    assert.deepEqual(await call('who', { metadata: withJobId({ color: 'red' }, 'job-1') }), ['job-1', ['color']]);
  });

  it('may put its own values on the context, which inner calls do not inherit', async () => {
    const own = (next) => (call) => {
      if (call.method.name.endsWith('relay'))
        Object.assign(call.context, { tenant: 'own', user: new Map(), identity: 1 });
      return next(call);
    };
    const { call } = await start('a client', [own]);
    assert.deepEqual(await call('relay', { tenant: 'acme' }), ['acme', undefined]);
  });
});

describe('a caller without a verified certificate', () => {
  const claims = {
    tenant: { tenant: 'acme' },
    user: { user: ada },
    jobId: { metadata: withJobId(undefined, 'job-1') },
  };

  for (const [name, claim] of Object.entries(claims))
    it(`fails a handler that reads the ${name} that it names`, async () => {
      const call = await startOpenServer({ who: (_, context) => context[name] });
      const message = new RegExp(`names a ${name}, but its caller has no verified certificate: give the client`);
      await assert.rejects(call(claim), { code: 'UNAUTHENTICATED', message });
      assert.equal(await call({}), undefined);
    });

  it('is served by a handler that reads none of its claims', async () => {
    const call = await startOpenServer({ who: () => 'hello' });
    assert.equal(await call(Object.assign({}, ...Object.values(claims))), 'hello');
  });

  it('has no claim passed on by callOptions(), even if an interceptor has assigned other values', async () => {
    const call = await startOpenServer({ who: (_, context) => Object.keys(context.callOptions()) }, [assignBob]);
    await assert.rejects(call(claims.tenant), { code: 'UNAUTHENTICATED' });
    await assert.rejects(call(claims.user), { code: 'UNAUTHENTICATED' });
  });

  it("is served as the user that an interceptor assigns, which the handler's calls can name", async () => {
    const who = (_, context) => {
      const { tenant, user } = context.callOptions({ tenant: context.tenant, user: context.user });
      return [tenant, user];
    };
    const call = await startOpenServer({ who }, [assignBob]);
    assert.deepEqual(await call({ tenant: 'acme', user: ada }), ['bolt', { id: 'bob' }]);
  });

  function assignBob(next) {
    return (call) => {
      Object.assign(call.context, { tenant: 'bolt', user: { id: 'bob' } });
      return next(call);
    };
  }

  /** Starts a server that has no `ca`, and so verifies no caller. */
  async function startOpenServer(handlers, interceptors = []) {
    const network = new TestNetwork();
    const service = defineService('Open', { who: method });
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), interceptors });
    await network.run(server.register(service.implement(handlers)).listen('server:1'));
    const client = service.client(new Client('server:1', { runtime: network.host('caller') }));
    return (options) => network.run(client.who(0, options));
  }
});

describe('a received tenant or user', () => {
  it('keeps its bytes when another one is decoded', () => {
    const userOf = (byte) => ({ key: new Uint8Array(500).fill(byte), scores: Float32Array.of(byte) });
    const users = [1, 2].map((byte) => receivedUser(withIdentity({}, { user: userOf(byte) })));
    assert.deepEqual(users, [userOf(1), userOf(2)]);
  });

  it('is not completed by the bytes of an earlier one', () => {
    const metadata = withIdentity({}, { user: ada });
    assert.deepEqual(receivedUser(metadata), ada);
    assert.throws(() => receivedUser({ 'rpcnet-user': metadata['rpcnet-user'].slice(0, -1) }), /is malformed/);
  });

  it('is a digest if the name of the tenant has few characters but more than 256 bytes', () => {
    const nameOf = (tenant) => receivedTenant(withIdentity({}, { tenant }));
    assert.equal(nameOf('€'.repeat(85)), '€'.repeat(85));
    assert.match(nameOf('€'.repeat(86)), /^sha256:/);
  });
});

async function start(kind, interceptors = [], who = (context) => [context.tenant, context.user]) {
  const network = new TestNetwork();
  const inner = callers.client(new Client('server:1', { runtime: network.host('server') }));
  const service = callers.implement({
    who: (_, context) => who(context),
    relay: (extra, context) => inner.who(0, context.callOptions(extra)),
    forward: (_, { metadata }) => inner.who(0, { metadata }),
    batch: batched({ maxItems: 2, maxWaitMs: 5 }, (_, contexts) => contexts.map(who)),
  });
  const server = new Server({ cert: 'cert', key: 'key', ca: 'ca', runtime: network.host('server'), interceptors });
  await network.run(server.register(service).listen('server:1'));
  const runtime = network.host('caller');
  let channel = new Client('server:1', { runtime });
  if (kind === 'a pool') {
    channel = (await network.run(joinCluster({ runtime, listen: 'caller:1' }))).workers.channel();
    const worker = { seeds: ['caller:1'], tags: { role: 'worker' }, services: [service] };
    await network.run(joinCluster({ ...worker, runtime: network.host('worker') }));
  }
  const waitFirst = (next) => async (call) => next(await call);
  const client = callers.client(kind === 'an intercepted client' ? intercept(channel, [waitFirst]) : channel);
  return { network, client, call: (name, options, request = {}) => network.run(client[name](request, options)) };
}
