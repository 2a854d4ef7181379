import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { ANY_NODE } from '../../base/util/node-names.ts';
import {
  advance,
  beginRotation,
  canTalk,
  compareKeyrings,
  createKeyring,
  type GossipKey,
  hashedKeyring,
  isSameKey,
  type Keyring,
  validKeys,
} from '../settings/keyring.ts';
import { ExpulsionLimit } from './expulsion-limit.ts';
import {
  CertificateBook,
  coverOf,
  type Expulsion,
  mergeExpulsion,
  mergeExpulsions,
  nextVersion,
} from './expulsions.ts';
import type { GossipCipher } from './gossip-cipher.ts';
import type { KeysAndExpulsions } from './keys-and-expulsions.ts';

/** What changed in a {@link TrustStore}. */
export type TrustChange =
  /**
   * This node has replaced its keys by the unrelated keys of another part of the cluster, for
   * example after a partition. The nodes that shared its old keys need the new keys too.
   */
  | { readonly kind: 'keysReplaced' }
  | { readonly kind: 'expelled'; readonly expulsion: Expulsion }
  /** An expelled node may join again. */
  | { readonly kind: 'readmitted'; readonly nodeId: string }
  /** A peer has reported more expulsions than this node accepts without a second confirmation. */
  | { readonly kind: 'doubted'; readonly nodeIds: readonly string[]; readonly by: string }
  /** A peer has refused this node because of an expulsion that this node did not know of. */
  | { readonly kind: 'refused'; readonly expulsion: Pick<Expulsion, 'version' | 'reason'>; readonly by: string };

/** The dependencies and settings of a {@link TrustStore}. */
interface TrustStoreOptions {
  readonly nodeId: string;
  readonly clock: Clock;
  /** The cipher in which every new key is installed. */
  readonly cipher: GossipCipher;
  /** The fingerprint of this node's own certificate. */
  readonly ownFingerprint: () => string | undefined;
  /** Whether a node is alive or suspect in the member list. */
  readonly isMember: (nodeId: string) => boolean;
  /** The keys in this node's options, if there are any. They never change. */
  readonly configured: Keyring | undefined;
  /**
   * For how many milliseconds the old key still decrypts after it was replaced by the unrelated key
   * of another part of the cluster.
   */
  readonly overlapMs: number;
}

/**
 * Holds the gossip keys and the list of expelled nodes, and merges what peers report into them. No
 * other class changes them. `ClusterSecurity` decides when to rotate the key.
 */
export class TrustStore {
  readonly #options: TrustStoreOptions;
  readonly #certificates: CertificateBook;
  readonly #expulsionLimit: ExpulsionLimit;
  readonly #listeners: ((change: TrustChange) => void)[] = [];
  #keyring: Keyring | undefined;
  /** When the newest key was created. */
  #madeAtMs = 0;
  /** When the current phase of the key rotation began on this node. */
  #phaseSinceMs = 0;
  #expulsions: readonly Expulsion[] = [];
  /** When the set of expelled nodes last changed, which makes a new gossip key necessary. */
  #exposedSinceMs = 0;
  #unsuccessfulRotations = 0;
  /**
   * The key that was in use when this node last learned of an expulsion. The expelled node may have
   * a copy of that key, even if the keyring claims to have been created after the expulsion.
   */
  #exposedKey: GossipKey | undefined;
  #ownRotationKey: GossipKey | undefined;

  constructor(options: TrustStoreOptions) {
    this.#options = options;
    this.#certificates = new CertificateBook(options.nodeId, options.ownFingerprint);
    this.#expulsionLimit = new ExpulsionLimit(options);
    if (options.configured) this.#setKeys(options.configured, 0);
  }

  get keys(): Keyring | undefined {
    return this.#keyring;
  }

  get expulsions(): readonly Expulsion[] {
    return this.#expulsions;
  }

  /** Milliseconds since the newest key was created. */
  get keyAgeMs(): number {
    return this.#keyring === undefined ? 0 : this.#options.clock.now() - this.#madeAtMs;
  }

