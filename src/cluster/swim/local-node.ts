import { randomInteger } from '../../base/interfaces/environment.ts';
import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import type { YouArePart } from './messages.ts';
import type { NameGuard } from './name-guard.ts';
import { isActive, type Tags } from './node-info.ts';
import { ownTags } from './tags.ts';
import { MAX_EPOCH, MAX_INCARNATION } from './wire-fields.ts';

/**
 * This node's own entry. Only this node may raise its incarnation, and it does so to refute a
 * suspicion and to publish new tags. It goes above the epoch of an earlier life, but not above that
 * of another live process with the same name.
 */
export class LocalNode {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #nameGuard: NameGuard;

  constructor(context: SwimContext, gossip: Gossip, nameGuard: NameGuard) {
    this.#context = context;
    this.#gossip = gossip;
    this.#nameGuard = nameGuard;
  }

  /**
   * Hears what another node says of this one, and refutes it if it is wrong. The address is empty
   * if the claim has none.
   */
  hear(claim: Omit<YouArePart, 'kind'>): void {
    const { self, phase, health, counters, epochs } = this.#context;
    if (phase !== 'running' || claim.epoch < self.epoch || !epochs.isPossible(claim.epoch, self.epoch)) return;
    if (claim.epoch > self.epoch) return this.#hearNewerLife(claim);
    if (claim.state === 'alive') {
      // The cluster knows a later announcement of this very life than this process remembers
      // making.
      if (claim.incarnation > self.incarnation) this.#raiseIncarnation(claim.incarnation);
    } else if (claim.incarnation >= self.incarnation) {
      health.add(1);
      counters.refutations += 1;
      this.#raiseIncarnation(claim.incarnation);
    }
  }

  /**
   * Starts a new life above `epoch`. The step is random, because an earlier life of a machine with
   * a wrong clock may have gone above the same epoch, and the two must not be taken for one.
   */
  goAbove(epoch: number): void {
    const { self, random, epochs } = this.#context;
    // Cap the epoch, or repeated false claims could push it hours past what peers accept. They are
    // refuted once the clock catches up.
    if (epoch < self.epoch || epoch > epochs.highest) return;
    self.epoch = Math.min(epoch + 1 + randomInteger(random, MAX_STEP_MS), MAX_EPOCH);
    self.incarnation = 0;
    this.announce();
  }

  /**
   * The clock of this machine is ahead of the cluster's, which would not believe this epoch: starts
   * a new life right above `epoch`.
   */
  goBackTo(epoch: number): void {
    this.#nameGuard.dropRivals();
    this.#context.self.epoch = epoch;
    this.goAbove(epoch);
  }

  /** Announces this life once more, above all its earlier announcements. */
  insist(): void {
    this.#raiseIncarnation(this.#context.self.incarnation);
  }

  /** Publishes new tags. Before the start, the first announcement carries them. */
  setTags(tags: Tags): void {
    const { self, phase, hashTags } = this.#context;
    Object.assign(self, ownTags(tags, hashTags));
    if (phase === 'running') this.insist();
  }

  announce(): void {
    const { self } = this.#context;
    self.details = { epoch: self.epoch, incarnation: self.incarnation };
    this.#gossip.spread(this.#gossip.selfPart());
    this.#context.noteChange(self);
  }

  #hearNewerLife(claim: Omit<YouArePart, 'kind'>): void {
    const isElsewhere = claim.address !== '' && claim.address !== this.#context.self.address;
    if (isElsewhere && isActive(claim.state)) this.#nameGuard.checkRival(claim, () => this.goAbove(claim.epoch));
    else this.goAbove(claim.epoch);
  }

  #raiseIncarnation(above: number): void {
    const { self } = this.#context;
    if (above >= MAX_INCARNATION) return this.goAbove(self.epoch);
    self.incarnation = above + 1;
    this.announce();
  }
}

const MAX_STEP_MS = 1000;
