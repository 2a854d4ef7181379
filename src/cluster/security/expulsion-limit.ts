import type { Clock } from '../../base/interfaces/environment.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { type Expulsion, MAX_EXPELLED } from './expulsions.ts';

/** The expulsions that a peer has reported, split by whether the local node accepts them. */
interface FilteredExpulsions {
  readonly accepted: readonly Expulsion[];
  /** Expulsions that are not accepted until a second node confirms them, or until the next hour. */
  readonly rejected: readonly Expulsion[];
}

/** The dependencies of an {@link ExpulsionLimit}. */
interface ExpulsionLimitOptions {
  readonly nodeId: string;
  readonly clock: Pick<Clock, 'now'>;
  readonly isMember: (nodeId: string) => boolean;
}

/** The peer that reports expulsions, and the state of the local node at that time. */
interface ExpulsionReportContext {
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
  readonly #confirmations = new Map<string, readonly Expulsion[]>();
  /**
   * For each peer, the expulsions that it listed at its first contact. Filled only during the local
   * node's first ten minutes.
   */
  readonly #firstReports = new Map<string, ReadonlySet<string>>();
  /** The unconfirmed expulsions that were accepted, and that count against the hourly limit. */
  #countedExpulsions: readonly CountedExpulsion[] = [];
  /**
   * The versions of the expulsions that were rejected because of the hourly limit, by node id. When
   * the limit resets, such an expulsion is still rejected if a peer merely passes it on. Otherwise
   * the lies of a malicious member would keep spreading after it is gone.
   */
  readonly #rejectedVersions = new Map<string, number>();

  constructor(options: ExpulsionLimitOptions) {
    this.#options = options;
    this.#newUntilMs = options.clock.now() + NEW_FOR_MS;
  }

