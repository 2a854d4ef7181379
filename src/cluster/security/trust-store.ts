import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock } from '../../base/interfaces/environment.ts';
import { ANY_NODE } from '../../base/util/node-names.ts';
import { ExpulsionLimit } from './expulsion-limit.ts';
import {
  CertificateBook,
  coverOf,
  type Expulsion,
  findExpulsions,
  mergeExpulsion,
  mergeExpulsions,
  nextVersion,
} from './expulsions.ts';
import type { GossipCipher } from './gossip-cipher.ts';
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
} from './keyring.ts';
import type { KeysAndExpulsions } from './keys-and-expulsions.ts';

/** What changed in a {@link TrustStore}. */
export type TrustChange =
  /**
   * The keys of another side of the cluster replaced those of this side, whose other nodes need
   * them too.
   */
  | { readonly kind: 'keysReplaced' }
  | { readonly kind: 'expelled'; readonly expulsion: Expulsion }
  /** An expelled node may join again. */
  | { readonly kind: 'readmitted'; readonly nodeId: string }
  /** Another node expelled more nodes than this one follows without a second voucher. */
  | { readonly kind: 'doubted'; readonly nodeIds: readonly string[]; readonly by: string }
  /** Another node refused this one because of an expulsion that this one did not know of. */
  | { readonly kind: 'refused'; readonly expulsion: Pick<Expulsion, 'version' | 'reason'>; readonly by: string };

/** What a {@link TrustStore} needs. */
interface TrustStoreOptions {
  readonly nodeId: string;
  readonly clock: Clock;
  /** Gets every new key. */
  readonly cipher: GossipCipher;
  /** The fingerprint of this node's own certificate. */
  readonly ownFingerprint: () => string | undefined;
  /** Whether a node is alive or suspect in the view. */
  readonly isMember: (nodeId: string) => boolean;
  /** The keys in this node's options, if there are any. They never change. */
  readonly configured: Keyring | undefined;
  /**
   * How long the old key of this side still decrypts after the key of another side replaced it, in
   * milliseconds.
   */
  readonly overlapMs: number;
}

/**
 * The gossip keys and the expelled nodes that this node knows. Nothing else changes them;
 * `ClusterSecurity` decides when to rotate.
 */
export class TrustStore {
  readonly #options: TrustStoreOptions;
  readonly #certificates: CertificateBook;
  readonly #limit: ExpulsionLimit;
  readonly #listeners: ((change: TrustChange) => void)[] = [];
  #keys: Keyring | undefined;
  /** When the newest key was made, and when its present phase began here. */
  #madeAtMs = 0;
  #phaseSinceMs = 0;
  #expulsions: readonly Expulsion[] = [];
  /** Since when nodes are expelled for which the key was not replaced. */
  #exposedSinceMs = 0;
  #vainRotations = 0;
  /**
   * The key in use when this node last learned of an expulsion. The expelled node may have a copy,
   * regardless of `madeFor`.
   */
  #exposedKey: GossipKey | undefined;
  /** The key of the last rotation that began here. */
  #ownKey: GossipKey | undefined;

  constructor(options: TrustStoreOptions) {
    this.#options = options;
    this.#certificates = new CertificateBook(options.nodeId, options.ownFingerprint);
    this.#limit = new ExpulsionLimit(options);
    if (options.configured) this.#setKeys(options.configured, 0);
  }

  get keys(): Keyring | undefined {
    return this.#keys;
  }

  get expulsions(): readonly Expulsion[] {
    return this.#expulsions;
  }

  /** Milliseconds since the newest key was made. */
  get keyAgeMs(): number {
    return this.#keys === undefined ? 0 : this.#options.clock.now() - this.#madeAtMs;
  }

  /** Milliseconds that the rotation under way has spent in its phase; 0 without a rotation. */
  get unsettledMs(): number {
    return this.#keys === undefined || this.#keys.phase === 'settled'
      ? 0
      : this.#options.clock.now() - this.#phaseSinceMs;
  }

