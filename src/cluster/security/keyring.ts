import { createHash, createHmac, randomBytes } from 'node:crypto';

/** A secret that all nodes of a cluster share: its holder can read and write gossip. */
export interface GossipKey {
  /** One byte in every datagram that names its key, so that two keys can be valid at a time. */
  readonly id: number;
  readonly secret: Uint8Array;
}

/**
 * How far a key rotation is. Each step starts when every node that answers has taken the one
 * before, so that all datagrams stay readable.
 *
 * | phase | encrypts with | decrypts with | ends when |
 * |---|---|---|---|
 * | `installing` | the previous key | both | every node has the new key |
 * | `using` | the new key | both | every node uses it, and datagrams under way have arrived |
 * | `settled` | the key | the key | the next rotation begins |
 */
export type KeyPhase = 'installing' | 'using' | 'settled';

/**
 * The valid gossip keys: one, or two while one replaces the other. Of two keyrings, all nodes keep
 * the greater one.
 */
export interface Keyring {
  /**
   * Made with the first key and kept by its successors, also on both sides of a partition. Tells
   * clusters with the same name apart.
   */
  readonly clusterId: string;
  /** Rotations so far. */
  readonly generation: number;
  readonly phase: KeyPhase;
  /** The newest key. */
  readonly key: GossipKey;
  /** The key before it, until the rotation is settled. */
  readonly previous: GossipKey | undefined;
  /**
   * The `coverOf` the nodes that were expelled when the key was made. When it changes, the key must
   * be replaced.
   */
  readonly madeFor: string;
  /** The keys come from the options of the nodes: the cluster neither replaces nor rotates them. */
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
 * The keyring with a one-way hash in place of each secret: enough for {@link canTalk}, and of no
 * use for gossip. Each `salt` has other hashes, so guesses cannot be prepared.
 */
export function hashedKeyring(keyring: Keyring, salt: string): Keyring {
  const hashed = ({ secret }: GossipKey): GossipKey =>
    gossipKey(createHmac('sha256', secret).update(`rpcnet join ${salt}`).digest());
  return { ...keyring, key: hashed(keyring.key), previous: keyring.previous && hashed(keyring.previous) };
}

/** The first step of a rotation: adds a new key, which no node encrypts with yet. */
export function beginRotation(keyring: Keyring, madeFor: string): Keyring {
  let key = createGossipKey();
  // Different ids tell a datagram of an unknown key from a forged one.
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

/** The next step of a rotation; the same keyring when it is settled. */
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

/** The key that encrypts, then the other one that decrypts, if there is one. */
export function validKeys({ phase, key, previous }: Keyring): readonly [GossipKey, ...GossipKey[]] {
  if (previous === undefined) return [key];
  return phase === 'installing' ? [previous, key] : [key, previous];
}

/** Whether nodes with these keyrings can read each other's datagrams. */
export function canTalk(a: Keyring, b: Keyring): boolean {
  return canRead(a, b) && canRead(b, a);
}

function canRead(reader: Keyring, writer: Keyring): boolean {
  const [encrypting] = validKeys(writer);
  return validKeys(reader).some((key) => isSameKey(key, encrypting));
}

/**
 * Above 0 when `a` replaces `b`: more rotations, then the later phase, then the smaller secret. The
 * order is total, so all nodes end with the same keyring.
 */
export function compareKeyrings(a: Keyring, b: Keyring): number {
  if (a.generation !== b.generation) return a.generation - b.generation;
  if (a.phase !== b.phase) return PHASES.indexOf(a.phase) - PHASES.indexOf(b.phase);
  const bySecret = compareSecrets(b.key, a.key) || compareSecrets(b.previous, a.previous);
  if (bySecret !== 0) return bySecret;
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
 * The key with this secret. Its id is a byte of the secret's hash, so that two keys rarely share
 * one.
 */
export function gossipKey(secret: Uint8Array): GossipKey {
  return { id: createHash('sha256').update(secret).digest()[0] as number, secret };
}

export function isSameKey(a: GossipKey, b: GossipKey): boolean {
  return Buffer.compare(a.secret, b.secret) === 0;
}

/** In the order of a rotation; also their numbers on the wire. */
export const PHASES: readonly KeyPhase[] = ['installing', 'using', 'settled'];
/** Bytes of a secret. */
export const GOSSIP_KEY_BYTES = 32;
export const CLUSTER_ID_BYTES = 8;
const NO_SECRET = new Uint8Array(0);