  /**
   * Splits the decisions that a peer has reported into those to accept and the rejected expulsions.
   */
  filter(reported: readonly Expulsion[], context: ExpulsionReportContext): FilteredExpulsions {
    const { from, known } = context;
    // Forget the confirmations that expelled nodes have given. Two confirmations make an expulsion
    // valid, so a single malicious member could otherwise combine its own with such a leftover.
    for (const { nodeId, isExpelled } of known) if (isExpelled) this.#confirmations.delete(nodeId);
    this.#recordReport(from, reported);
    const knownByNodeId = new Map(known.map((expulsion) => [expulsion.nodeId, expulsion]));
    const acceptedExpulsions: Expulsion[] = [];
    const rejectedExpulsions: Expulsion[] = [];
    for (const expulsion of reported) {
      const knownExpulsion = knownByNodeId.get(expulsion.nodeId);
      const isConfirmed = this.#isConfirmed(expulsion, knownExpulsion);
      const isNewExpulsion =
        expulsion.isExpelled && !knownExpulsion?.isExpelled && expulsion.version >= (knownExpulsion?.version ?? 0);
      if (isNewExpulsion && !isConfirmed && !this.#tryAccept(expulsion, context)) rejectedExpulsions.push(expulsion);
      // Ignore a readmission of a node that is not listed here. Its only effect would be to make
      // that node harder to expel.
      else if (isNewExpulsion || knownExpulsion !== undefined) acceptedExpulsions.push({ ...expulsion, isConfirmed });
    }
    // Do not remember rejections while waiting for a seed. Those expulsions are only postponed, and
    // may be accepted later.
    if (context.isWaitingForSeed && this.#isNewNode)
      return { accepted: acceptedExpulsions, rejected: rejectedExpulsions };
    for (const { nodeId, version } of rejectedExpulsions)
      keepRecent(this.#rejectedVersions, {
        key: nodeId,
        value: Math.max(version, this.#rejectedVersions.get(nodeId) ?? 0),
        limit: MAX_REJECTED_VERSIONS,
      });
    return { accepted: acceptedExpulsions, rejected: rejectedExpulsions };
  }

  /** The nodes that are expelled here only because the first and only peer so far has said so. */
  get unconfirmed(): readonly string[] {
    return this.#isNewNode && this.#firstReports.size === 1
      ? this.#countedExpulsions.map(({ expulsion }) => expulsion.nodeId)
      : [];
  }

  /**
   * A newly started node may have accepted expulsions from a peer that was itself expelled. If the
   * first message of the peer `from` reveals that, this method revokes those expulsions. Returns
   * the nodes that are no longer expelled. Call this before {@link filter}.
   */
  revokeFromExpelledPeer(reported: readonly Expulsion[], from: string): readonly string[] {
    if (!this.#isNewNode || this.#firstReports.has(from)) return [];
    const isReportedExpelled = (name: string): boolean =>
      reported.some(({ nodeId, isExpelled }) => isExpelled && nodeId === name);
    const revokedExpulsions = this.#countedExpulsions.filter(
      (counted) => isReportedExpelled(counted.from) && !isReportedExpelled(counted.expulsion.nodeId),
    );
    this.#countedExpulsions = this.#countedExpulsions.filter((counted) => !revokedExpulsions.includes(counted));
    return revokedExpulsions.map(({ expulsion }) => expulsion.nodeId);
  }

  get #isNewNode(): boolean {
    return this.#options.clock.now() < this.#newUntilMs;
  }

  #recordReport(from: string, reported: readonly Expulsion[]): void {
    if (!this.#isNewNode) this.#firstReports.clear();
    else if (!this.#firstReports.has(from) && this.#firstReports.size < MAX_REPORTERS)
      this.#firstReports.set(from, new Set(reported.filter(({ isExpelled }) => isExpelled).map(expulsionKey)));
    const confirmedExpulsions = reported.filter(({ isConfirmed }) => isConfirmed);
    this.#confirmations.delete(from);
    if (confirmedExpulsions.length > 0) this.#confirmations.set(from, confirmedExpulsions);
    const [oldestReporter] = this.#confirmations.keys();
    if (this.#confirmations.size > MAX_REPORTERS && oldestReporter !== undefined)
      this.#confirmations.delete(oldestReporter);
  }

  /**
   * Whether the local node, or two peers, confirm this expulsion or readmission. If the local node
   * holds the opposite decision, only confirmations with a newer version count.
   */
  #isConfirmed({ nodeId, isExpelled }: Expulsion, knownDecision: Expulsion | undefined): boolean {
    const isAlreadyKnown = knownDecision?.isExpelled === isExpelled;
    if (isAlreadyKnown && knownDecision.isConfirmed) return true;
    const minVersion = knownDecision === undefined || isAlreadyKnown ? 0 : knownDecision.version + 1;
    const isSameDecision = (other: Expulsion): boolean =>
      other.nodeId === nodeId && other.isExpelled === isExpelled && other.version >= minVersion;
    return (
      [...this.#confirmations.values()].filter((confirmed) => confirmed.some(isSameDecision)).length >=
      REQUIRED_CONFIRMATIONS
    );
  }

  /**
   * Decides whether to accept an unconfirmed expulsion, and counts it against the hourly limit. A
   * node never accepts its own expulsion without confirmation.
   */
  #tryAccept(expulsion: Expulsion, { from, known, isWaitingForSeed }: ExpulsionReportContext): boolean {
    const { nodeId, version, isConfirmed } = expulsion;
    const { clock, isMember } = this.#options;
    if (nodeId === this.#options.nodeId) return false;
    const countedExpulsion = { expulsion, from, atMs: clock.now(), wasMember: isMember(nodeId) };
    // Unconfirmed expulsions may fill only half of the list, so that confirmed expulsions always
    // fit.
    if (known.filter((other) => other.isExpelled && !other.isConfirmed).length >= MAX_EXPELLED) return false;
    if (this.#isExempt(countedExpulsion)) return true;
    const isSecondHand = !isConfirmed && version <= (this.#rejectedVersions.get(nodeId) ?? -1);
    if (
      (isSecondHand || (isWaitingForSeed && this.#isNewNode)) &&
      this.#countReporters(expulsion) < REQUIRED_CONFIRMATIONS
    )
      return false;
    this.#countedExpulsions = this.#countedExpulsions.filter(
      (other) => countedExpulsion.atMs - other.atMs < LIMIT_PERIOD_MS && !this.#isExempt(other),
    );
    const isExpelledCaller = this.#firstReports.has(nodeId) && this.#countReporters(expulsion) > REQUIRED_CONFIRMATIONS;
    if (this.#countedExpulsions.length >= MAX_UNCONFIRMED_PER_PERIOD + Number(isExpelledCaller)) return false;
    this.#countedExpulsions = [...this.#countedExpulsions, countedExpulsion];
    return true;
  }

  /**
   * Whether an expulsion is exempt from the limit, because two peers listed it at their first
   * contact. The expulsion of a current member is never exempt, because one of the two peers may be
   * malicious, and the other may merely have believed it.
   */
  #isExempt({ expulsion, wasMember }: CountedExpulsion): boolean {
    return !wasMember && this.#countReporters(expulsion) >= REQUIRED_CONFIRMATIONS;
  }

  #countReporters(expulsion: Expulsion): number {
    const key = expulsionKey(expulsion);
    return [...this.#firstReports.values()].filter((held) => held.has(key)).length;
  }
}

/** An expulsion that was accepted although fewer than two nodes had confirmed it. */
interface CountedExpulsion {
  readonly expulsion: Expulsion;
  readonly from: string;
  readonly atMs: number;
  readonly wasMember: boolean;
}

function expulsionKey({ nodeId, version }: Expulsion): string {
  return `${version} ${nodeId}`;
}

const REQUIRED_CONFIRMATIONS = 2;
/** How many expulsions a node accepts per hour although fewer than two nodes confirm them. */
const MAX_UNCONFIRMED_PER_PERIOD = 2;
const LIMIT_PERIOD_MS = 3_600_000;
/**
 * How long a node counts as new. This is enough time to meet its cluster. The node cannot wait for
 * its seeds forever, because they may be gone permanently.
 */
const NEW_FOR_MS = 600_000;
/** The most peers whose reports are remembered. Far fewer take part in expelling one node. */
const MAX_REPORTERS = 256;
const MAX_REJECTED_VERSIONS = 4_096;
