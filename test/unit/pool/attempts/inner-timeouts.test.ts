import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { toPublicError } from '../../../../src/gateways/http/http-error.ts';
import { type CallContext, RpcError } from '../../../../src/index.ts';
import { Cache, collect, Mail, Mesh } from '../../../support/mesh.ts';

describe("the timeout of a handler's own call", () => {
  type Front = ReturnType<typeof Mail.client>;
  for (const [what, call] of Object.entries<(front: Front) => Promise<unknown>>({
    'a call': (front) => front.run(0),
    'an idempotent call': (front) => front.run(0, { idempotent: true }),
    'a stream': (front) => collect(front.watch(1)),
    'a stream with resume before its first item': (front) => collect(front.watch(0, { resume: () => 0 })),
    'a stream with resume after an item': (front) => collect(front.watch(1, { resume: () => 0 })),
    'an upload': (front) => front.upload('name', ['item']),
  }))
    it(`ends ${what} with DEADLINE_EXCEEDED after one run, without the inner text`, async () => {
      const { mesh, front } = await start();
      const error = await mesh.network.run(call(front).then(() => assert.fail('Expected an error'), RpcError.from));
      assert.deepEqual([error.code, error.notTaken, toPublicError(error).status], ['DEADLINE_EXCEEDED', false, 504]);
      assert.doesNotMatch(error.message, /Cache/);
      assert.deepEqual(mesh.runs, ['inner']);
    });

  it('is taken, although the inner call only waited for a slot', async () => {
    const { mesh, channel, front } = await start();
    void Cache.client(channel).run(20_000);
    await mesh.network.advance(100);
    const { code, notTaken } = await mesh.failure(front.run(0));
    assert.deepEqual([code, notTaken], ['DEADLINE_EXCEEDED', false]);
  });
});

/** Two workers of `Mail` call a slow `Cache`. */
async function start() {
  const mesh = await Mesh.start();
  await mesh.worker('inner', { capacity: 1 });
  for (const nodeId of ['a', 'b']) {
    const relay = (context: CallContext): Promise<string> =>
      Cache.client(node.workers.channel()).run(5_000, context.callOptions({ timeoutMs: 300 }));
    const service = Mail.implement({
      run: (_, context) => relay(context),
      async *watch(count, context) {
        if (count > 0) yield 'first';
        yield await relay(context);
      },
      upload: (_name, _items, context) => relay(context),
    });
    const node = await mesh.node(nodeId, { services: [service], tags: { role: 'worker' } });
  }
  const channel = (mesh.nodes.seed ?? assert.fail()).workers.channel();
  return { mesh, channel, front: Mail.client(channel) };
}
