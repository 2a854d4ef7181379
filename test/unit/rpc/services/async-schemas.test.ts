import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { HttpGateway } from '../../../../src/http.ts';
import {
  Client,
  defineService,
  type Interceptor,
  RpcError,
  Server,
  type StandardSchema,
  stream,
} from '../../../../src/index.ts';
import { TestNetwork } from '../../../../src/testing.ts';

/** A service whose schemas wait for `ms` of each value, or without a network for nothing. `checks` lists what each has seen. */
function defineNotes(network?: TestNetwork) {
  const checks: string[] = [];
  const note = z.object({ text: z.string().min(1), ms: z.number().default(0) });
  const later = (name: string): StandardSchema<z.input<typeof note>, z.output<typeof note>> => ({
    '~standard': {
      version: 1,
      async validate(value) {
        const { text, ms = 0 } = value as z.input<typeof note>;
        checks.push(`${name} ${text}`);
        if (network) await new Promise<void>((resolve) => network.clock.schedule(ms, resolve));
        return note['~standard'].validate(value);
      },
    },
  });
  const [input, output] = [later('input'), later('output')];
  const service = defineService(
    'Notes',
    {
      echo: { input, output, safe: true },
      repeat: { input, output: stream(output), safe: true },
      relay: { input: stream(input), output: stream(output) },
    },
    { error: later('error') },
  );
  const handled: string[] = [];
  const respond = ({ text, ms }: z.output<typeof note>): z.input<typeof note> => {
    handled.push(text);
    const withSecret = { text: text === 'wrong' ? '' : text, ms, secret: 1 };
    if (text === 'fail') throw service.error(withSecret);
    return withSecret;
  };
  const registration = service.implement({
    echo: respond,
    async *repeat(request) {
      yield { text: 'first' };
      yield respond(request);
    },
    async *relay(requests) {
      for await (const request of requests) yield respond(request);
    },
  });
  return { service, registration, checks, handled };
}

async function start(interceptors: readonly Interceptor[]) {
  const network = new TestNetwork({ latencyMs: 0 });
  const notes = defineNotes(network);
  const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server'), interceptors }).register(
    notes.registration,
  );
  await network.run(server.listen('server:1'));
  return {
    ...notes,
    network,
    client: notes.service.client(new Client('server:1', { runtime: network.host('client') })),
  };
}

async function collect(items: AsyncIterable<{ text: string }>, texts: string[] = []): Promise<string[]> {
  for await (const { text } of items) texts.push(text);
  return texts;
}

const passOn: Interceptor = (next) => (call) => next({ ...call });

for (const [where, interceptors] of [
  ['without interceptors', []],
  ['behind an interceptor', [passOn]],
] as const) {
  describe(`an asynchronous schema ${where}`, () => {
    it('is applied once to the request, and once on each side to the response', async () => {
      const { network, client, checks } = await start(interceptors);
      assert.deepEqual(await network.run(client.echo({ text: 'a' })), { text: 'a', ms: 0 });
      assert.deepEqual(checks, ['input a', 'output a', 'output a']);
    });

    it('refuses a wrong request before the handler, and a wrong response before the client', async () => {
      const { network, client, handled } = await start(interceptors);
      await assert.rejects(network.run(client.echo({ text: '' })), {
        code: 'INVALID_ARGUMENT',
        message: /request\.text: Too small/,
      });
      await assert.rejects(network.run(collect(client.repeat({ text: '' }))), { code: 'INVALID_ARGUMENT' });
      assert.deepEqual(handled, []);
      await assert.rejects(network.run(client.echo({ text: 'wrong' })), { code: 'INTERNAL' });
      await assert.rejects(network.run(collect(client.repeat({ text: 'wrong' }))), { code: 'INTERNAL' });
    });

    it('keeps the items of streams in order, also when all are asked for at once', async () => {
      const { network, client } = await start(interceptors);
      const items = client.relay([30, 0, 10].map((ms) => ({ text: `after ${ms}`, ms })));
      const settled: unknown[] = [];
      await network.run(
        Promise.all([1, 2, 3, 4].map(() => items.next().then(({ value }) => settled.push(value?.text)))),
      );
      assert.deepEqual(settled, ['after 30', 'after 0', 'after 10', undefined]);
    });

    it('ends a stream of requests at its first wrong item', async () => {
      const { network, client, handled } = await start(interceptors);
      const items = client.relay([{ text: 'a' }, { text: '', ms: 10 }, { text: 'c' }]);
      await assert.rejects(network.run(collect(items)), { code: 'INVALID_ARGUMENT', message: /request\.text/ });
      assert.deepEqual(handled, ['a']);
    });

    it('is applied to typed errors, which come after the items before them', async () => {
      const { network, client, service } = await start(interceptors);
      const texts: string[] = [];
      for (const call of [
        () => client.echo({ text: 'fail', ms: 5 }),
        () => collect(client.repeat({ text: 'fail', ms: 5 }), texts),
      ]) {
        const error = await network.run(call().catch((thrown: unknown) => thrown));
        assert.ok(service.isError(error));
        assert.deepEqual(error.details, { text: 'fail', ms: 5 });
      }
      assert.deepEqual(texts, ['first']);
      assert.ok(service.isError(service.error({ text: 'own' })));
      assert.ok(!service.isError(new RpcError('ABORTED', 'of another service', { details: { kind: 'other' } })));
    });

    it('starts no handler after the deadline', async () => {
      const { network, client, handled } = await start(interceptors);
      await assert.rejects(network.run(client.echo({ text: 'late', ms: 200 }, { timeoutMs: 100 })), {
        code: 'DEADLINE_EXCEEDED',
      });
      await network.run(client.echo({ text: 'next', ms: 200 }));
      assert.deepEqual(handled, ['next']);
    });

    it('is awaited by the client only until the deadline', async () => {
      const { network, client } = await start(interceptors);
      const late = { code: 'DEADLINE_EXCEEDED', message: /did not check the response in time/ };
      await assert.rejects(network.run(client.echo({ text: 'a', ms: 100 }, { timeoutMs: 250 })), late);
      await assert.rejects(network.run(client.echo({ text: 'fail', ms: 100 }, { timeoutMs: 250 })), late);
      await assert.rejects(network.run(collect(client.repeat({ text: 'a', ms: 100 }, { timeoutMs: 250 }))), late);
    });
  });
}

