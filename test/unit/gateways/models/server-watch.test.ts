import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type ServerState, ServerWatch } from '../../../../src/gateways/models/upstream/server-watch.ts';
import type { Upstream } from '../../../../src/gateways/models/upstream/upstream.ts';
import { TestCluster } from '../../../support/test-cluster.ts';

describe('the watch of a server', () => {
  async function watched() {
    const network = new TestCluster();
    const upstream = {
      activityCount: 0,
      isFrozen: false,
      async get() {
        if (this.isFrozen) throw await network.after(5_000, { code: 'ABORT_ERR' });
        this.activityCount++;
        return {
          status: 200,
          body: {
            data: [
              { id: 'm', owned_by: 'vllm', created: this.activityCount, permission: [{ id: this.activityCount }] },
            ],
          },
        };
      },
    };
    const seen = { state: undefined as ServerState | undefined };
    const options = { clock: network.clock, health: '/v1/models', listing: 'needed' } as const;
    new ServerWatch(upstream as unknown as Upstream, options, (state) => Object.assign(seen, { state }));
    await network.advance(2_500);
    upstream.isFrozen = true;
    return { network, upstream, seen };
  }

  it('calls it silent after ten seconds without an answer, though ready, until it answers again', async () => {
    const { network, upstream, seen } = await watched();
    await network.advance(9_000);
    assert.equal(seen.state?.isSilent, false);
    await network.advance(2_000);
    assert.deepEqual([seen.state?.fault, seen.state?.isSilent], [undefined, true]);
    upstream.isFrozen = false;
    await network.advance(6_000);
    assert.equal(seen.state?.isSilent, false);
  });

  it('does not assume that vLLM can continue a message', async () => {
    assert.equal((await watched()).seen.state?.canContinueMessage, false);
  });

  it('reports no change for the fields that differ in each list of vLLM', async () => {
    const { network, upstream, seen } = await watched();
    const { state } = seen;
    upstream.isFrozen = false;
    await network.advance(3_000);
    assert.equal(seen.state, state);
  });

  it('does not while it answers requests', async () => {
    const { network, upstream, seen } = await watched();
    for (let i = 0; i < 5; i++, upstream.activityCount++) {
      await network.advance(8_000);
      assert.equal(seen.state?.isSilent, false);
    }
  });
});
