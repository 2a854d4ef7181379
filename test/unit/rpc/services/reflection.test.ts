import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { RpcError } from '../../../../src/base/errors/rpc-error.ts';
import { rawMethod } from '../../../../src/codecs/layout/method.ts';
import type { Interceptor } from '../../../../src/rpc/calls/intercepted-call.ts';
import type { ServerOptions } from '../../../../src/rpc/server/server-options.ts';
import { HealthClient } from '../../../../src/rpc/services/health.ts';
import { dynamicMethod, ReflectionClient, type ServiceDescription } from '../../../../src/rpc/services/reflection.ts';
import {
  type ComputeHandler,
  computeMethods,
  computeService,
} from '../../../golden/codegen/generated/compute/index.ts';
import { FakeRpc } from '../../../support/fake-transport.ts';

describe('a server with reflection', () => {
  it('lists its services with the methods that clients may call', async () => {
    const [compute, echo, ...rest] = await servicesOf({ reflection: true, health: true });
    assert.deepEqual(rest, [], 'what the library itself serves is left out');
    assert.equal(compute?.name, 'ComputeService');
    assert.equal(echo?.name, 'Echo');
    assert.deepEqual(
      compute?.methods.map(({ name, kind, fingerprint, isRaw }) => [name, kind, fingerprint, isRaw]),
      Object.values(computeMethods).map(({ name, kind, fingerprint }) => [name, kind, fingerprint, false]),
    );
  });

  it('tells the types of a method, and what their names stand for', async () => {
    const [compute] = await servicesOf({ reflection: true });
    const method = compute?.methods.find(({ name }) => name === 'ComputeService.processTask');
    assert.deepEqual(method?.types, {
      request: '{ taskId: string; data: Uint8Array }',
      response: 'ComputeResult',
      error: 'ComputeError',
    });
    assert.equal(compute?.types.ComputeResult, '{ taskId: string; result: Uint8Array; workerLabel: string }');
    for (const { types } of compute?.methods ?? []) {
      const names = `${types?.request} ${types?.response} ${types?.error}`.match(/\b[A-Z]\w*\b/gu) ?? [];
      const known: ReadonlySet<string> = new Set([...Object.keys(compute?.types ?? {}), 'Uint8Array', 'Date']);
      assert.deepEqual(
        names.filter((name) => !known.has(name)),
        [],
      );
    }
  });

  it('tells which methods may be called twice and what deadline they have', async () => {
    const [compute] = await servicesOf({ reflection: true });
    assert.deepEqual(
      compute?.methods.map(({ idempotent, timeoutMs }) => [idempotent, timeoutMs]),
      Object.values(computeMethods).map((method) => {
        const { idempotent, timeoutMs } = method as { readonly idempotent?: boolean; readonly timeoutMs?: number };
        return [idempotent ?? false, timeoutMs];
      }),
    );
    assert.ok(compute?.methods.some(({ idempotent }) => idempotent));
    assert.deepEqual(
      compute?.methods.filter(({ safe }) => safe).map(({ name }) => name),
      ['ComputeService.watch'],
    );
    assert.ok(compute?.methods.some(({ timeoutMs }) => timeoutMs !== undefined));
  });

  it('describes its services again only after a method was added or replaced', async () => {
    const rpc = new FakeRpc();
    const server = rpc.server({ reflection: true });
    await server.listen('server:1');
    const reflection = new ReflectionClient(rpc.client());
    const safety = async (): Promise<unknown> =>
      (await rpc.until(reflection.services())).map(({ methods }) => methods[0]?.safe);
    assert.deepEqual(await safety(), []);

    let reads = 0;
    const method = Object.defineProperty({ ...rawMethod('A.b') }, 'timeoutMs', { get: () => void reads++ });
    server.registerMethod({ kind: 'unary', method, handle: () => Buffer.alloc(0) });
    assert.deepEqual(await safety(), [false]);
    reads = 0;
    assert.deepEqual(await safety(), [false]);
    assert.equal(reads, 0);

    server.registerRaw('A.b', (bytes) => bytes, { safe: true });
    assert.deepEqual(await safety(), [true]);
  });

  it('lists raw methods as raw, with their kinds and without types', async () => {
    const [, echo] = await servicesOf({ reflection: true });
    assert.deepEqual(echo, {
      name: 'Echo',
      methods: [
        { name: 'Echo.bytes', kind: 'unary', isRaw: true, fingerprint: '', idempotent: false, safe: false },
        { name: 'Echo.stream', kind: 'bidirectional', isRaw: true, fingerprint: '', idempotent: false, safe: false },
      ],
      types: {},
    });
  });
});

