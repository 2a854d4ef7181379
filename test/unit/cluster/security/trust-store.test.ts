import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ByteWriter } from '../../../../src/base/util/byte-writer.ts';
import { findExpulsions } from '../../../../src/cluster/security/expulsions.ts';
import { GossipCipher } from '../../../../src/cluster/security/gossip-cipher.ts';
import { NOTHING_TO_SHARE, writeKeysAndExpulsions } from '../../../../src/cluster/security/keys-and-expulsions.ts';
import { TrustStore } from '../../../../src/cluster/security/trust-store.ts';
import {
  advance,
  beginRotation,
  createKeyring,
  gossipKey,
  type Keyring,
} from '../../../../src/cluster/settings/keyring.ts';
import { FakeClock } from '../../../../src/testing/fake-clock.ts';

describe('keys of another side of the cluster', () => {
  it('replace those of this side, are passed on, and the old one is opened a little longer', () => {
    const node = make();
    const old = node.trust.ensureKeys();
    const theirs = advance(advance(beginRotation(createKeyring(''), '')));
    node.trust.adopt({ ...NOTHING_TO_SHARE, keys: theirs }, 'other');
    assert.deepEqual(node.told, ['foreign']);
    assert.equal(node.trust.keys, theirs);
    assert.ok(node.opens(old) && node.opens(theirs));
    node.clock.advance(1_000);
    assert.ok(!node.opens(old) && node.opens(theirs));
  });

  it('are passed on only after the expulsions that came with them are followed', () => {
    const node = make();
    node.trust.ensureKeys();
    const keys = advance(advance(beginRotation(createKeyring(''), '')));
    const expulsion = {
      nodeId: 'bad',
      version: 1,
      isExpelled: true,
      reason: '',
      fingerprints: [],
      shared: [],
      isConfirmed: true,
    };
    node.trust.adopt({ ...NOTHING_TO_SHARE, keys, expulsions: [expulsion] }, 'other');
    assert.deepEqual(node.told, ['bad expelled', 'foreign']);
  });

  it('change nothing when they are older', () => {
    const node = make();
    node.trust.ensureKeys();
    node.trust.beginRotation();
    const { keys } = node.trust;
    node.trust.adopt({ ...NOTHING_TO_SHARE, keys: createKeyring('') }, 'other');
    assert.equal(node.trust.keys, keys);
    assert.deepEqual(node.told, []);
  });
});

describe('the next step of a rotation that this node takes part in', () => {
  it('is adopted without a notification', () => {
    const node = make();
    let theirs = beginRotation(node.trust.ensureKeys(), '');
    for (let i = 0; i < 3; i++) {
      node.trust.adopt({ ...NOTHING_TO_SHARE, keys: theirs }, 'other');
      assert.equal(node.trust.keys, theirs);
      theirs = advance(theirs);
    }
    assert.deepEqual(node.told, []);
  });
});

describe('the age of a key', () => {
  it('is that of the node that told of it, and goes on from there', () => {
    const node = make();
    node.trust.adopt({ ...NOTHING_TO_SHARE, keys: createKeyring(''), keyAgeMs: 5_000 }, 'other');
    node.clock.advance(700);
    assert.equal(node.trust.snapshot().keyAgeMs, 5_700);
  });

  it('can be passed on, however high it was said to be', () => {
    const node = make();
    node.trust.adopt({ ...NOTHING_TO_SHARE, keys: createKeyring(''), keyAgeMs: Number.MAX_SAFE_INTEGER }, 'other');
    node.clock.advance(700);
    assert.doesNotThrow(() => writeKeysAndExpulsions(new ByteWriter(), node.trust.snapshot()));
  });
});