  /** Milliseconds for which an expelled node may have known the key; 0 when none does. */
  get exposedMs(): number {
    const { keys } = this;
    if (keys === undefined || keys.isConfigured) return 0;
    const isExposed = this.#exposedKey !== undefined && isSameKey(keys.key, this.#exposedKey);
    if (!isExposed && keys.madeFor === coverOf(this.#expulsions)) return 0;
    return Math.max(1, this.#options.clock.now() - this.#exposedSinceMs);
  }

  /**
   * How often the key was replaced since then, and not for the nodes that are expelled here: other
   * nodes expel others.
   */
  get vainRotations(): number {
    return this.#vainRotations;
  }

  /** Whether the newest key is from a rotation that began here. */
  get hasOwnKey(): boolean {
    return this.#keys !== undefined && this.#ownKey !== undefined && isSameKey(this.#keys.key, this.#ownKey);
  }

  /** Calls `listener` after every change. */
  subscribe(listener: (change: TrustChange) => void): void {
    this.#listeners.push(listener);
  }

  /** What other nodes get. */
  snapshot(): KeysAndExpulsions {
    return { keys: this.#keys, keyAgeMs: this.keyAgeMs, expulsions: this.#expulsions };
  }

  /** What other nodes get when this one calls them, and so has not heard their list yet. */
  snapshotForCall(): KeysAndExpulsions {
    return { ...this.snapshot(), expulsions: this.#without(this.#limit.unconfirmed) };
  }

  /**
   * What a seed gets before it has shown who it is: no key, and only hashes of configured ones,
   * which must be compared.
   */
  snapshotForSeed(self: Newcomer): KeysAndExpulsions {
    return { ...this.snapshotForCall(), keys: this.#hashedFor(self) };
  }

  /** Returns the keys, and makes the first one if there is none. */
  ensureKeys(): Keyring {
    this.#keys ?? this.#setKeys(createKeyring(coverOf(this.#expulsions)), 0);
    return this.#keys as Keyring;
  }

  /** Begins a rotation unless one is under way. */
  beginRotation(): void {
    const keys = this.ensureKeys();
    if (keys.phase !== 'settled' || keys.isConfigured) return;
    this.#setKeys(beginRotation(keys, coverOf(this.#expulsions)), 0);
    this.#ownKey = this.#keys?.key;
  }

  /** Takes the next step of the rotation under way. */
  advance(): void {
    const keys = this.ensureKeys();
    if (!keys.isConfigured && keys.phase !== 'settled') this.#setKeys(advance(keys), this.keyAgeMs);
  }

  /**
   * @throws RpcError `FAILED_PRECONDITION` when one of the two nodes has a configured key that the
   * other one cannot read.
   */
  expectAgreement(theirs: Keyring | undefined): void {
    expectCanTalk(this.#options.configured, theirs);
  }

  /** Like {@link expectAgreement}, for the keys in a {@link snapshotForSeed}. */
  expectAgreementWithNewcomer(hashed: Keyring | undefined, newcomer: Newcomer): void {
    expectCanTalk(this.#hashedFor(newcomer), hashed);
  }

  /**
   * Adopts what another node knows and this one does not. It need not follow all expulsions.
   * @throws RpcError as {@link expectAgreement}.
   */
  adopt(
    theirs: KeysAndExpulsions,
    from: string,
    { isWaitingForSeed = false }: { readonly isWaitingForSeed?: boolean } = {},
  ): void {
    const formerKey = this.#keys?.key;
    if (theirs.keys) this.expectAgreement(theirs.keys);
    const told = this.#believable(theirs, from);
    const lies = this.#limit.takeBack(told, from);
    if (lies.length > 0) this.#setExpulsions(this.#without(lies));
    const { followed, doubted } = this.#limit.weigh(told, { from, known: this.#expulsions, isWaitingForSeed });
    const admitted = followed.filter(({ nodeId }) => !this.isExpelled(nodeId));
    this.#follow(followed);
    // Only now: new keys are passed on at once, and must not reach a node that they were made to
    // exclude.
    this.adoptKeys(theirs);
    if (admitted.some(({ nodeId }) => this.isExpelled(nodeId))) this.#exposedKey = formerKey;
    if (doubted.length > 0) this.#notify({ kind: 'doubted', nodeIds: doubted.map(({ nodeId }) => nodeId), by: from });
  }

  /**
   * Adopts all that the seed of a newcomer knows about other nodes. @throws RpcError as
   * {@link expectAgreement}; `UNAVAILABLE` for a key that could never be replaced.
   */
  adoptFromSeed(theirs: KeysAndExpulsions, from: string): void {
    const told = this.#believable(theirs, from).map((expulsion) => ({ ...expulsion, isVouchedFor: false }));
    const isExposed = told.some(({ nodeId, isExpelled }) => isExpelled && this.#certificates.of(nodeId).length > 0);
    if (isExposed) this.#exposedKey = this.#keys?.key;
    // An expelled node came first, and may even have chosen the present key. That must not become
    // the key of the cluster.
    if (theirs.keys) this.#adoptKeys(theirs.keys, theirs.keyAgeMs, { isForced: isExposed });
    this.#follow(told);
  }

  /**
   * Adopts the keys of another node, if they are newer. @throws RpcError as
   * {@link expectAgreement}.
   */
  adoptKeys({ keys, keyAgeMs }: KeysAndExpulsions): void {
    if (keys) this.#adoptKeys(keys, keyAgeMs);
  }

  /** Whether this node has newer keys than another one. */
  isAheadOf(theirs: Keyring): boolean {
    return this.#keys !== undefined && !this.#keys.isConfigured && compareKeyrings(this.#keys, theirs) > 0;
  }

  /** Expels a node, or vouches for the expulsion that another node decided. */
  expel(nodeId: string, reason: string): void {
    const held = this.#expulsions.find((expulsion) => expulsion.isExpelled && expulsion.nodeId === nodeId);
    if (held) this.#follow([{ ...held, isVouchedFor: true }]);
    else this.#decide({ nodeId, isExpelled: true, reason });
  }

  /** Returns false when the node was not expelled. */
  readmit(nodeId: string): boolean {
    if (!this.isExpelled(nodeId)) return false;
    this.#decide({ nodeId, isExpelled: false, reason: '' });
    return true;
  }

  /**
   * The node named `by` refused this one because of an expulsion, which may be older than its
   * readmission.
   */
  noteRefusal(expulsion: Pick<Expulsion, 'version' | 'reason'>, by: string): void {
    const known = this.#expulsions.find(({ nodeId }) => nodeId === this.#options.nodeId);
    if (!known || known.version < expulsion.version) this.#notify({ kind: 'refused', expulsion, by });
  }

  isExpelled(nodeId: string): boolean {
    return this.#expulsions.some((expulsion) => expulsion.isExpelled && expulsion.nodeId === nodeId);
  }

  /** The expulsions that may bar a peer, by its name or its certificate. */
  findExpulsions(peer: {
    readonly nodeId: string | undefined;
    readonly fingerprint: string | undefined;
  }): readonly Expulsion[] {
    return findExpulsions(this.#expulsions, peer);
  }

  /** Remembers the certificate that an admitted node showed, in case it is expelled later. */
  noteCertificate(nodeId: string, fingerprint: string): void {
    this.#certificates.note(nodeId, fingerprint);
  }

  #hashedFor({ nodeId, epoch }: Newcomer): Keyring | undefined {
    const { configured } = this.#options;
    return configured && hashedKeyring(configured, `${epoch} ${nodeId}`);
  }

  #decide(decision: Pick<Expulsion, 'nodeId' | 'isExpelled' | 'reason'>): void {
    const version = nextVersion(this.#expulsions, this.#options.clock.wallNow());
    this.#follow([{ ...decision, version, fingerprints: [], shared: [], isVouchedFor: true }]);
  }

  /**
   * The highest generation or version that is believed. It grows with the time, so there is always
   * room above it. A limit relative to this node's own counters would let a member raise them step
   * by step, until no other node believes them.
   */
  get #maxCounter(): number {
    return this.#options.clock.wallNow();
  }

  /**
   * Nothing that a node says about itself: it could readmit itself in advance, or expel itself and
   * choose the key that is made for that. Nothing about the name under which operators call.
   */
  #believable({ expulsions }: KeysAndExpulsions, from: string): readonly Expulsion[] {
    return expulsions.filter(
      ({ nodeId, version }) => nodeId !== from && nodeId !== ANY_NODE && version <= this.#maxCounter,
    );
  }

  /** The list without the expulsions of these nodes, unless this node vouches for them. */
  #without(nodeIds: readonly string[]): readonly Expulsion[] {
    return this.#expulsions.filter(
      ({ nodeId, isExpelled, isVouchedFor }) => !isExpelled || isVouchedFor || !nodeIds.includes(nodeId),
    );
  }

  #follow(expulsions: readonly Expulsion[]): void {
    if (expulsions.length > 0) this.#setExpulsions(mergeExpulsions(this.#expulsions, expulsions));
  }

  #adoptKeys(theirs: Keyring, ageMs: number, { isForced = false } = {}): void {
    this.expectAgreement(theirs);
    const ours = this.#keys;
    // Without a key this node cannot take part, so its join must fail.
    if (!ours && theirs.generation > this.#maxCounter)
      throw new RpcError(
        'UNAVAILABLE',
        `The gossip key has an impossible generation, ${theirs.generation}: check the clock of this machine`,
      );
    if (ours?.isConfigured || theirs.generation > this.#maxCounter) return;
    if (ours && !isForced && compareKeyrings(ours, theirs) >= 0) return;
    const old = ours && validKeys(ours)[0];
    this.#setKeys(theirs, ageMs);
    if (!old || validKeys(theirs).some((key) => isSameKey(key, old))) return;
    this.#keepDecrypting(old, theirs);
    this.#notify({ kind: 'keysReplaced' });
  }

  /** The other nodes of this side use the old key until they get the new one. */
  #keepDecrypting(old: GossipKey, keys: Keyring): void {
    const { cipher, clock, overlapMs } = this.#options;
    const [encrypting, other] = validKeys(keys);
    if (other !== undefined) return;
    cipher.use([encrypting, old]);
    const forget = (): void => {
      if (this.#keys === keys) cipher.use([encrypting]);
    };
    clock.schedule(overlapMs, forget, { unref: true });
  }

  #setKeys(keys: Keyring, ageMs: number): void {
    const { clock, cipher } = this.#options;
    if (keys.generation !== this.#keys?.generation && keys.madeFor !== coverOf(this.#expulsions)) this.#vainRotations++;
    this.#keys = keys;
    this.#phaseSinceMs = clock.now();
    this.#madeAtMs = clock.now() - ageMs;
    cipher.use(validKeys(keys));
  }

  #setExpulsions(merged: readonly Expulsion[]): void {
    const before = new Map(this.#expulsions.map((expulsion) => [expulsion.nodeId, expulsion]));
    const cover = coverOf(this.#expulsions);
    const completed = merged.map((expulsion) => this.#withCertificates(expulsion));
    if (JSON.stringify(completed) === JSON.stringify(this.#expulsions)) return;
    this.#expulsions = completed;
    if (coverOf(this.#expulsions) !== cover) this.#exposedSinceMs = this.#options.clock.now();
    for (const expulsion of this.#expulsions) {
      const { nodeId, isExpelled } = expulsion;
      const wasExpelled = before.get(nodeId)?.isExpelled;
      before.delete(nodeId);
      if (wasExpelled === isExpelled) continue;
      this.#vainRotations = 0;
      if (isExpelled) this.#notify({ kind: 'expelled', expulsion });
      else if (wasExpelled) this.#notify({ kind: 'readmitted', nodeId });
    }
    // They were taken back, or the list was full: no part of this node may go on treating them as
    // expelled.
    for (const { nodeId, isExpelled } of before.values()) if (isExpelled) this.#notify({ kind: 'readmitted', nodeId });
  }

  #notify(change: TrustChange): void {
    for (const listener of this.#listeners) listener(change);
  }

  /** Adds the certificates that the expelled node showed here. */
  #withCertificates(expulsion: Expulsion): Expulsion {
    if (!expulsion.isExpelled) return expulsion;
    const known = { ...expulsion, fingerprints: this.#certificates.of(expulsion.nodeId), shared: [] };
    const own = mergeExpulsion(expulsion, known);
    const shared = own.fingerprints.filter((fingerprint) => this.#certificates.isShownByOther(fingerprint, own.nodeId));
    return shared.length === 0 ? own : mergeExpulsion(own, { ...own, shared });
  }
}

/** A node as its join request describes it. */
interface Newcomer {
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
