import assert from 'node:assert/strict';
import { describe, it, mock } from 'node:test';
import { Client, rawMethod, Server } from '../../../src/index.ts';
import { TestNetwork } from '../../../src/testing.ts';

const EMPTY = Buffer.alloc(0);
const [charge, place] = [rawMethod('Bank.charge', 'unary'), rawMethod('Shop.place', 'unary')];

/** A shop with one slot, whose handler computes for `computeMs`, charges, and cleans up for 5 s. */
async function startShop(computeMs) {
  const network = new TestNetwork({ latencyMs: 0 });
  const server = new Server({ cert: 'any', key: 'any', runtime: network.host('server') });
  const client = new Client('server:1', { runtime: network.host('client') });
  const seen = { charges: 0, running: 0, mostRunning: 0, innerCodes: [] };
  async function handle(_, context) {
    seen.mostRunning = Math.max(seen.mostRunning, ++seen.running);
    // During a computation, the time passes but no timer fires.
    const later = context.clock.now() + computeMs;
    const now = mock.method(context.clock, 'now', () => later);
    const options = context.callOptions();
    now.mock.restore();
    try {
      return await client.unary(charge, EMPTY, options);
    } catch (error) {
      seen.innerCodes.push(error.code);
      await new Promise((resolve) => network.clock.schedule(5_000, resolve));
      throw error;
    } finally {
      seen.running--;
    }
  }
  server.registerMethod({ kind: 'unary', method: charge, handle: () => Buffer.of(++seen.charges) });
  server.register({ name: 'Shop', methods: [{ kind: 'unary', method: place, handle }] }, { capacity: 1 });
  await network.run(server.listen('server:1'));
  return { network, seen, order: (timeoutMs) => network.run(client.unary(place, EMPTY, { timeoutMs })) };
}

describe('a handler that computes before it makes an inner call', () => {
  it('makes the call if time is left', async () => {
    const { seen, order } = await startShop(900);
    await order(1_000);
    assert.equal(seen.charges, 1);
  });

  it('starts no call after its deadline, and no error is logged', async () => {
    const { network, seen, order } = await startShop(20_000);
    await assert.rejects(order(10_000), { code: 'DEADLINE_EXCEEDED', message: /Shop.place did not finish/ });
    assert.equal(seen.charges, 0);
    assert.equal(seen.innerCodes.length, 1);
    assert.deepEqual(
      network.logs.filter((line) => /^server \S+ (warn|error)/.test(line)),
      [],
    );
  });

  it('keeps its slot until it has cleaned up', async () => {
    const { seen, order } = await startShop(20_000);
    await assert.rejects(order(1_000));
    await assert.rejects(order(1_000));
    assert.equal(seen.mostRunning, 1);
  });
});
