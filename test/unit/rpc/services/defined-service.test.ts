import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type } from 'arktype';
import * as v from 'valibot';
import { z } from 'zod';
import { defineService, RpcError, type StandardSchema, stream } from '../../../../src/index.ts';
import { ClusterClient } from '../../../../src/pool/client/cluster-client.ts';
import { WorkerRegistry } from '../../../../src/pool/workers/worker-registry.ts';
import { ComputeClient, computeService } from '../../../golden/codegen/generated/compute/index.ts';
import { TestCluster, type TestNode } from '../../../support/test-cluster.ts';
import { startPair } from '../../../support/test-pair.ts';

const libraries = {
  zod: { text: z.string().min(1), user: z.object({ id: z.int(), born: z.date() }) },
  valibot: {
    text: v.pipe(v.string(), v.minLength(1)),
    user: v.object({ id: v.pipe(v.number(), v.integer()), born: v.date() }),
  },
  arktype: { text: type('string >= 1'), user: type({ '+': 'delete', id: 'number.integer', born: 'Date' }) },
} satisfies Record<string, { readonly text: StandardSchema<string>; readonly user: StandardSchema<User> }>;

interface User {
  id: number;
  born: Date;
}

for (const [library, { text, user }] of Object.entries(libraries)) {
  describe(`a service that is defined with ${library}`, () => {
    const users = defineService(
      'UserService',
      {
        find: { input: text as StandardSchema<string>, output: user as StandardSchema<User> },
        list: { input: user as StandardSchema<User>, output: stream(text as StandardSchema<string>) },
        count: { input: stream(text as StandardSchema<string>), output: user as StandardSchema<User> },
        echo: { input: stream(text as StandardSchema<string>), output: stream(text as StandardSchema<string>) },
        clear: {},
      },
      { error: user as StandardSchema<User> },
    );

    const serve = async () => {
      const { network, server, client } = await startPair([]);
      const calls: string[] = [];
      server.register(
        users.implement({
          find(name, context) {
            calls.push(`${context.method} ${name}`);
            if (name === 'nobody') throw users.error({ id: 7, born });
            return { id: name === 'wrong' ? ('x' as never) : name.length, born, password: 'secret' };
          },
          async *list({ id, born }) {
            for (let i = 0; i < id; i++) yield `${born.getUTCFullYear()} ${i}`;
          },
          async count(names) {
            const list = await all(names);
            return { id: list.length, born };
          },
          echo: (names) => names,
          clear: (context) => void calls.push(context.method),
        }),
      );
      return { network, calls, client: users.client(client) };
    };

    it('has all four kinds of calls', async () => {
      const { network, client, calls } = await serve();
      assert.deepEqual(
        await network.run(client.find('Ada')),
        { id: 3, born },
        'and nothing that the schema does not name',
      );
      assert.deepEqual(await network.run(all(client.list({ id: 2, born }))), ['1815 0', '1815 1']);
      assert.deepEqual(await network.run(client.count(['a', 'b'])), { id: 2, born });
      assert.deepEqual(await network.run(all(client.echo(['a', 'b']))), ['a', 'b']);
      assert.equal(await network.run(client.clear()), undefined);
      assert.deepEqual(calls, ['UserService.find Ada', 'UserService.clear']);
    });

    it('refuses what does not match, and says where', async () => {
      const { network, client, calls } = await serve();
      await assert.rejects(network.run(client.find('')), {
        code: 'INVALID_ARGUMENT',
        message: /^The request of UserService.find is malformed: request: /,
      });
      await assert.rejects(network.run(all(client.list({ id: 'x' as never, born }))), {
        code: 'INVALID_ARGUMENT',
        message: /request\.id: /,
      });
      assert.deepEqual(calls, [], 'no handler ran');
      await assert.rejects(network.run(client.find('wrong')), {
        code: 'INTERNAL',
        message: /failed; the server's log says why$/,
      });
      assert.match(network.logs.join(), /returned a value .* response\.id: /);
    });

    it('has typed errors', async () => {
      const { network, client } = await serve();
      const error = await network.run(client.find('nobody').catch((thrown: unknown) => thrown));
      assert.ok(users.isError(error));
      assert.deepEqual([error.code, error.details.id, error.details.born], ['ABORTED', 7, born]);
      assert.ok(!users.isError(new RpcError('ABORTED', 'another one', { details: { id: 'x' } })));
    });
  });
}

