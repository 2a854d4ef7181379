import type { Clock } from '../../base/interfaces/environment.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { type Expulsion, MAX_EXPELLED } from './expulsions.ts';

/** What other nodes decided, as {@link ExpulsionLimit} sees it. */
interface Weighed {
  readonly followed: readonly Expulsion[];
  /** Expulsions that wait for a second node to vouch for them, or for the next hour. */
  readonly doubted: readonly Expulsion[];
}

/** What an {@link ExpulsionLimit} needs. */
interface ExpulsionLimitOptions {
  readonly nodeId: string;
  readonly clock: Pick<Clock, 'now'>;
  readonly isMember: (nodeId: string) => boolean;
}

/** Who tells of expulsions, and where this node stands. */
interface Situation {
  readonly from: string;
  /** What this node follows already. */
  readonly known: readonly Expulsion[];
  readonly isWaitingForSeed: boolean;
}

/**
 * Decides which expulsions a node follows when others tell it of them, so that one bad member
 * cannot expel the rest.
 *
 * A node follows two expulsions an hour without asking from where they come. It follows any further
 * one when two nodes vouch for it. A node vouches for what was decided on it, and for what two
 * others vouch for; so at least one of the two is honest, or both are bad.
 *
 * The first minutes of a node are different:
 * - It does not know whether a caller was expelled. While it waits for its seeds, one node's word
 *   is not enough.
 * - It has to catch up, and the nodes that vouched may be gone. So what two nodes held when it
 *   first heard them does not count against the limit, unless it is about a member. An expelled
 *   caller could use up the limit to stay, so there is room for one more if three nodes held its
 *   expulsion.
 * - The first caller of a node without seeds may be an expelled one. So the node keeps that
 *   caller's word to itself until it has heard another node, and takes it back if that one has
 *   expelled the caller.
 */
export class ExpulsionLimit {
  readonly #options: ExpulsionLimitOptions;
  readonly #newUntilMs: number;
  /** What each node vouched for last. */
  readonly #vouched = new Map<string, readonly Expulsion[]>();
  /** What each node held when this one, while new, first heard it. */
  readonly #firstHeld = new Map<string, ReadonlySet<string>>();
  /** What counts against the limit. */
  #taken: readonly Taken[] = [];
  /**
   * The versions of expulsions that were above the limit. If hearsay were enough in the next hour,
   * a bad member's lies would go on spreading without it.
   */
  readonly #doubted = new Map<string, number>();

  constructor(options: ExpulsionLimitOptions) {
    this.#options = options;
    this.#newUntilMs = options.clock.now() + NEW_FOR_MS;
  }

