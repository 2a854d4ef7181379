import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { describe, test } from 'node:test';
import { type CallOptions, Client, type InterceptedCall, RpcError, rawMethod, Server } from 'rpcnet';
import { TestNetwork } from 'rpcnet/testing';
import { limitCalls } from '../../examples/interceptors/limit.ts';
import { logCalls } from '../../examples/interceptors/logging.ts';
import { retry } from '../../examples/interceptors/retry.ts';
import { endOf, Tutorial, textsOf } from './tutorial.ts';

test('the interceptor example authenticates, logs and tries again', async () => {
  const tutorial = await Tutorial.create();
  try {
    const program = tutorial.start('../interceptors/main.ts');
    assert.equal(await endOf(program), 0);
    assert.deepEqual(textsOf(program), [
      'server: GreetingService.greet UNAVAILABLE … ms',
      'server: GreetingService.greet OK … ms',
      'Hello, world! You are Ada.',
      'server: GreetingService.greet UNAUTHENTICATED … ms',
      'UNAUTHENTICATED: GreetingService.greet needs a valid token in the metadata "authorization"',
    ]);
    assert.deepEqual(textsOf(program, 'stderr'), []);
  } finally {
    await tutorial.close();
  }
});

test('the mutual TLS example prints what its README shows', async () => {
  const tutorial = await Tutorial.create();
  try {
    const program = tutorial.start('../mutual-tls/main.ts');
    assert.equal(await endOf(program), 0);
    const readme = await readFile(new URL('../../examples/mutual-tls/README.md', import.meta.url), 'utf8');
    const shown = /main\.ts\n(operator Vault[^`]+)\n```/.exec(readme)?.[1]?.split('\n');
    assert.equal(shown?.length, 8);
    assert.deepEqual(textsOf(program), shown);
  } finally {
    await tutorial.close();
  }
});

describe('the retry example', () => {
  const busy = new RpcError('UNAVAILABLE', 'busy');

  test('gives a stream no timeout', async () => {
    const call = {
      method: rawMethod('T.feed', 'serverStreaming'),
      request: undefined,
      metadata: {},
      signal: undefined,
    };
    assert.equal(await retry()(async ({ options }) => options?.timeoutMs)(call), undefined);
  });

  test('tries an idempotent call again, and a call that reached no handler, and no other', async () => {
    const notTaken = new RpcError('UNAVAILABLE', 'elsewhere', { notTaken: true });
    const cases: readonly (readonly [CallOptions, RpcError, number])[] = [
      [{ idempotent: true }, busy, 3],
      [{}, notTaken, 3],
      [{}, busy, 1],
      [{ idempotent: true }, new RpcError('NOT_FOUND', 'never'), 1],
    ];
    for (const [options, error, expected] of cases) assert.equal(await attempts(options, () => error), expected);
  });

  test('waits as long as the server asks for', async () => {
    const startedAt = performance.now();
    const answers = [new RpcError('RESOURCE_EXHAUSTED', 'full', { retryAfterMs: 120 }), undefined];
    assert.equal(await attempts({ idempotent: true }, () => answers.shift()), 2);
    assert.ok(performance.now() - startedAt >= 115);
  });

  test('gives up when the pause would last beyond the deadline', async () => {
    const patient = new RpcError('RESOURCE_EXHAUSTED', 'full', { retryAfterMs: 60_000 });
    assert.equal(await attempts({ idempotent: true, timeoutMs: 1_000 }, () => patient), 1);
  });

  /** How often a call is made whose attempts fail with what `outcome` gives. */
  async function attempts(options: CallOptions, outcome: () => RpcError | undefined): Promise<number> {
    let count = 0;
    const call: InterceptedCall = {
      method: rawMethod('T.call'),
      request: Buffer.alloc(0),
      metadata: {},
      signal: undefined,
      options,
    };
    const next = (): Promise<unknown> => {
      count++;
      const error = outcome();
      return error ? Promise.reject(error) : Promise.resolve('done');
    };
    await retry({ firstPauseMs: 1 })(next)(call).catch(() => undefined);
    return count;
  }
});

test('the logging example tells how streams ended', async () => {
  const lines: string[] = [];
  const logged = logCalls((line) => void lines.push(line.replace(/\d+ ms/, '')));
  const call: InterceptedCall = {
    method: rawMethod('T.feed', 'serverStreaming'),
    request: undefined,
    metadata: {},
    signal: undefined,
  };
  const stream = async (response: AsyncIterable<number>): Promise<AsyncIterable<number>> =>
    (await logged(() => Promise.resolve(response))(call)) as AsyncIterable<number>;
  async function* items(failure?: Error): AsyncGenerator<number> {
    yield 1;
    yield 2;
    if (failure) throw failure;
  }
  for await (const _ of await stream(items()));
  for await (const _ of await stream(items())) break;
  await assert.rejects(async () => {
    for await (const _ of await stream(items(new TypeError('a mistake'))));
  });
  assert.deepEqual(lines, ['T.feed OK , 2 items', 'T.feed CANCELLED , 1 items', 'T.feed INTERNAL , 2 items']);
});

test('the limit example keeps one user from filling a capacity, and frees places however calls end', async () => {
  const network = new TestNetwork();
  const interceptors = [limitCalls(2, ({ metadata }) => String(metadata.user))];
  const server = new Server({ cert: 'any', key: 'any', interceptors, runtime: network.host('server') });
  const method = rawMethod('T.feed', 'serverStreaming');
  async function* handle([count = 0]: Uint8Array): AsyncGenerator<Uint8Array> {
    if (count === 0) throw new RpcError('NOT_FOUND', 'No items');
    for (let index = 0; index < count; index++) yield new Uint8Array(100_000);
  }
  server.register({ name: 'T', methods: [{ kind: 'serverStreaming', method, handle }] }, { capacity: 4 });
  server.registerRaw('Other.echo', (request) => request);
  const client = new Client(await network.run(server.listen('server:1')), { runtime: network.host('client') });
  const open = (user: string, count: number) => client.stream(method, Uint8Array.of(count), { metadata: { user } });
  const read = async (user: string, count: number): Promise<void> => {
    for await (const _ of open(user, count));
  };
  for (let round = 0; round < 3; round++) {
    const unread = Array.from({ length: 4 }, () => open('Eve', 255));
    await network.advance(1_000);
    assert.equal(server.inFlight, 2);
    await assert.rejects(network.run(read('Eve', 1)), { message: /You have 2 calls in flight/ });
    await network.run(read('Ada', 1));
    await assert.rejects(network.run(read('Ada', 0)), { code: 'NOT_FOUND' });
    await network.run(client.callRaw('Other.echo', Buffer.alloc(0), { metadata: { user: 'Ada' } }));
    for (const stream of unread) await stream.return?.();
    await network.advance(1_000);
  }
});