  /** Milliseconds that the current key rotation has spent in its phase, or 0 without a rotation. */
  get unsettledMs(): number {
    return this.#keyring === undefined || this.#keyring.phase === 'settled'
      ? 0
      : this.#options.clock.now() - this.#phaseSinceMs;
  }

  /**
   * For how many milliseconds an expelled node may have known the current key, or 0 if the key is
   * safe.
   */
  get exposedMs(): number {
    const { keys } = this;
    if (keys === undefined || keys.isConfigured) return 0;
    const isExposed = this.#exposedKey !== undefined && isSameKey(keys.key, this.#exposedKey);
    if (!isExposed && keys.madeFor === coverOf(this.#expulsions)) return 0;
    return Math.max(1, this.#options.clock.now() - this.#exposedSinceMs);
  }

  /**
   * Each gossip key is created for a set of expelled nodes. This counts the new keys whose set
   * differed from this node's set, since the last expulsion or readmission. Such keys occur while
   * nodes disagree on who is expelled.
   */
  get unsuccessfulRotations(): number {
    return this.#unsuccessfulRotations;
  }

  /** Whether the newest key comes from a rotation that this node began. */
  get hasOwnKey(): boolean {
    return (
      this.#keyring !== undefined &&
      this.#ownRotationKey !== undefined &&
      isSameKey(this.#keyring.key, this.#ownRotationKey)
    );
  }

  /** Calls `listener` after every change. */
  subscribe(listener: (change: TrustChange) => void): void {
    this.#listeners.push(listener);
  }

  /** Returns the keys and expulsions to send to another node. */
  snapshot(): KeysAndExpulsions {
    return { keys: this.#keyring, keyAgeMs: this.keyAgeMs, expulsions: this.#expulsions };
  }

  /**
   * Returns the keys and expulsions to send in a request. A newly started node may have heard from
   * only one peer so far, and that peer may itself be expelled. The expulsions from that peer are
   * left out until a second peer has sent its list.
   */
  snapshotForCall(): KeysAndExpulsions {
    return { ...this.snapshot(), expulsions: this.#expulsionsWithout(this.#expulsionLimit.unconfirmed) };
  }

  /**
   * Returns what to send to a seed that has not been verified yet. That includes no key. Configured
   * keys are sent as hashes, so that the seed can compare them with its own.
   */
  snapshotForSeed(self: JoiningNode): KeysAndExpulsions {
    return { ...this.snapshotForCall(), keys: this.#hashedKeyringFor(self) };
  }

  /** Returns the keys, after creating the first key if there is none. */
  ensureKeys(): Keyring {
    this.#keyring ?? this.#setKeys(createKeyring(coverOf(this.#expulsions)), 0);
    return this.#keyring as Keyring;
  }

  /** Begins a key rotation, unless a rotation is already in progress. */
  beginRotation(): void {
    const keys = this.ensureKeys();
    if (keys.phase !== 'settled' || keys.isConfigured) return;
    this.#setKeys(beginRotation(keys, coverOf(this.#expulsions)), 0);
    this.#ownRotationKey = this.#keyring?.key;
  }

  /** Moves the current key rotation to its next phase. */
  advance(): void {
    const keys = this.ensureKeys();
    if (!keys.isConfigured && keys.phase !== 'settled') this.#setKeys(advance(keys), this.keyAgeMs);
  }

  /**
   * Checks that a peer's keys are compatible with this node's keys.
   * @throws RpcError `FAILED_PRECONDITION` when one of the two nodes has a configured key that the
   * other node lacks.
   */
  expectAgreement(theirs: Keyring | undefined): void {
    expectCanTalk(this.#options.configured, theirs);
  }

  /** Like {@link expectAgreement}, but for the hashed keys in a join request. */
  expectAgreementWithJoiningNode(hashed: Keyring | undefined, joiningNode: JoiningNode): void {
    expectCanTalk(this.#hashedKeyringFor(joiningNode), hashed);
  }

  /**
   * Merges a peer's keys and expulsions into this store. Expulsions above the rate limit of
   * {@link ExpulsionLimit} are not accepted.
   * @throws RpcError as {@link expectAgreement}.
   */
  adopt(
    theirs: KeysAndExpulsions,
    from: string,
    { isWaitingForSeed = false }: { readonly isWaitingForSeed?: boolean } = {},
  ): void {
    const formerKey = this.#keyring?.key;
    if (theirs.keys) this.expectAgreement(theirs.keys);
    const reportedExpulsions = this.#plausibleDecisions(theirs, from);
    const revokedNodeIds = this.#expulsionLimit.revokeFromExpelledPeer(reportedExpulsions, from);
    if (revokedNodeIds.length > 0) this.#setExpulsions(this.#expulsionsWithout(revokedNodeIds));
    const { accepted, rejected } = this.#expulsionLimit.filter(reportedExpulsions, {
      from,
      known: this.#expulsions,
      isWaitingForSeed,
    });
    const notYetExpelled = accepted.filter(({ nodeId }) => !this.isExpelled(nodeId));
    this.#mergeExpulsions(accepted);
    // Adopt the keys only after the expulsions. New keys are passed on at once, and must not reach
    // the node that they were created to exclude.
    this.adoptKeys(theirs);
    if (notYetExpelled.some(({ nodeId }) => this.isExpelled(nodeId))) this.#exposedKey = formerKey;
    if (rejected.length > 0) this.#notify({ kind: 'doubted', nodeIds: rejected.map(({ nodeId }) => nodeId), by: from });
  }

  /**
   * Adopts the keys and the whole list of expulsions from the first seed that accepts this node.
   * @throws RpcError as {@link expectAgreement}; `UNAVAILABLE` for a key that could never be
   * replaced.
   */
  adoptFromSeed(theirs: KeysAndExpulsions, from: string): void {
    const reportedExpulsions = this.#plausibleDecisions(theirs, from).map((expulsion) => ({
      ...expulsion,
      isConfirmed: false,
    }));
    const isExposed = reportedExpulsions.some(
      ({ nodeId, isExpelled }) => isExpelled && this.#certificates.of(nodeId).length > 0,
    );
    if (isExposed) this.#exposedKey = this.#keyring?.key;
    // If an expelled node called this node before the seed responded, it may know the current key,
    // or may even have chosen it. Take the seed's key then, so that the current key cannot become
    // the key of the cluster.
    if (theirs.keys) this.#adoptKeys(theirs.keys, theirs.keyAgeMs, { isForced: isExposed });
    this.#mergeExpulsions(reportedExpulsions);
  }

  /**
   * Adopts the keys of another node, if they are newer.
   * @throws RpcError as {@link expectAgreement}.
   */
  adoptKeys({ keys, keyAgeMs }: KeysAndExpulsions): void {
    if (keys) this.#adoptKeys(keys, keyAgeMs);
  }

  /** Whether this node has newer keys than `theirs`. */
  isAheadOf(theirs: Keyring): boolean {
    return this.#keyring !== undefined && !this.#keyring.isConfigured && compareKeyrings(this.#keyring, theirs) > 0;
  }

  /** Expels a node, or confirms its expulsion if another node has already decided it. */
  expel(nodeId: string, reason: string): void {
    const existingExpulsion = this.#expulsions.find((expulsion) => expulsion.isExpelled && expulsion.nodeId === nodeId);
    if (existingExpulsion) this.#mergeExpulsions([{ ...existingExpulsion, isConfirmed: true }]);
    else this.#recordDecision({ nodeId, isExpelled: true, reason });
  }

  /** Readmits an expelled node. Returns false if the node was not expelled. */
  readmit(nodeId: string): boolean {
    if (!this.isExpelled(nodeId)) return false;
    this.#recordDecision({ nodeId, isExpelled: false, reason: '' });
    return true;
  }

  /**
   * Records that the peer `by` has refused this node as expelled. The refusal is ignored if this
   * node knows a decision about itself that is at least as new, such as its readmission.
   */
  recordRefusal(expulsion: Pick<Expulsion, 'version' | 'reason'>, by: string): void {
    const decisionAboutSelf = this.#expulsions.find(({ nodeId }) => nodeId === this.#options.nodeId);
    if (!decisionAboutSelf || decisionAboutSelf.version < expulsion.version)
      this.#notify({ kind: 'refused', expulsion, by });
  }

  isExpelled(nodeId: string): boolean {
    return this.#expulsions.some((expulsion) => expulsion.isExpelled && expulsion.nodeId === nodeId);
  }

  /** Remembers the certificate that an admitted node showed, in case it is expelled later. */
  recordCertificate(nodeId: string, fingerprint: string): void {
    this.#certificates.record(nodeId, fingerprint);
  }

  #hashedKeyringFor({ nodeId, epoch }: JoiningNode): Keyring | undefined {
    const { configured } = this.#options;
    return configured && hashedKeyring(configured, `${epoch} ${nodeId}`);
  }

  #recordDecision(decision: Pick<Expulsion, 'nodeId' | 'isExpelled' | 'reason'>): void {
    const version = nextVersion(this.#expulsions, this.#options.clock.wallNow());
    this.#mergeExpulsions([{ ...decision, version, fingerprints: [], shared: [], isConfirmed: true }]);
  }

  /**
   * The highest key generation or expulsion version that is accepted. The limit is the wall clock
   * time, so it keeps growing and always leaves room for a higher value.
   *
   * A limit relative to this node's own counters would be unsafe. A malicious member could raise
   * those counters step by step, until no other node accepts them.
   */
  get #maxPlausibleCounter(): number {
    return this.#options.clock.wallNow();
  }

  /**
   * Filters the decisions that a peer reports. Drops decisions about the peer itself, because it
   * could readmit itself in advance, or expel itself and then choose the new key. Also drops
   * decisions about the operators' name `*`, and impossibly high versions.
   */
  #plausibleDecisions({ expulsions }: KeysAndExpulsions, from: string): readonly Expulsion[] {
    return expulsions.filter(
      ({ nodeId, version }) => nodeId !== from && nodeId !== ANY_NODE && version <= this.#maxPlausibleCounter,
    );
  }

  #expulsionsWithout(nodeIds: readonly string[]): readonly Expulsion[] {
    return this.#expulsions.filter(
      ({ nodeId, isExpelled, isConfirmed }) => !isExpelled || isConfirmed || !nodeIds.includes(nodeId),
    );
  }

  #mergeExpulsions(expulsions: readonly Expulsion[]): void {
    if (expulsions.length > 0) this.#setExpulsions(mergeExpulsions(this.#expulsions, expulsions));
  }

  #adoptKeys(theirs: Keyring, ageMs: number, { isForced = false } = {}): void {
    this.expectAgreement(theirs);
    const ownKeyring = this.#keyring;
    // A key with an impossible generation is normally ignored. But a node that has no key at all
    // cannot take part, so its join must fail.
    if (!ownKeyring && theirs.generation > this.#maxPlausibleCounter)
      throw new RpcError(
        'UNAVAILABLE',
        `The gossip key has an impossible generation, ${theirs.generation}: check the clock of this machine`,
      );
    if (ownKeyring?.isConfigured || theirs.generation > this.#maxPlausibleCounter) return;
    if (ownKeyring && !isForced && compareKeyrings(ownKeyring, theirs) >= 0) return;
    const oldEncryptingKey = ownKeyring && validKeys(ownKeyring)[0];
    this.#setKeys(theirs, ageMs);
    if (!oldEncryptingKey || validKeys(theirs).some((key) => isSameKey(key, oldEncryptingKey))) return;
    this.#keepDecrypting(oldEncryptingKey, theirs);
    this.#notify({ kind: 'keysReplaced' });
  }

  /**
   * Keeps decrypting with the old key for a while, because the nodes that shared it with this node
   * go on using it until they get the new key.
   */
  #keepDecrypting(old: GossipKey, keys: Keyring): void {
    const { cipher, clock, overlapMs } = this.#options;
    const [encryptingKey, secondKey] = validKeys(keys);
    if (secondKey !== undefined) return;
    cipher.use([encryptingKey, old]);
    const forgetOldKey = (): void => {
      if (this.#keyring === keys) cipher.use([encryptingKey]);
    };
    clock.schedule(overlapMs, forgetOldKey, { unref: true });
  }

  #setKeys(keys: Keyring, ageMs: number): void {
    const { clock, cipher } = this.#options;
    if (keys.generation !== this.#keyring?.generation && keys.madeFor !== coverOf(this.#expulsions))
      this.#unsuccessfulRotations++;
    this.#keyring = keys;
    this.#phaseSinceMs = clock.now();
    this.#madeAtMs = clock.now() - ageMs;
    cipher.use(validKeys(keys));
  }

  #setExpulsions(merged: readonly Expulsion[]): void {
    const previousByNodeId = new Map(this.#expulsions.map((expulsion) => [expulsion.nodeId, expulsion]));
    const previousHash = coverOf(this.#expulsions);
    const completedExpulsions = merged.map((expulsion) => this.#withCertificates(expulsion));
    if (JSON.stringify(completedExpulsions) === JSON.stringify(this.#expulsions)) return;
    this.#expulsions = completedExpulsions;
    if (coverOf(this.#expulsions) !== previousHash) this.#exposedSinceMs = this.#options.clock.now();
    for (const expulsion of this.#expulsions) {
      const { nodeId, isExpelled } = expulsion;
      const wasExpelled = previousByNodeId.get(nodeId)?.isExpelled;
      previousByNodeId.delete(nodeId);
      if (wasExpelled === isExpelled) continue;
      this.#unsuccessfulRotations = 0;
      if (isExpelled) this.#notify({ kind: 'expelled', expulsion });
      else if (wasExpelled) this.#notify({ kind: 'readmitted', nodeId });
    }
    // The remaining entries have vanished from the list, because they were revoked or the list was
    // full. Report them as readmitted, so that no component keeps treating them as expelled.
    for (const { nodeId, isExpelled } of previousByNodeId.values())
      if (isExpelled) this.#notify({ kind: 'readmitted', nodeId });
  }

  #notify(change: TrustChange): void {
    for (const listener of this.#listeners) listener(change);
  }

  /** Adds the certificates that the expelled node has presented to this node. */
  #withCertificates(expulsion: Expulsion): Expulsion {
    if (!expulsion.isExpelled) return expulsion;
    const locallyKnownExpulsion = { ...expulsion, fingerprints: this.#certificates.of(expulsion.nodeId), shared: [] };
    const mergedExpulsion = mergeExpulsion(expulsion, locallyKnownExpulsion);
    const sharedFingerprints = mergedExpulsion.fingerprints.filter((fingerprint) =>
      this.#certificates.isShownByOther(fingerprint, mergedExpulsion.nodeId),
    );
    return sharedFingerprints.length === 0
      ? mergedExpulsion
      : mergeExpulsion(mergedExpulsion, { ...mergedExpulsion, shared: sharedFingerprints });
  }
}

/** A node as its join request describes it. */
interface JoiningNode {
  readonly nodeId: string;
  readonly epoch: number;
}

function expectCanTalk(configured: Keyring | undefined, theirs: Keyring | undefined): void {
  if (!configured && !theirs?.isConfigured) return;
  if (configured && theirs?.isConfigured && canTalk(configured, theirs)) return;
  throw new RpcError(
    'FAILED_PRECONDITION',
    'The gossip keys of the two nodes differ: set the same gossipKey on all nodes, or on none',
  );
}
