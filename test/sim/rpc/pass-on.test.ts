import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { z } from 'zod';
import { defineService, passOn, RpcError, stream } from '../../../src/index.ts';
import { collect, Mesh } from '../../support/mesh.ts';

const Declined = z.object({ kind: z.literal('declined'), reason: z.string() });
const Failure = z.object({ code: z.string(), details: z.any().optional() });
const Payments = defineService(
  'Payments',
  { charge: { input: Failure, output: z.string() } },
  { error: z.looseObject({ kind: z.string() }) },
);
const DECLINED = { kind: 'declined', reason: 'expired', score: 'secret' };

/** Starts payments that fail as their request says, and two replicas of orders in front of them. */
async function start({ error = Declined, handle = (charge) => charge().catch(passOn) } = {}) {
  const methods = {
    place: { input: Failure, output: z.string(), idempotent: true },
    track: { input: Failure, output: stream(z.string()) },
  };
  const Orders = defineService('Orders', methods, error ? { error } : {});
  const mesh = await Mesh.start();
  const join = (nodeId, service) => mesh.node(nodeId, { tags: { role: 'worker' }, services: [service] });
  function charge({ code, details }) {
    throw new RpcError(code, 'secret', { details, metadata: { bank: 'secret' }, retryAfterMs: 5, retryable: true });
  }
  await join('payments', Payments.implement({ charge }));
  let runCount = 0;
  for (const nodeId of ['orders-1', 'orders-2']) {
    const place = (failure, context) => {
      runCount++;
      return handle(() => node.client(Payments).charge(failure, context.callOptions()));
    };
    async function* track(failure, context) {
      yield 'begun';
      yield await place(failure, context);
    }
    const node = await join(nodeId, Orders.implement({ place, track }));
  }
  const orders = mesh.nodes.seed.client(Orders);
  const errorOf = (call) => mesh.network.run(call.then(assert.fail, (thrown) => thrown));
  return {
    place: (code: string, details?: unknown) => errorOf(orders.place({ code, details })),
    track: (code: string, details?: unknown) => errorOf(collect(orders.track({ code, details }))),
    runCount: () => runCount,
    isLogged: () => mesh.network.logs.some((line) => line.includes('a handler failed') && line.includes('Orders.')),
  };
}

describe('passOn', () => {
  for (const [code, passedCode] of Object.entries({
    INVALID_ARGUMENT: 'INVALID_ARGUMENT',
    NOT_FOUND: 'NOT_FOUND',
    ALREADY_EXISTS: 'ALREADY_EXISTS',
    PERMISSION_DENIED: 'PERMISSION_DENIED',
    FAILED_PRECONDITION: 'FAILED_PRECONDITION',
    OUT_OF_RANGE: 'OUT_OF_RANGE',
    ABORTED: 'ABORTED',
    UNAVAILABLE: 'ABORTED',
    UNAUTHENTICATED: 'ABORTED',
    RESOURCE_EXHAUSTED: 'ABORTED',
  }))
    it(`passes a declared error with ${code} as a final ${passedCode}, with only the declared fields`, async () => {
      const { place, runCount, isLogged } = await start();
      const error = await place(code, DECLINED);
      assert.deepEqual([error.code, error.details], [passedCode, { kind: 'declined', reason: 'expired' }]);
      assert.deepEqual([error.retryable, error.retryAfterMs, error.notTaken], [false, undefined, false]);
      assert.doesNotMatch(JSON.stringify([error.message, error.metadata]), /secret/);
      assert.deepEqual([runCount(), isLogged()], [1, false]);
    });

  for (const [what, code, details, options] of [
    ['has another kind', 'NOT_FOUND', { kind: 'fraud', reason: 'secret' }],
    ['lacks a declared field', 'NOT_FOUND', { kind: 'declined' }],
    ['has no details', 'NOT_FOUND'],
    ['meets a service without an error type', 'NOT_FOUND', DECLINED, { error: null }],
    ['escapes without passOn', 'NOT_FOUND', DECLINED, { handle: (charge) => charge() }],
    ...['INTERNAL', 'UNKNOWN', 'DATA_LOSS'].map((fault) => [`has the code ${fault}`, fault, DECLINED]),
  ])
    it(`leaves an error hidden and logged that ${what}`, async () => {
      const { place, isLogged } = await start(options);
      const error = await place(code, details);
      assert.deepEqual([error.code, error.details, isLogged()], ['INTERNAL', undefined, true]);
    });

  it('keeps a plain UNAVAILABLE, so that the caller can try again', async () => {
    const { place, runCount } = await start();
    assert.equal((await place('UNAVAILABLE')).code, 'UNAVAILABLE');
    assert.ok(runCount() > 1);
  });

  it('follows the verdict of an asynchronous schema', async () => {
    const { place } = await start({ error: Declined.refine(async ({ reason }) => reason === 'expired') });
    assert.equal((await place('NOT_FOUND', DECLINED)).details.reason, 'expired');
    assert.equal((await place('NOT_FOUND', { ...DECLINED, reason: 'other' })).code, 'INTERNAL');
  });

  it('ends a stream with the passed error', async () => {
    const { track } = await start();
    assert.equal((await track('NOT_FOUND', DECLINED)).details.reason, 'expired');
  });

  it('does not pass the error for another handler that awaits the same call', async () => {
    const handle = (charge) => {
      const shared = charge();
      return shared.catch(passOn).catch(() => shared);
    };
    assert.equal((await (await start({ handle })).place('NOT_FOUND', DECLINED)).code, 'INTERNAL');
  });

  it("throws the application's own errors unchanged", () => {
    for (const error of [new RpcError('UNAVAILABLE', 'Mine', { details: DECLINED }), new Error('A bug'), undefined]) {
      assert.throws(
        () => passOn(error),
        (thrown) => thrown === error,
      );
    }
  });
});
