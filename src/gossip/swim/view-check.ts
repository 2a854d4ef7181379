import { hashText } from '../../base/util/hash-text.ts';
import type { Member, MemberTable } from './member.ts';
import type { SwimSettings } from './settings.ts';

interface CheckedView {
  readonly self: Member;
  readonly table: MemberTable;
  readonly settings: SwimSettings;
  readonly phase: string;
  readonly queue: { readonly size: number };
  readonly toGreet: readonly string[] | undefined;
  requestSync(member: Member, reason: 'viewsDiffer'): void;
}

/**
 * Finds the updates that gossip has missed, long before the periodic sync would.
 *
 * When a node has no more updates to spread, its next few pings carry a checksum of its view. If
 * the receiver has no updates to spread either, and its checksum differs, it syncs with the sender.
 * A cluster at rest sends no checksums.
 */
export class ViewCheck {
  readonly #context: CheckedView;
  #cachedChecksum: number | undefined;
  #pingsLeft = 0;
  #syncedAtMs = Number.NEGATIVE_INFINITY;
  #pauseMs = 0;

  constructor(context: CheckedView) {
    this.#context = context;
  }

  recordChange(): void {
    this.#cachedChecksum = undefined;
    this.#pingsLeft = PINGS_AFTER_CHANGE;
  }

  /** Returns the checksum for the next ping, or undefined if that ping should carry none. */
  takeChecksum(): number | undefined {
    if (this.#pingsLeft === 0 || !this.#isSettled) return undefined;
    this.#pingsLeft -= 1;
    return this.#checksum;
  }

  /**
   * Requests a sync with the sender of a ping if the two views differ. The pause between such syncs
   * doubles, because no sync removes some differences, such as those of `maxMembers`.
   */
  compare(sender: Member, checksum: number, now: number): void {
    const { probeIntervalMs, syncIntervalMs } = this.#context.settings;
    const elapsedMs = now - this.#syncedAtMs;
    if (syncIntervalMs === 0 || elapsedMs < this.#pauseMs || !this.#isSettled || checksum === this.#checksum) return;
    this.#pauseMs = elapsedMs > 2 * syncIntervalMs ? probeIntervalMs : Math.min(2 * this.#pauseMs, syncIntervalMs);
    this.#syncedAtMs = now;
    this.#context.requestSync(sender, 'viewsDiffer');
  }

  /** Whether the node has finished joining, and has no updates to spread. */
  get #isSettled(): boolean {
    const { phase, queue, toGreet } = this.#context;
    return phase === 'running' && queue.size === 0 && toGreet === undefined;
  }

  /** Covers only the active members, because nodes remember different departed ones. */
  get #checksum(): number {
    const { self, table } = this.#context;
    this.#cachedChecksum ??= [self, ...table.active].reduce(
      (sum, { nodeId, epoch, incarnation, state }) =>
        (sum + hashText(`${nodeId} ${epoch} ${incarnation} ${state}`)) >>> 0,
      0,
    );
    return this.#cachedChecksum;
  }
}

/** A node sends about three pings a second, so these last for about ten seconds. */
const PINGS_AFTER_CHANGE = 32;