describe('a counter', () => {
  it('is not accepted from another node when it is far ahead, so no node can exhaust it', () => {
    const node = make();
    node.trust.ensureKeys();
    const theirs = { ...createKeyring(''), generation: 2 ** 48 };
    const expulsion = {
      nodeId: 'x',
      version: 2 ** 48,
      isExpelled: true,
      reason: '',
      fingerprints: [],
      shared: [],
      isConfirmed: true,
    };
    node.trust.adopt({ keys: theirs, keyAgeMs: 0, expulsions: [expulsion] }, 'other');
    assert.notEqual(node.trust.keys, theirs);
    assert.deepEqual(node.trust.expulsions, []);
    node.trust.adopt(
      { keys: { ...theirs, generation: 10_000 }, keyAgeMs: 0, expulsions: [{ ...expulsion, version: 10_000 }] },
      'other',
    );
    assert.equal(node.trust.keys?.generation, 10_000);
    node.trust.beginRotation();
    node.trust.readmit('x');
    assert.equal(node.trust.keys?.generation, 10_001);
    assert.equal(node.trust.isExpelled('x'), false);
  });

  it('cannot be raised step by step at one node until the others no longer believe that node', () => {
    const [victim, other] = [make(), make()];
    const keys = victim.trust.ensureKeys();
    other.trust.adopt(victim.trust.snapshot(), 'victim');
    const expulsion = { nodeId: 'x', isExpelled: true, reason: '', fingerprints: [], shared: [], isConfirmed: true };
    const now = victim.clock.wallNow();
    for (const count of [10_000, 20_000, now, now + 10_000, now + 20_000])
      victim.trust.adopt(
        { keys: { ...keys, generation: count }, keyAgeMs: 0, expulsions: [{ ...expulsion, version: count }] },
        'liar',
      );
    victim.trust.expel('liar', '');
    victim.trust.beginRotation();
    other.clock.advance(1);
    other.trust.adopt(victim.trust.snapshot(), 'victim');
    assert.equal(other.trust.keys?.generation, victim.trust.keys?.generation);
    assert.ok(other.trust.isExpelled('liar'));
  });

  it('that no other node would believe is not taken from a seed either', () => {
    const node = make();
    const keys = { ...createKeyring(''), generation: 2 ** 48 };
    assert.throws(() => node.trust.adoptFromSeed({ ...NOTHING_TO_SHARE, keys }, 'seed'), { code: 'UNAVAILABLE' });
    assert.equal(node.trust.keys, undefined);
  });

  it('of the cluster that a new node joins is believed', () => {
    const node = make();
    const theirs = { ...createKeyring(''), generation: 500_000 };
    node.trust.adopt({ ...NOTHING_TO_SHARE, keys: theirs }, 'other');
    assert.equal(node.trust.keys, theirs);
  });
});

