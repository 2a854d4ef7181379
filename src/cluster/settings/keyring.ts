import { createHash, createHmac, randomBytes } from 'node:crypto';

/** A secret that all nodes of a cluster share. Its holder can read and write gossip. */
export interface GossipKey {
  /**
   * One byte that identifies the key in every datagram, so that two keys can be valid at a time.
   */
  readonly id: number;
  readonly secret: Uint8Array;
}

/**
 * The phase of a key rotation. Each phase starts when every responding node has reached the
 * previous phase, so that all datagrams stay readable.
 *
 * | phase | encrypts with | decrypts with | ends when |
 * |---|---|---|---|
 * | `installing` | the previous key | both | every node has the new key |
 * | `using` | the new key | both | every node uses it, and datagrams in flight have arrived |
 * | `settled` | the key | the key | the next rotation begins |
 */
export type KeyPhase = 'installing' | 'using' | 'settled';

/**
 * The valid gossip keys: one key, or two during a rotation. When two nodes have different keyrings,
 * both keep the keyring that {@link compareKeyrings} ranks higher.
 */
export interface Keyring {
  /**
   * A random id that tells clusters with the same name apart. It is created with the first key and
   * survives every rotation, on both sides of a partition.
   */
  readonly clusterId: string;
  /** How many times the key has been rotated. */
  readonly generation: number;
  readonly phase: KeyPhase;
  /** The newest key. */
  readonly key: GossipKey;
  /** The key that is being replaced. Undefined once the rotation is settled. */
  readonly previous: GossipKey | undefined;
  /**
   * The hash (`coverOf`) of the nodes that were expelled when the key was created. The key must be
   * replaced when the current hash differs.
   */
  readonly madeFor: string;
  /** Whether the keys come from the option `gossipKey`. The cluster never rotates such keys. */
  readonly isConfigured: boolean;
}

/** The keyring of a new cluster. */
export function createKeyring(madeFor: string): Keyring {
  const clusterId = randomBytes(CLUSTER_ID_BYTES).toString('hex');
  return {
    clusterId,
    generation: 0,
    phase: 'settled',
    key: createGossipKey(),
    previous: undefined,
    madeFor,
    isConfigured: false,
  };
}

/** The keyring from a node's options: the first key encrypts, both decrypt. */
export function configuredKeyring(key: GossipKey, other: GossipKey | undefined): Keyring {
  const phase = other === undefined ? 'settled' : 'using';
  return { clusterId: '', generation: 0, phase, key, previous: other, madeFor: '', isConfigured: true };
}

/**
 * Returns the keyring with a one-way hash in place of each secret. The result can be compared with
 * {@link canTalk}, but cannot decrypt gossip. The `salt` keeps an attacker from precomputing the
 * hashes of guessed keys.
 */
export function hashedKeyring(keyring: Keyring, salt: string): Keyring {
  const toHashedKey = ({ secret }: GossipKey): GossipKey =>
    gossipKey(createHmac('sha256', secret).update(`rpcnet join ${salt}`).digest());
  return { ...keyring, key: toHashedKey(keyring.key), previous: keyring.previous && toHashedKey(keyring.previous) };
}

/** The first step of a rotation: adds a new key, which no node encrypts with yet. */
export function beginRotation(keyring: Keyring, madeFor: string): Keyring {
  let key = createGossipKey();
  // Give the two keys different ids, so that a node that lacks the new key can tell its datagrams
  // from forged datagrams.
  while (key.id === keyring.key.id) key = createGossipKey();
  const { clusterId, generation } = keyring;
  return {
    clusterId,
    generation: generation + 1,
    phase: 'installing',
    key,
    previous: keyring.key,
    madeFor,
    isConfigured: false,
  };
}

/** Returns the keyring in the next phase of its rotation, or unchanged if it is settled. */
export function advance(keyring: Keyring): Keyring {
  switch (keyring.phase) {
    case 'installing':
      return { ...keyring, phase: 'using' };
    case 'using':
      return { ...keyring, phase: 'settled', previous: undefined };
    case 'settled':
      return keyring;
  }
}

/** Returns the keys that decrypt, starting with the key that also encrypts. */
export function validKeys({ phase, key, previous }: Keyring): readonly [GossipKey, ...GossipKey[]] {
  if (previous === undefined) return [key];
  return phase === 'installing' ? [previous, key] : [key, previous];
}

/** Whether nodes with these keyrings can read each other's datagrams. */
export function canTalk(a: Keyring, b: Keyring): boolean {
  return canRead(a, b) && canRead(b, a);
}

function canRead(reader: Keyring, writer: Keyring): boolean {
  const [encryptingKey] = validKeys(writer);
  return validKeys(reader).some((key) => isSameKey(key, encryptingKey));
}

/**
 * Returns a number above 0 if `a` replaces `b`. The keyring with more rotations wins, then the
 * later phase, then the smaller secret. The order is total, so all nodes end with the same keyring.
 */
export function compareKeyrings(a: Keyring, b: Keyring): number {
  if (a.generation !== b.generation) return a.generation - b.generation;
  if (a.phase !== b.phase) return PHASES.indexOf(a.phase) - PHASES.indexOf(b.phase);
  const secretOrder = compareSecrets(b.key, a.key) || compareSecrets(b.previous, a.previous);
  if (secretOrder !== 0) return secretOrder;
  if (a.madeFor !== b.madeFor) return a.madeFor < b.madeFor ? -1 : 1;
  if (a.clusterId !== b.clusterId) return a.clusterId < b.clusterId ? -1 : 1;
  return Number(a.isConfigured) - Number(b.isConfigured);
}

function compareSecrets(a: GossipKey | undefined, b: GossipKey | undefined): number {
  return Buffer.compare(a?.secret ?? NO_SECRET, b?.secret ?? NO_SECRET);
}

export function createGossipKey(): GossipKey {
  return gossipKey(randomBytes(GOSSIP_KEY_BYTES));
}

/**
 * Returns the key with this secret. Its id is a byte of the secret's hash, so that two keys rarely
 * have the same id.
 */
export function gossipKey(secret: Uint8Array): GossipKey {
  return { id: createHash('sha256').update(secret).digest()[0] as number, secret };
}

export function isSameKey(a: GossipKey, b: GossipKey): boolean {
  return Buffer.compare(a.secret, b.secret) === 0;
}

/** The phases in the order of a rotation. The index of a phase is its number on the wire. */
export const PHASES: readonly KeyPhase[] = ['installing', 'using', 'settled'];
/** The length of a gossip key's secret. */
export const GOSSIP_KEY_BYTES = 32;
export const CLUSTER_ID_BYTES = 8;
const NO_SECRET = new Uint8Array(0);