describe('a service without generated code', () => {
  it('has retries and streams that go on at another worker', async () => {
    const network = new TestCluster();
    const director = await network.node('director');
    const counter = defineService('Counter', {
      count: { input: z.int(), output: stream(z.int()) },
      who: { output: z.string(), idempotent: true },
    });
    const workers = [await network.worker('w0', ['director:1000']), await network.worker('w1', ['director:1000'])];
    let failures = 0;
    for (const { server, nodeId } of workers) {
      server.register(
        counter.implement({
          async *count(from) {
            for (let i = from; i < 100; i++) yield network.after(10, i);
          },
          who() {
            if (failures++ === 0) throw new RpcError('UNAVAILABLE', 'not now');
            return nodeId;
          },
        }),
      );
    }
    await network.advance(1_000);
    const client = counter.client(new ClusterClient(new WorkerRegistry(director.cluster)).channel('role=worker'));
    assert.match(await network.run(client.who({ affinity: 'a' })), /^w[01]$/);
    assert.equal(failures, 2);
    const reader = all(client.count(0, { resume: (_, last) => last + 1 }));
    await network.advance(500);
    network.crash((workers.find(({ server }) => server.inFlight > 0) as TestNode).nodeId);
    assert.deepEqual(
      await network.run(reader, 60_000),
      Array.from({ length: 100 }, (_, i) => i),
    );
  });

  it('is not called by a client with generated code, and the other way round', async () => {
    const { network, server, client } = await startPair([]);
    const progress = z.object({ done: z.int() });
    const compute = defineService('ComputeService', {
      upload: { input: stream(z.instanceof(Uint8Array)), output: progress },
      ping: {},
    });
    const refusal = {
      code: 'FAILED_PRECONDITION',
      message: /^ComputeService.upload has another definition at server:1: /,
    };
    server.register(compute.implement({ upload: () => ({ done: 1 }), ping() {} }));
    await assert.rejects(network.run(new ComputeClient(client).upload([])), refusal);
    const other = await startPair(computeService({ upload: () => ({ done: 1 }) } as never).methods);
    await assert.rejects(other.network.run(compute.client(other.client).upload([])), refusal);
  });

  it('does not show its schemas a message that exceeds the decode budget', async () => {
    let seen = 0;
    const schema: StandardSchema<unknown> = {
      '~standard': { version: 1, validate: (value) => ({ value: seen++ && value }) },
    };
    const { network, server, client } = await startPair([]);
    const sink = defineService('Sink', { take: { input: schema } });
    server.register(sink.implement({ take() {} }));
    const items = new Array(1_000_000).fill({});
    await assert.rejects(network.run(sink.client(client).take(items)), {
      code: 'INVALID_ARGUMENT',
      message: /too many small values/,
    });
    assert.equal(seen, 0);
    await network.run(sink.client(client).take(new Array(400_000).fill(0.5)));
    assert.equal(seen, 1);
  });

  for (const [library, input, message] of [
    ['zod', z.array(z.object({ name: z.string() })), /request\[50000\]\.name: .*1 more problem/],
    ['valibot', v.array(v.object({ name: v.string() })), /request\[50000\]\.name: .*1 more problem/],
    ['arktype', type({ name: 'string' }).array(), /request\[50000\]\.name: .*1 more problem/],
  ] as const) {
    it(`takes 50,000 rows from an anonymous client with ${library}, and names the first mistake`, async () => {
      const { network, server, client } = await startPair([]);
      const sink = defineService('Sink', { take: { input: input as StandardSchema<object[]>, output: z.unknown() } });
      server.register(sink.implement({ take: (items) => items }));
      const valid = new Array(50_000).fill({ name: 'a' });
      assert.deepEqual(await network.run(sink.client(client).take(valid)), valid);
      await assert.rejects(network.run(sink.client(client).take([...valid, {}, {}])), {
        code: 'INVALID_ARGUMENT',
        message,
      });
    });
  }

  it('refuses what is no schema, and a missing handler', () => {
    const late = defineService('Late', { take: { input: z.string() } });
    assert.throws(() => defineService('S', { a: { input: { type: 'string' } as never } }), {
      message: /^Expected S.a.input to be a schema of zod/,
    });
    assert.throws(() => defineService('S', Object.fromEntries([['then', {}]])), {
      message: /^Expected the name of a method to be anything but then/,
    });
    assert.throws(() => late.implement({} as never), {
      message: 'Expected the handler of Late.take to be a function, got undefined',
    });
  });
});

describe('a defined service', () => {
  it('refuses a misspelled name, and errors if it has defined none', () => {
    assert.throws(() => defineService('S', { a: { imput: z.string(), output: z.string() } } as never), {
      message: /Unknown option `S.a.imput`/,
    });
    const service = defineService('S', { ping: {} });
    assert.throws(() => service.isError(service.error('x' as never)) || assert.fail());
  });
});

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = [];
  for await (const item of items) list.push(item);
  return list;
}

const born = new Date('1815-12-10');
