import type { Clock } from '../../base/interfaces/environment.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { type Expulsion, MAX_EXPELLED } from './expulsions.ts';

/** The expulsions that a peer has reported, split by whether the local node accepts them. */
interface Weighed {
  readonly followed: readonly Expulsion[];
  /** Expulsions that are not accepted until a second node confirms them, or until the next hour. */
  readonly doubted: readonly Expulsion[];
}

/** The dependencies of an {@link ExpulsionLimit}. */
interface ExpulsionLimitOptions {
  readonly nodeId: string;
  readonly clock: Pick<Clock, 'now'>;
  readonly isMember: (nodeId: string) => boolean;
}

/** The peer that reports expulsions, and the state of the local node at that time. */
interface Situation {
  readonly from: string;
  /** The expulsions and readmissions that the local node has already accepted. */
  readonly known: readonly Expulsion[];
  readonly isWaitingForSeed: boolean;
}

/**
 * A rate limit on the expulsions that a node accepts from its peers, so that one malicious member
 * cannot expel (ban) all other members.
 *
 * A node accepts two expulsions an hour from any source. It accepts further expulsions only if two
 * nodes confirm them. A node confirms an expulsion if `expel()` was called on it, or if two other
 * nodes confirm it. So an honest node confirms a false expulsion only if two members are malicious.
 *
 * Different rules apply during the first ten minutes of a node:
 * - The node does not know yet whether a caller was expelled. So while it waits for its seeds, it
 *   accepts no expulsion that only one peer reports.
 * - The node has to catch up on old expulsions, and the nodes that confirmed them may be gone. So
 *   an expulsion that two peers listed at their first contact does not count against the limit,
 *   unless it is about a current member. An expelled caller could use up the limit in order to
 *   stay, so one more expulsion is allowed if three peers listed the caller as expelled.
 * - The first caller of a node without seeds may be an expelled node. So the node does not pass on
 *   that caller's expulsions until it has heard from a second peer, and revokes them if the second
 *   peer lists the caller as expelled.
 */
export class ExpulsionLimit {
  readonly #options: ExpulsionLimitOptions;
  readonly #newUntilMs: number;
  /** For each peer, the decisions that it confirmed in its latest message. */
  readonly #vouched = new Map<string, readonly Expulsion[]>();
  /**
   * For each peer, the expulsions that it listed at its first contact. Filled only during the local
   * node's first ten minutes.
   */
  readonly #firstHeld = new Map<string, ReadonlySet<string>>();
  /** The unconfirmed expulsions that were accepted, and that count against the hourly limit. */
  #taken: readonly Taken[] = [];
  /**
   * The versions of the expulsions that were rejected because of the limit, by node id. They are
   * not accepted in the next hour either from a peer that merely passes them on. Otherwise the lies
   * of a malicious member would keep spreading after it is gone.
   */
  readonly #doubted = new Map<string, number>();

  constructor(options: ExpulsionLimitOptions) {
    this.#options = options;
    this.#newUntilMs = options.clock.now() + NEW_FOR_MS;
  }

  /**
   * Splits the decisions that a peer has reported into those to accept and the rejected expulsions.
   */
  weigh(told: readonly Expulsion[], situation: Situation): Weighed {
    const { from, known } = situation;
    // Forget the confirmations of expelled nodes. Otherwise any member that turns malicious later
    // would already have the second confirmation that it needs.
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
      // Ignore a readmission of a node that is not listed here. Its only effect would be to make
      // that node harder to expel.
      else if (isNew || own !== undefined) followed.push({ ...expulsion, isVouchedFor });
    }
    // Do not remember rejections while waiting for a seed. Those expulsions are only postponed, and
    // may be accepted later.
    if (situation.isWaitingForSeed && this.#isNew) return { followed, doubted };
    for (const { nodeId, version } of doubted)
      keepRecent(this.#doubted, {
        key: nodeId,
        value: Math.max(version, this.#doubted.get(nodeId) ?? 0),
        limit: MAX_DOUBTED,
      });
    return { followed, doubted };
  }

  /** The nodes that are expelled here only because the first and only peer so far has said so. */
  get unconfirmed(): readonly string[] {
    return this.#isNew && this.#firstHeld.size === 1 ? this.#taken.map(({ expulsion }) => expulsion.nodeId) : [];
  }

  /**
   * Revokes the expulsions that a new node has accepted from a peer that turns out to be expelled
   * itself, according to the first message of the peer `from`. Returns the nodes that are no longer
   * expelled. Call this before {@link filter}.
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
   * Whether the local node, or two peers, confirm this expulsion or readmission. If the local node
   * holds the opposite decision, only confirmations with a newer version count.
   */
  #isVouchedFor({ nodeId, isExpelled }: Expulsion, held: Expulsion | undefined): boolean {
    const isHeld = held?.isExpelled === isExpelled;
    if (isHeld && held.isVouchedFor) return true;
    const minVersion = held === undefined || isHeld ? 0 : held.version + 1;
    const isSame = (other: Expulsion): boolean =>
      other.nodeId === nodeId && other.isExpelled === isExpelled && other.version >= minVersion;
    return [...this.#vouched.values()].filter((vouched) => vouched.some(isSame)).length >= VOUCHERS;
  }

  /**
   * Decides whether to accept an unconfirmed expulsion, and counts it against the hourly limit. A
   * node never accepts its own expulsion without confirmation.
   */
  #takeOne(expulsion: Expulsion, { from, known, isWaitingForSeed }: Situation): boolean {
    const { nodeId, version, isVouchedFor } = expulsion;
    const { clock, isMember } = this.#options;
    if (nodeId === this.#options.nodeId) return false;
    const taken = { expulsion, from, atMs: clock.now(), wasMember: isMember(nodeId) };
    // Unconfirmed expulsions may fill only half of the list, so that confirmed expulsions always
    // fit.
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
   * Whether an expulsion is exempt from the limit, because two peers listed it at their first
   * contact. The expulsion of a current member is never exempt, because one of the two peers may be
   * malicious, and the other may merely have believed it.
   */
  #isFree({ expulsion, wasMember }: Taken): boolean {
    return !wasMember && this.#holdersOf(expulsion) >= VOUCHERS;
  }

  #holdersOf(expulsion: Expulsion): number {
    const key = keyOf(expulsion);
    return [...this.#firstHeld.values()].filter((held) => held.has(key)).length;
  }
}

/** An expulsion that was accepted although fewer than two nodes had confirmed it. */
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
/** How many expulsions a node accepts per hour although fewer than two nodes confirm them. */
const MAX_FOLLOWED = 2;
const PERIOD_MS = 3_600_000;
/**
 * How long a node counts as new. This is enough time to meet its cluster. The node cannot wait for
 * its seeds forever, because they may be gone permanently.
 */
const NEW_FOR_MS = 600_000;
/** The most peers whose reports are remembered. Far fewer take part in expelling one node. */
const MAX_TELLERS = 256;
const MAX_DOUBTED = 4_096;