  /** Splits what a node told into what this node follows and the expulsions that it doubts. */
  weigh(told: readonly Expulsion[], situation: Situation): Weighed {
    const { from, known } = situation;
    // Otherwise any later bad member would have a second voucher.
    for (const { nodeId, isExpelled } of known) if (isExpelled) this.#vouched.delete(nodeId);
    this.#note(from, told);
    const held = new Map(known.map((expulsion) => [expulsion.nodeId, expulsion]));
    const followed: Expulsion[] = [];
    const doubted: Expulsion[] = [];
    for (const expulsion of told) {
      const own = held.get(expulsion.nodeId);
      const isVouchedFor = this.#isVouchedFor(expulsion, own);
      const isNew = expulsion.isExpelled && !own?.isExpelled && expulsion.version >= (own?.version ?? 0);
      if (isNew && !isVouchedFor && !this.#takeOne(expulsion, situation)) doubted.push(expulsion);
      // The readmission of a node that was not expelled would only make it harder to expel.
      else if (isNew || own !== undefined) followed.push({ ...expulsion, isVouchedFor });
    }
    // What is only put off until a seed answers may be followed later.
    if (situation.isWaitingForSeed && this.#isNew) return { followed, doubted };
    for (const { nodeId, version } of doubted)
      keepRecent(this.#doubted, {
        key: nodeId,
        value: Math.max(version, this.#doubted.get(nodeId) ?? 0),
        limit: MAX_DOUBTED,
      });
    return { followed, doubted };
  }

  /** The nodes that are expelled here on the word of the only node heard so far. */
  get unconfirmed(): readonly string[] {
    return this.#isNew && this.#firstHeld.size === 1 ? this.#taken.map(({ expulsion }) => expulsion.nodeId) : [];
  }

  /**
   * To be called before {@link weigh}. Returns the nodes that were expelled here on the word of a
   * node which `from`, heard for the first time, has expelled.
   */
  takeBack(told: readonly Expulsion[], from: string): readonly string[] {
    if (!this.#isNew || this.#firstHeld.has(from)) return [];
    const isTold = (name: string): boolean => told.some(({ nodeId, isExpelled }) => isExpelled && nodeId === name);
    const lies = this.#taken.filter((taken) => isTold(taken.from) && !isTold(taken.expulsion.nodeId));
    this.#taken = this.#taken.filter((taken) => !lies.includes(taken));
    return lies.map(({ expulsion }) => expulsion.nodeId);
  }

  get #isNew(): boolean {
    return this.#options.clock.now() < this.#newUntilMs;
  }

  #note(from: string, told: readonly Expulsion[]): void {
    if (!this.#isNew) this.#firstHeld.clear();
    else if (!this.#firstHeld.has(from) && this.#firstHeld.size < MAX_TELLERS)
      this.#firstHeld.set(from, new Set(told.filter(({ isExpelled }) => isExpelled).map(keyOf)));
    const vouched = told.filter(({ isVouchedFor }) => isVouchedFor);
    this.#vouched.delete(from);
    if (vouched.length > 0) this.#vouched.set(from, vouched);
    const [oldest] = this.#vouched.keys();
    if (this.#vouched.size > MAX_TELLERS && oldest !== undefined) this.#vouched.delete(oldest);
  }

  /**
   * Whether this node, or two others, vouch for this decision about a node. Older ones than the
   * opposite that is held do not count.
   */
  #isVouchedFor({ nodeId, isExpelled }: Expulsion, held: Expulsion | undefined): boolean {
    const isHeld = held?.isExpelled === isExpelled;
    if (isHeld && held.isVouchedFor) return true;
    const minVersion = held === undefined || isHeld ? 0 : held.version + 1;
    const isSame = (other: Expulsion): boolean =>
      other.nodeId === nodeId && other.isExpelled === isExpelled && other.version >= minVersion;
    return [...this.#vouched.values()].filter((vouched) => vouched.some(isSame)).length >= VOUCHERS;
  }

  /** Whether this node still follows an expulsion without vouchers. Never its own. */
  #takeOne(expulsion: Expulsion, { from, known, isWaitingForSeed }: Situation): boolean {
    const { nodeId, version, isVouchedFor } = expulsion;
    const { clock, isMember } = this.#options;
    if (nodeId === this.#options.nodeId) return false;
    const taken = { expulsion, from, atMs: clock.now(), wasMember: isMember(nodeId) };
    // The other half of the list stays free for what two nodes vouch for.
    if (known.filter((other) => other.isExpelled && !other.isVouchedFor).length >= MAX_EXPELLED) return false;
    if (this.#isFree(taken)) return true;
    const isHearsay = !isVouchedFor && version <= (this.#doubted.get(nodeId) ?? -1);
    if ((isHearsay || (isWaitingForSeed && this.#isNew)) && this.#holdersOf(expulsion) < VOUCHERS) return false;
    this.#taken = this.#taken.filter((other) => taken.atMs - other.atMs < PERIOD_MS && !this.#isFree(other));
    const isIntruder = this.#firstHeld.has(nodeId) && this.#holdersOf(expulsion) > VOUCHERS;
    if (this.#taken.length >= MAX_FOLLOWED + Number(isIntruder)) return false;
    this.#taken = [...this.#taken, taken];
    return true;
  }

  /**
   * Members always count, because one of the two nodes may be bad, and the other one may have
   * believed it.
   */
  #isFree({ expulsion, wasMember }: Taken): boolean {
    return !wasMember && this.#holdersOf(expulsion) >= VOUCHERS;
  }

  #holdersOf(expulsion: Expulsion): number {
    const key = keyOf(expulsion);
    return [...this.#firstHeld.values()].filter((held) => held.has(key)).length;
  }
}

/** An expulsion that was followed without vouchers. */
interface Taken {
  readonly expulsion: Expulsion;
  readonly from: string;
  readonly atMs: number;
  readonly wasMember: boolean;
}

function keyOf({ nodeId, version }: Expulsion): string {
  return `${version} ${nodeId}`;
}

const VOUCHERS = 2;
/** Expulsions that a node follows in a period although fewer than two nodes vouch for them. */
const MAX_FOLLOWED = 2;
const PERIOD_MS = 3_600_000;
/**
 * Time enough for a node to meet its cluster. Its seeds may be gone for good, so it cannot wait for
 * ever.
 */
const NEW_FOR_MS = 600_000;
/** More than take part in expelling one node. */
const MAX_TELLERS = 256;
const MAX_DOUBTED = 4_096;
