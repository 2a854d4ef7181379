import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { describe, it } from 'node:test';
import { Client, RpcError, rawMethod, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const fail = () => Promise.reject(new Error('no connection to the database'));

/** Makes a call that times out after a second, and returns the server's warnings and errors. */
async function logOf(kind, createHandler, interceptors = []) {
  const network = new TestNetwork();
  const later = () => new Promise((resolve) => network.clock.schedule(2_000, resolve));
  const method = rawMethod('Orders.list', kind);
  const server = new Server({ cert: 'any', key: 'any', runtime: network.host('server'), interceptors });
  server.register({ name: 'Orders', methods: [{ kind, method, handle: createHandler(later) }] });
  const client = new Client(await network.run(server.listen('server:1')), { runtime: network.host('client') });
  const args = [method, Buffer.alloc(0), { timeoutMs: 1_000 }];
  async function call() {
    if (kind === 'unary') await client.unary(...args);
    else for await (const _ of client.stream(...args));
  }
  await assert.rejects(network.run(call()), { code: 'DEADLINE_EXCEEDED' });
  await network.advance(5_000);
  return network.logs.filter((line) => /^server \S+ (warn|error)/.test(line));
}

const copying = (next) => (call) => next({ ...call });
const withOwnContext = (next) => (call) => next({ ...call, context: { signal: call.signal } });

describe('an error that a handler throws after its call has ended', () => {
  for (const [title, ...scene] of [
    ['is logged as a warning', 'unary', (later) => () => later().then(fail)],
    ['is logged although an interceptor has copied the call', 'unary', (later) => () => later().then(fail), [copying]],
    [
      'is logged if it comes from a stream behind an interceptor',
      'serverStreaming',
      (later) =>
        async function* () {
          yield await later().then(fail);
        },
      [copying],
    ],
    [
      'is logged if it is the cause of an RpcError',
      'unary',
      (later) => () =>
        later()
          .then(fail)
          .catch((cause) => Promise.reject(new RpcError('UNAVAILABLE', 'No orders', { cause }))),
    ],
    [
      "is logged if it comes from a stream's cleanup",
      'serverStreaming',
      (later) =>
        async function* () {
          try {
            await later();
            yield Buffer.alloc(1);
          } finally {
            await fail();
          }
        },
    ],
  ])
    it(title, async () => {
      const lines = await logOf(...scene);
      assert.equal(lines.length, 1);
      assert.match(lines[0], /warn a handler failed after its call had ended.*no connection to the database/);
    });

  const failsWithSignal =
    (later) =>
    (_, { signal }) =>
      later().then(() => signal.aborted && fail());
  for (const [title, ...scene] of [
    ['has read its signal', 'unary', failsWithSignal],
    ['has read its signal behind an interceptor', 'unary', failsWithSignal, [copying]],
    ["has got its signal from an interceptor's context", 'unary', failsWithSignal, [withOwnContext]],
    [
      'only says that an order is missing',
      'unary',
      (later) => () => later().then(() => Promise.reject(new RpcError('NOT_FOUND', 'No order'))),
    ],
    ['has read its remaining time', 'unary', (later) => (_, context) => later(context.remainingMs()).then(fail)],
    ['has called callOptions()', 'unary', (later) => (_, context) => later(context.callOptions()).then(fail)],
    [
      'has returned a Node.js stream, which the server destroys',
      'serverStreaming',
      () => () => new Readable({ read() {} }),
    ],
  ])
    it(`is not logged if the handler ${title}`, async () => assert.deepEqual(await logOf(...scene), []));
});