describe('an asynchronous schema', () => {
  it('does not run for a call that an interceptor refuses', async () => {
    const { network, client, checks } = await start([
      () => () => Promise.reject(new RpcError('UNAUTHENTICATED', 'No token')),
    ]);
    await assert.rejects(network.run(client.echo({ text: 'a' })), { code: 'UNAUTHENTICATED' });
    assert.deepEqual(checks, []);
  });

  it('gives an interceptor a promise of the request', async () => {
    const { network, client } = await start([() => async (call) => ({ text: JSON.stringify(await call.request) })]);
    assert.equal((await network.run(client.echo({ text: 'a' }))).text, '{"text":"a","ms":0}');
  });

  it('of the client refuses what a server with another schema sends', async () => {
    const network = new TestNetwork({ latencyMs: 0 });
    const loose = defineService('Notes', {
      echo: { input: z.any(), output: z.any() },
      repeat: { input: z.any(), output: stream(z.any()) },
    });
    const server = new Server({ cert: 'cert', key: 'key', runtime: network.host('server') });
    server.register(
      loose.implement({
        echo: () => ({}),
        async *repeat() {
          yield* [{ text: 'a' }, {}, { text: 'c' }];
        },
      }),
    );
    await network.run(server.listen('server:1'));
    const client = defineNotes().service.client(new Client('server:1', { runtime: network.host('client') }));
    const malformed = { code: 'INTERNAL', message: /sent a malformed response.*response\.text/ };
    const texts: string[] = [];
    await assert.rejects(network.run(client.echo({ text: 'a' })), malformed);
    await assert.rejects(network.run(collect(client.repeat({ text: 'a' }), texts)), malformed);
    assert.deepEqual(texts, ['a']);
  });

  it('checks requests, responses, events and errors at the HTTP gateway', async () => {
    const { service, registration } = defineNotes();
    const gateway = new HttpGateway(registration)
      .route('/repeat', service.methods.repeat)
      .route('/echo', service.methods.echo, ({ request }) => {
        const withSecret = { ...request, secret: 1 };
        if (request.text === 'refuse') throw service.error(withSecret);
        return {};
      });
    const get = (path: string): Promise<Response> => gateway.fetch(new Request(`http://localhost${path}`));
    assert.deepEqual(await (await get('/echo?text=a')).json(), { text: 'a', ms: 0 });
    assert.equal((await get('/echo?text=')).status, 400);
    for (const text of ['fail', 'refuse'])
      assert.deepEqual(((await (await get(`/echo?text=${text}`)).json()) as { details: unknown }).details, {
        text,
        ms: 0,
      });
    assert.match(
      await (await get('/repeat?text=fail')).text(),
      /"first".*event: error.*"details":\{"text":"fail","ms":0\}/s,
    );
  });
});