describe('an expulsion', () => {
  it('that two nodes confirm is kept when the first seed has filled the list with higher versions', () => {
    const { trust } = make();
    const entry = { version: 1, isExpelled: true, reason: '', fingerprints: [], shared: [], isConfirmed: true };
    const madeUp = Array.from({ length: 256 }, (_, index) => ({ ...entry, nodeId: `a${index}`, version: 1_000 }));
    trust.adoptFromSeed({ ...NOTHING_TO_SHARE, expulsions: madeUp }, 'bad');
    for (const from of ['one', 'two'])
      trust.adopt({ ...NOTHING_TO_SHARE, expulsions: [{ ...entry, nodeId: 'bad' }] }, from);
    assert.equal(trust.isExpelled('bad'), true);
  });

  it('of all operators is not followed, also when the first seed tells of it', () => {
    const { trust } = make();
    const entry = {
      nodeId: '*',
      version: 1,
      isExpelled: true,
      reason: '',
      fingerprints: [],
      shared: [],
      isConfirmed: true,
    };
    trust.adoptFromSeed({ ...NOTHING_TO_SHARE, expulsions: [entry] }, 'bad');
    assert.equal(trust.isExpelled('*'), false);
  });

  it('that two nodes confirm is accepted when one member has sent made-up ones for days', () => {
    const { trust, clock } = make();
    const tell = (from: string, nodeId: string): void => {
      const expulsion = {
        nodeId,
        version: 1,
        isExpelled: true,
        reason: '',
        fingerprints: [],
        shared: [],
        isConfirmed: true,
      };
      trust.adopt({ ...NOTHING_TO_SHARE, expulsions: [expulsion] }, from);
    };
    for (let i = 0; i < 300; i++) {
      tell('bad', `a${i}`);
      clock.advance(3_600_000);
    }
    assert.equal(trust.expulsions.length, 128);
    for (const from of ['one', 'two']) tell(from, 'bad');
    assert.equal(trust.isExpelled('bad'), true);
  });

  it('notifies once, includes known certificates, and needs a new key', () => {
    const node = make();
    node.trust.ensureKeys();
    node.trust.recordCertificate('b', 'B');
    node.trust.recordCertificate('c', 'POOL');
    node.trust.recordCertificate('d', 'POOL');
    for (const nodeId of ['b', 'c']) node.trust.expel(nodeId, 'why');
    node.trust.adopt(node.trust.snapshot(), 'other');
    assert.deepEqual(node.told, ['b expelled', 'c expelled']);
    assert.deepEqual(barredBy(node.trust, 'B'), ['b']);
    assert.deepEqual(barredBy(node.trust, 'POOL'), []);
    assert.ok(node.trust.exposedMs > 0);
    node.trust.beginRotation();
    assert.equal(node.trust.exposedMs, 0);
  });

  it('of this node notifies too', () => {
    const node = make();
    const expulsion = {
      nodeId: 'me',
      version: 1,
      isExpelled: true,
      reason: '',
      fingerprints: [],
      shared: [],
      isConfirmed: true,
    };
    node.trust.adopt({ ...NOTHING_TO_SHARE, expulsions: [expulsion] }, 'a');
    assert.deepEqual(node.told, ['me doubted'], 'one node could make it up');
    node.trust.adopt({ ...NOTHING_TO_SHARE, expulsions: [expulsion] }, 'b');
    assert.deepEqual(node.told, ['me doubted', 'me expelled']);
  });

  it('of a third node in an hour waits for a second node that confirms it, or for the next hour', () => {
    const node = make();
    const expulsions = ['a', 'b', 'c', 'd'].map((nodeId) => {
      return { nodeId, version: 1, isExpelled: true, reason: '', fingerprints: [], shared: [], isConfirmed: true };
    });
    const hear = (from: string, ...told: typeof expulsions): void =>
      node.trust.adopt({ ...NOTHING_TO_SHARE, expulsions: told }, from);
    node.clock.advance(600_000);
    hear('x', ...expulsions);
    assert.deepEqual(node.told.splice(0), ['a expelled', 'b expelled', 'c,d doubted']);
    const [, , c, d] = expulsions as [never, never, (typeof expulsions)[0], (typeof expulsions)[0]];
    hear('y', { ...c, isConfirmed: false });
    assert.deepEqual(node.told.splice(0), ['c doubted'], 'it only passes on what x said');
    hear('z', c);
    assert.deepEqual(node.told.splice(0), ['c expelled']);
    node.clock.advance(3_600_000);
    hear('x', d);
    assert.deepEqual(node.told, ['d expelled']);
  });

  it('is not confirmed by a node that was expelled since', () => {
    const { trust, clock } = make();
    const expulsions = ['a', 'b', 'c', 'd'].map((nodeId) => {
      return { nodeId, version: 1, isExpelled: true, reason: '', fingerprints: [], shared: [], isConfirmed: true };
    });
    clock.advance(600_000);
    trust.adopt({ ...NOTHING_TO_SHARE, expulsions }, 'x');
    trust.expel('x', 'lies');
    trust.adopt({ ...NOTHING_TO_SHARE, expulsions }, 'y');
    assert.equal(trust.isExpelled('c'), false);
  });

  it('that two nodes held when a new node met them counts against the limit only if it is about a member', () => {
    const node = make();
    const entry = { version: 1, isExpelled: true, reason: '', fingerprints: [], shared: [], isConfirmed: false };
    const hear = (from: string, ...names: string[]): void =>
      node.trust.adopt({ ...NOTHING_TO_SHARE, expulsions: names.map((nodeId) => ({ ...entry, nodeId })) }, from);
    for (const from of ['x', 'y']) hear(from, 'a', 'b', 'c', 'member1', 'member2', 'member3');
    assert.deepEqual(node.told.splice(0), [
      'a expelled',
      'b expelled',
      'c,member1,member2,member3 doubted',
      'c expelled',
      'member1 expelled',
      'member2 expelled',
      'member3 doubted',
    ]);
    for (const from of ['x', 'y']) hear(from, 'd');
    assert.deepEqual(node.told, ['d doubted', 'd doubted'], 'they did not hold it at first');
  });

  it('does not bar a certificate that this node uses itself', () => {
    const node = make();
    node.trust.recordCertificate('b', 'MINE');
    node.trust.expel('b', '');
    assert.deepEqual(barredBy(node.trust, 'MINE'), []);
  });

  it('that was dropped from a full list notifies as a readmission', () => {
    const node = make();
    const old = {
      nodeId: 'old',
      version: 1,
      isExpelled: true,
      reason: '',
      fingerprints: [],
      shared: [],
      isConfirmed: false,
    };
    node.trust.adopt({ ...NOTHING_TO_SHARE, expulsions: [old] }, 'other');
    const newer = Array.from({ length: 256 }, (_, i) => ({
      nodeId: `n${i}`,
      version: i + 2,
      isExpelled: true,
      reason: '',
    }));
    node.trust.adoptFromSeed(
      {
        ...NOTHING_TO_SHARE,
        expulsions: newer.map((one) => ({ ...one, fingerprints: [], shared: [], isConfirmed: true })),
      },
      'seed',
    );
    assert.ok(!node.trust.isExpelled('old'));
    assert.equal(node.told.at(-1), 'old readmitted');
  });

  it('of a seed is not undone by a readmission that the seed told of itself', () => {
    const [newcomer, other] = [make(), make()];
    const planted = {
      nodeId: 'seed',
      version: 99,
      isExpelled: false,
      reason: '',
      fingerprints: [],
      shared: [],
      isConfirmed: true,
    };
    newcomer.trust.adoptFromSeed({ ...NOTHING_TO_SHARE, expulsions: [planted] }, 'seed');
    other.trust.expel('seed', '');
    other.trust.adopt(newcomer.trust.snapshot(), 'newcomer');
    assert.ok(other.trust.isExpelled('seed'));
  });

  it('notifies again after a readmission', () => {
    const node = make();
    node.trust.expel('b', '');
    assert.equal(node.trust.readmit('b'), true);
    assert.equal(node.trust.readmit('b'), false);
    node.trust.expel('b', '');
    assert.deepEqual(node.told, ['b expelled', 'b readmitted', 'b expelled']);
  });
});