describe('an interceptor of a server with health and reflection', () => {
  it('is asked for their calls as for any other', async () => {
    const asked: string[] = [];
    const refuse: Interceptor = () => (call) => {
      asked.push(call.method.name);
      throw new RpcError('UNAUTHENTICATED', 'who are you?');
    };
    const rpc = new FakeRpc();
    await rpc.server({ reflection: true, health: true, interceptors: [refuse] }).listen('server:1');
    const client = rpc.client();
    await assert.rejects(rpc.until(new ReflectionClient(client).services()), { code: 'UNAUTHENTICATED' });
    await assert.rejects(rpc.until(new HealthClient(client).check()), { code: 'UNAUTHENTICATED' });
    assert.deepEqual(asked, ['rpcnet.reflection.services', 'rpcnet.health.check']);
  });
});

describe('a server without reflection', () => {
  it('tells nothing', async () => {
    await assert.rejects(servicesOf({}), { code: 'UNIMPLEMENTED', message: /rpcnet\.reflection\.services/ });
  });
});

describe('a method that is called without generated code', () => {
  it('takes and returns JSON values, also in streams and errors', async () => {
    const rpc = new FakeRpc();
    const handler: Partial<ComputeHandler> = {
      processTask(taskId, data) {
        if (data.length === 0) throw new RpcError('ABORTED', 'no data', { details: { kind: 'OVER_LIMIT', limit: 7 } });
        return { taskId, result: data, workerLabel: 'w' };
      },
      async *watch(topic, since) {
        yield { done: 1, note: `${topic} ${since?.getTime()}` };
        yield { done: 2 };
      },
    };
    await rpc
      .server()
      .register(computeService(handler as ComputeHandler))
      .listen('server:1');
    const client = rpc.client();
    const processTask = await rpc.until(dynamicMethod(client, 'ComputeService.processTask'));
    const answer = { taskId: 't', result: 'aGk=', workerLabel: 'w' };
    assert.deepEqual(await rpc.until(client.unary(processTask, { taskId: 't', data: 'aGk=' })), answer);
    const details = { kind: 'OVER_LIMIT', limit: 7 };
    await assert.rejects(rpc.until(client.unary(processTask, { taskId: 't', data: '' })), { code: 'ABORTED', details });
    const watch = await rpc.until(dynamicMethod(client, 'ComputeService.watch'));
    const items = client.stream(watch, { topic: 'a', since: '1970-01-01T00:00:01Z' });
    assert.deepEqual((await rpc.until(items.next())).value, { done: 1, note: 'a 1000' });
    assert.deepEqual((await rpc.until(items.next())).value, { done: 2 });
  });

  it('must exist', async () => {
    const rpc = new FakeRpc();
    await rpc.server().listen('server:1');
    await assert.rejects(rpc.until(dynamicMethod(rpc.client(), 'A.b')), {
      code: 'UNIMPLEMENTED',
      message: /The server has no method A\.b/,
    });
  });
});

describe('an answer that is no list of services', () => {
  for (const answer of [
    '',
    '{"services":7}',
    '{"services":[{}]}',
    '{"services":[{"name":"A","methods":[{"name":"A.b","kind":"odd"}]}]}',
    '{',
  ]) {
    it(`such as ${answer === '' ? 'nothing' : answer} is an error of the peer`, async () => {
      const rpc = new FakeRpc();
      const server = rpc.server();
      server.registerRaw('rpcnet.reflection.services', () => Buffer.from(answer));
      await server.listen('server:1');
      const reading = new ReflectionClient(rpc.client()).services();
      await assert.rejects(rpc.until(reading), {
        code: 'INTERNAL',
        message: /malformed response to rpcnet\.reflection\.services/,
      });
    });
  }
});

async function servicesOf(options: Partial<ServerOptions>): Promise<readonly ServiceDescription[]> {
  const rpc = new FakeRpc();
  const server = rpc.server(options);
  server.register(computeService({} as ComputeHandler));
  server.registerRaw('Echo.bytes', (bytes) => bytes);
  server.registerMethod({
    kind: 'bidirectional',
    method: rawMethod('Echo.stream', 'bidirectional'),
    async *handle(requests: AsyncIterable<Uint8Array>) {
      yield* requests;
    },
  });
  await server.listen('server:1');
  return rpc.until(new ReflectionClient(rpc.client()).services());
}
