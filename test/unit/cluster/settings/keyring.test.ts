import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import fc from 'fast-check';
import { ByteReader } from '../../../../src/base/util/byte-reader.ts';
import { ByteWriter } from '../../../../src/base/util/byte-writer.ts';
import {
  NOTHING_TO_SHARE,
  readKeysAndExpulsions,
  writeKeysAndExpulsions,
} from '../../../../src/cluster/security/keys-and-expulsions.ts';
import {
  advance,
  beginRotation,
  canTalk,
  compareKeyrings,
  configuredKeyring,
  createKeyring,
  type GossipKey,
  gossipKey,
  type Keyring,
  PHASES,
  validKeys,
} from '../../../../src/cluster/settings/keyring.ts';

const key = fc.integer({ min: 0, max: 3 }).map((byte) => gossipKey(new Uint8Array(32).fill(byte)));
const state: fc.Arbitrary<Keyring> = fc
  .record(
    {
      generation: fc.integer({ min: 0, max: 2 }),
      phase: fc.constantFrom(...PHASES),
      key,
      previous: key,
      madeFor: fc.constantFrom('', 'a', 'b'),
      clusterId: fc.constantFrom('', 'a', 'b'),
      isConfigured: fc.boolean(),
    },
    { noNullPrototype: true },
  )
  .map((value) => (value.phase === 'settled' ? { ...value, previous: undefined } : value));

describe('two states of the gossip keys', () => {
  it('come to the same one in whatever order, grouping and number they meet', () => {
    fc.assert(
      fc.property(state, state, state, (a, b, c) => {
        assert.deepEqual(mergeKeyrings(a, b), mergeKeyrings(b, a));
        assert.deepEqual(mergeKeyrings(mergeKeyrings(a, b), c), mergeKeyrings(a, mergeKeyrings(b, c)));
        assert.deepEqual(mergeKeyrings(a, a), a);
      }),
    );
  });

  it('are equal only when they are the same', () => {
    fc.assert(
      fc.property(state, state, (a, b) => {
        if (compareKeyrings(a, b) === 0) assert.deepEqual(a, b);
        assert.equal(Math.sign(compareKeyrings(a, b)) + Math.sign(compareKeyrings(b, a)), 0);
      }),
    );
  });
});

describe('a rotation', () => {
  it('only moves forward, with at most two keys, and neighboring steps can read each other', () => {
    const steps = [createKeyring('')];
    for (let i = 0; i < 9; i++) {
      const present = steps.at(-1) as Keyring;
      steps.push(present.phase === 'settled' ? beginRotation(present, '') : advance(present));
    }
    for (const [i, step] of steps.entries()) {
      assert.ok(validKeys(step).length <= 2);
      const next = steps[i + 1];
      if (!next) break;
      assert.ok(compareKeyrings(next, step) > 0);
      assert.ok(canTalk(step, next), `${step.phase} to ${next.phase}`);
    }
    assert.equal(steps.at(-1)?.generation, 3);
  });

  it('that is over two steps ahead is not read, which shows that the steps are needed', () => {
    const settled = createKeyring('');
    const using = advance(beginRotation(settled, ''));
    assert.ok(!canTalk(settled, using));
    assert.ok(!canTalk(beginRotation(settled, ''), advance(using)));
  });

  it('makes a key with another id than the one before', () => {
    for (let i = 0; i < 600; i++) {
      const settled = createKeyring('');
      assert.notEqual(beginRotation(settled, '').key.id, settled.key.id);
    }
  });
});

describe('configured keys', () => {
  it('go together when each opens what the other seals', () => {
    const [a, b, c] = [1, 2, 3].map((byte) => gossipKey(new Uint8Array(32).fill(byte))) as [
      GossipKey,
      GossipKey,
      GossipKey,
    ];
    const pairs = [
      [configuredKeyring(a, undefined), configuredKeyring(a, b), true],
      [configuredKeyring(a, b), configuredKeyring(b, a), true],
      [configuredKeyring(b, a), configuredKeyring(b, undefined), true],
      [configuredKeyring(a, undefined), configuredKeyring(b, a), false],
      [configuredKeyring(a, undefined), configuredKeyring(c, undefined), false],
    ] as const;
    for (const [left, right, expected] of pairs) assert.equal(canTalk(left, right), expected);
  });
});

describe('a state on its way to another node', () => {
  it('arrives as it was, whatever follows it', () => {
    fc.assert(
      fc.property(state, fc.nat(), (keys, keyAgeMs) => {
        const writer = new ByteWriter();
        const sent = { ...NOTHING_TO_SHARE, keys, keyAgeMs };
        writeKeysAndExpulsions(writer, sent);
        writer.writeUint8(7);
        const reader = new ByteReader(writer.take());
        const read = readKeysAndExpulsions(reader);
        assert.deepEqual(read, sent);
        assert.equal(reader.readUint8(), 7);
      }),
    );
  });
});

/** What both nodes hold after they have met. */
function mergeKeyrings(a: Keyring, b: Keyring): Keyring {
  return compareKeyrings(a, b) >= 0 ? a : b;
}