/** The expelled nodes that are said to have used the certificate. */
function barredBy(trust: TrustStore, fingerprint: string): readonly string[] {
  return findExpulsions(trust.expulsions, { nodeId: undefined, fingerprint }).map(({ nodeId }) => nodeId);
}

function make(): { trust: TrustStore; clock: FakeClock; told: string[]; opens: (keys: Keyring) => boolean } {
  const clock = new FakeClock();
  const cipher = new GossipCipher('test');
  const told: string[] = [];
  const trust = new TrustStore({
    nodeId: 'me',
    clock,
    cipher,
    ownFingerprint: () => 'MINE',
    isMember: (nodeId) => nodeId.startsWith('member'),
    configured: undefined,
    overlapMs: 1_000,
  });
  trust.subscribe((change) => {
    if (change.kind === 'keysReplaced') told.push('foreign');
    else if (change.kind === 'expelled') told.push(`${change.expulsion.nodeId} expelled`);
    else if (change.kind === 'doubted') told.push(`${change.nodeIds} doubted`);
    else if (change.kind === 'readmitted') told.push(`${change.nodeId} readmitted`);
  });
  const opens = ({ key }: Keyring): boolean => {
    const sender = new GossipCipher('test');
    sender.use([gossipKey(key.secret)]);
    return typeof cipher.open(sender.seal(Buffer.from('x')) as Buffer, clock.now()) !== 'string';
  };
  return { trust, clock, told, opens };
}
