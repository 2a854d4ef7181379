import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { waitFor } from '../../../../src/base/util/wait.ts';
import { type CallContext, RpcError } from '../../../../src/index.ts';
import { ATTEMPT_POLICY } from '../../../../src/rpc/calls/internal-options.ts';
import { Cache, collect, Mesh } from '../../../support/mesh.ts';

type Client = ReturnType<typeof Cache.client>;

const PAUSED = { timeoutMs: 1_000, [ATTEMPT_POLICY]: { onAttemptFailure() {}, pausesTimeoutWhileWaiting: true } };

const CALLS: Record<string, (client: Client, ms: number, options: object) => Promise<unknown>> = {
  'a call': (client, ms, options) => client.run(ms, options),
  'an idempotent call': (client, ms, options) => client.run(ms, { ...options, idempotent: true }),
  'an upload': (client, ms, options) => client.upload(`${ms}`, ['item'], options),
  'a stream': (client, ms, options) => collect(client.watch(ms, options)),
  'a stream with resume': (client, ms, options) => collect(client.watch(ms, { ...options, resume: () => ms })),
};

for (const [what, call] of Object.entries(CALLS))
  describe(`${what} whose timeout pauses while it waits`, () => {
    for (const holder of ['client', 'otherClient'] as const)
      it(`gets its whole timeout after a longer wait for the slot of ${holder}`, async () => {
        const scene = await start();
        await scene.occupy(scene[holder], 5_000);
        await scene.mesh.network.run(call(scene.client, 900, PAUSED));
        assertAbout(scene.timesLeft.at(-1), 1_000);
      });

    it('times out if its handler takes too long', async () => {
      const { mesh, client, occupy, timesLeft } = await start();
      await occupy(client, 5_000);
      const { code, notTaken, ms } = await mesh.failure(call(client, 1_100, PAUSED));
      assert.deepEqual([code, notTaken, timesLeft.length], ['DEADLINE_EXCEEDED', false, 2]);
      assertAbout(ms, 5_900);
    });

    it('is not taken if the last worker dies while it waits', async () => {
      const { mesh, client, occupy } = await start();
      await occupy(client, 50_000);
      const failure = mesh.failure(call(client, 900, PAUSED));
      mesh.network.clock.schedule(3_000, () => mesh.network.crash('a'));
      assert.equal((await failure).notTaken, true);
    });

    it('stops waiting when its signal aborts', async () => {
      const { mesh, client, occupy } = await start();
      const controller = new AbortController();
      await occupy(client, 50_000);
      mesh.network.clock.schedule(3_000, () => controller.abort());
      const { code } = await mesh.failure(call(client, 900, { ...PAUSED, signal: controller.signal }));
      assert.equal(code, 'CANCELLED');
    });

    it('times out in the queue if its policy does not ask for the pause', async () => {
      const { mesh, client, occupy } = await start();
      await occupy(client, 5_000);
      const options = { timeoutMs: 1_000, [ATTEMPT_POLICY]: { onAttemptFailure() {} } };
      const { code, notTaken } = await mesh.failure(call(client, 900, options));
      assert.deepEqual([code, notTaken], ['DEADLINE_EXCEEDED', true]);
    });
  });

describe('a further attempt of a call whose timeout pauses while it waits', () => {
  it('gets the time that is left, if it is a retry after another wait', async () => {
    const { mesh, client, occupy, timesLeft, failingRuns } = await start();
    failingRuns.set(2, new RpcError('UNAVAILABLE', 'The disk is gone'));
    await occupy(client, 5_000);
    const response = client.run(300, { ...PAUSED, idempotent: true });
    void client.run(5_000);
    await mesh.network.run(response);
    // The first run has taken 300 ms, and the backoff about 100 ms.
    assertAbout(timesLeft[3], 600);
  });

  it('gets the time that is left, if it is a resumption after another wait', async () => {
    const { mesh, client, occupy, timesLeft, failingRuns } = await start();
    failingRuns.set(2, new RpcError('UNAVAILABLE', 'The disk is gone'));
    await occupy(client, 5_000);
    const items = collect(client.watch(300, { ...PAUSED, resume: () => 400 }));
    void client.run(5_000);
    assert.deepEqual(await mesh.network.run(items), ['begun', 'begun', 'a']);
    assertAbout(timesLeft[3], 700);
  });

  it('does not wait for a slot if the time is up', async () => {
    const { mesh, client, failingRuns } = await start();
    failingRuns.set(1, new RpcError('UNAVAILABLE', 'The disk is gone', { retryAfterMs: 500 }));
    const items = collect(client.watch(950, { ...PAUSED, resume: (ms) => ms }));
    mesh.network.clock.schedule(100, () => void client.run(5_000));
    const { code, ms } = await mesh.failure(items);
    assert.equal(code, 'DEADLINE_EXCEEDED');
    assertAbout(ms, 1_000);
  });

  it('keeps the deadline, if it is a hedge', async () => {
    const { mesh, client, timesLeft } = await start('ab');
    const options = { ...PAUSED, timeoutMs: 60_000, idempotent: true };
    const failure = mesh.failure(client.run(100_000, options));
    mesh.network.clock.schedule(100, () => mesh.network.freeze(mesh.runs[0]));
    const { ms } = await failure;
    assert.equal(timesLeft.length, 2);
    assertAbout(ms, 60_000);
  });
});

function assertAbout(actualMs: number | undefined, expectedMs: number): void {
  assert.ok(Math.abs((actualMs ?? Number.NaN) - expectedMs) <= 40, `Expected about ${expectedMs} ms, got ${actualMs}`);
}

/** Starts workers with one slot each, whose handlers take as many milliseconds as they are told. */
async function start(workers = 'a') {
  const mesh = await Mesh.start();
  /** The time that each handler had at its start. */
  const timesLeft: number[] = [];
  /** The errors with which runs end, by the number of the run, counted from 1. */
  const failingRuns = new Map<number, RpcError>();
  for (const nodeId of workers) {
    const work = async (ms: number, context: CallContext): Promise<string> => {
      mesh.runs.push(nodeId);
      const run = timesLeft.push(context.remainingMs());
      await waitFor(undefined, { clock: mesh.network.clock, ms, signal: context.signal });
      if (failingRuns.has(run)) throw failingRuns.get(run);
      return nodeId;
    };
    const service = Cache.implement({
      run: work,
      async *watch(ms, context) {
        yield 'begun';
        yield await work(ms, context);
      },
      upload: (ms, _items, context) => work(Number(ms), context),
    });
    await mesh.node(nodeId, { services: [{ ...service, capacity: 1 }], tags: { role: 'worker' } });
  }
  const client = Cache.client((await mesh.node('caller')).workers.channel());
  // The first client cannot see the calls of this one, so the full worker has to refuse it.
  const otherClient = Cache.client((await mesh.node('other')).workers.channel());
  const occupy = async (holder: Client, ms: number): Promise<void> => {
    holder.run(ms, { timeoutMs: 0 }).catch(() => undefined);
    await mesh.network.advance(100);
  };
  return { mesh, client, otherClient, occupy, timesLeft, failingRuns };
}
