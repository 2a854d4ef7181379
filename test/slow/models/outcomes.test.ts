import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ModelPool, SERVER_KINDS, until } from '../../integration/models/pool.ts';

const KEY = 'the-key-of-a-client';
const WITH_KEY = { headers: { authorization: `Bearer ${KEY}` } };

async function firstOutcomesAt({ server }) {
  const outcomes = () => server.serviceMeters.demand().find(({ name }) => name === 'model:smol')?.outcomes;
  await until(() => outcomes()?.ended > 0);
  return outcomes();
}

for (const kind of SERVER_KINDS)
  describe(`the outcomes of a model whose ${kind} servers respond with 401`, () => {
    async function outcomesAfterChat(t, gatewayOptions, serverNames) {
      const pool = new ModelPool(t, kind);
      const { node } = await pool.gateway(gatewayOptions);
      const override = (response) => response.writeHead(401).end('{"error":{"message":"Invalid API Key"}}');
      for (const name of serverNames) await pool.server(name, {}, { override });
      const response = await pool.chat({}, WITH_KEY);
      assert.equal(response.status, 401);
      assert.match(await response.text(), /Invalid API Key/);
      return firstOutcomesAt(node);
    }

    for (const serverNames of [['a'], ['a', 'b']])
      it(`blame the gateway's key if the client's was right, with ${serverNames.length} of them`, async (t) => {
        const outcomes = await outcomesAfterChat(t, { apiKeys: [KEY] }, serverNames);
        assert.deepEqual(outcomes, { ended: 1, faults: 1, causes: [["a model server refuses the gateway's key", 1]] });
      });

    it("have no fault if the gateway has passed on the client's key", async (t) => {
      assert.deepEqual(await outcomesAfterChat(t, {}, ['a']), { ended: 1, faults: 0 });
    });
  });

describe('the outcomes of a model', () => {
  it('have no fault for a key that exceeds its own limit', async (t) => {
    const pool = new ModelPool(t, 'direct');
    const tenantLimits = () => ({ maxRunningCalls: 1, maxWaitingCalls: 0 });
    const { node } = await pool.gateway({ apiKeys: [KEY], workers: { tenantLimits } });
    const server = await pool.server('a', {}, { override: () => undefined });
    pool.chat({}, WITH_KEY).catch(() => undefined);
    await until(() => server.requests.length === 1);
    assert.equal((await pool.chat({}, WITH_KEY)).status, 429);
    assert.deepEqual(await firstOutcomesAt(node), { ended: 1, faults: 0 });
  });
});
