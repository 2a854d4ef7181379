import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ClusterSecurity } from '../../../../src/cluster/security/cluster-security.ts';
import { GossipCipher } from '../../../../src/cluster/security/gossip-cipher.ts';
import type { KeysAndExpulsions } from '../../../../src/cluster/security/keys-and-expulsions.ts';
import { TrustStore } from '../../../../src/cluster/security/trust-store.ts';
import { advance, compareKeyrings, createGossipKey, type Keyring } from '../../../../src/cluster/settings/keyring.ts';
import type { NodeInfo } from '../../../../src/gossip/swim/node-info.ts';
import type { FakeClock } from '../../../../src/testing/fake-clock.ts';
import { TestNetwork } from '../../../../src/testing.ts';

describe('a rotation of the gossip key', () => {
  it('ends even if a forger keeps inventing thousands of nodes that never respond', async () => {
    const { clock, security, members, trust, until } = make();
    for (let i = 0; i < 3_000; i++) members.push(member(`ghost${i}`));
    const added = setGhosts(clock, members);
    const startMs = clock.now();
    const { unreached } = await until(security.rotateKey());
    assert.equal(trust.keys?.phase, 'using');
    assert.ok(unreached.length >= 3_000);
    // Telling all of them three times, eight at a time and in two steps, would take three hours.
    assert.ok(clock.now() - startMs < 600_000, `${clock.now() - startMs} ms`);
    added.cancel();
    security.close();
  });

  it('that waited for another one begins nothing when the node leaves', async () => {
    const { security, members, trust, until } = make();
    members.push(member('b'));
    const first = assert.rejects(until(security.rotateKey()), { code: 'CANCELLED' });
    const second = assert.rejects(security.rotateKey(), { code: 'CANCELLED' });
    await new Promise(setImmediate);
    const { keys } = trust;
    assert.equal(keys?.generation, 1);
    security.close();
    await first;
    await second;
    assert.equal(trust.keys, keys);
  });
});

describe('an expulsion', () => {
  it('is made good by another rotation when one that knew nothing of it won', async () => {
    let competitor: Keyring | undefined;
    const { security, members, trust, until } = make((told) => {
      // The other node was ahead with a rotation of its own, which the expelled node was told of.
      const theirs = competitor ?? { ...advance(told.keys as Keyring), key: createGossipKey(), madeFor: '' };
      competitor ??= theirs;
      const keys = mergeKeyrings(told.keys as Keyring, theirs);
      return { ...told, keys };
    });
    members.push(member('b'));
    await until(security.expel('x'));
    assert.equal(trust.exposedMs, 0);
    assert.equal(trust.keys?.generation, 2);
    assert.notDeepEqual(trust.keys?.key, competitor?.key);
    security.close();
  });
});

/** A ghost more every 20 ms. */
function setGhosts(clock: FakeClock, members: NodeInfo[]): { cancel(): void } {
  let isOver = false;
  const add = (): void => {
    if (isOver) return;
    members.push(member(`late${members.length}`));
    clock.schedule(20, add);
  };
  add();
  return {
    cancel: () => {
      isOver = true;
    },
  };
}

/** A rotation at node `me`. What it tells others gets this answer at once; without one its calls end after 5 seconds. */
function make(answer?: (told: KeysAndExpulsions) => KeysAndExpulsions): {
  readonly clock: FakeClock;
  readonly security: ClusterSecurity;
  readonly members: NodeInfo[];
  readonly trust: TrustStore;
  until<T>(promise: Promise<T>): Promise<T>;
} {
  const network = new TestNetwork();
  const { clock } = network;
  const runtime = network.host('me');
  const cipher = new GossipCipher('test');
  const trust = new TrustStore({
    nodeId: 'me',
    clock,
    cipher,
    ownFingerprint: () => undefined,
    isMember: () => false,
    configured: undefined,
    overlapMs: 1_000,
  });
  trust.ensureKeys();
  const members: NodeInfo[] = [];
  const security = new ClusterSecurity({
    runtime,
    nodeId: 'me',
    trust,
    cipher,
    members: () => members,
    push: async () => {
      if (!answer)
        return new Promise<KeysAndExpulsions>((_, reject) =>
          clock.schedule(5_000, () => reject(new Error('no answer'))),
        );
      const theirs = answer(trust.snapshot());
      trust.adopt(theirs, 'other');
      return theirs;
    },
    overlapMs: 1_000,
    keyRotationIntervalMs: 0,
  });
  return { clock, security, members, trust, until: (promise) => untilSettled(clock, promise) };
}

/** Lets time pass until the promise is settled, an hour at most. */
async function untilSettled<T>(clock: FakeClock, promise: Promise<T>): Promise<T> {
  let isSettled = false;
  const note = (): void => {
    isSettled = true;
  };
  promise.then(note, note);
  for (let i = 0; i < 3_600 && !isSettled; i++) {
    await new Promise(setImmediate);
    clock.advance(1_000);
  }
  assert.ok(isSettled, 'it never ends');
  return promise;
}

function member(nodeId: string): NodeInfo {
  return {
    ...{ nodeId, epoch: 1, incarnation: 0, state: 'alive', tags: {}, hasCurrentTags: true, load: 0, isLocal: false },
    ...{ address: `${nodeId}:1`, gossipAddress: `${nodeId}:2`, loadAtMs: undefined, lastContactMs: undefined },
  };
}

/** What both nodes hold after they have met. */
function mergeKeyrings(a: Keyring, b: Keyring): Keyring {
  return compareKeyrings(a, b) >= 0 ? a : b;
}
