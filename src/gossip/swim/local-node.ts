import { randomInteger } from '../../base/interfaces/environment.ts';
import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import type { YouArePart } from './messages.ts';
import type { NameGuard } from './name-guard.ts';
import { isActive, type Tags } from './node-info.ts';
import { ownTags } from './tags.ts';
import { MAX_EPOCH, MAX_INCARNATION } from './wire-fields.ts';

/**
 * Manages the local node's own membership record, and refutes false claims about it.
 *
 * Only a node itself may raise its incarnation. It does so to refute a suspicion and to publish new
 * tags. If the cluster remembers an earlier instance of the node with a higher epoch, the node
 * raises its own epoch above that one. It does not do so if that epoch belongs to another running
 * process with the same node id.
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
   * Handles another node's claim about the local node, and refutes the claim if it is wrong. The
   * claim's addresses are empty if the message did not include them.
   */
  hear(claim: Omit<YouArePart, 'kind'>): void {
    const { self, phase, health, counters, epochs } = this.#context;
    if (phase !== 'running' || claim.epoch < self.epoch || !epochs.isPossible(claim.epoch, self.epoch)) return;
    if (claim.epoch > self.epoch) return this.#handleNewerInstance(claim);
    if (claim.state === 'alive') {
      // The cluster holds a higher incarnation for this instance than the instance has announced.
      // Announce an even higher one, so that the real addresses and tags take precedence.
      if (claim.incarnation > self.incarnation) this.#raiseIncarnation(claim.incarnation);
    } else if (claim.incarnation >= self.incarnation) {
      health.add(1);
      counters.refutations += 1;
      this.#raiseIncarnation(claim.incarnation);
    }
  }

  /**
   * Announces the local node as a new instance, with an epoch above `epoch`. The increment is
   * random, because an earlier instance on a machine with a wrong clock may have had to exceed the
   * same epoch, and the two instances must not end up with equal epochs.
   */
  goAbove(epoch: number): void {
    const { self, random, epochs } = this.#context;
    // Ignore an epoch that is too far ahead of the clock. Otherwise repeated false claims could
    // push the local epoch hours past what peers accept. Such a claim is refuted once the clock has
    // caught up.
    if (epoch < self.epoch || epoch > epochs.highest) return;
    self.epoch = Math.min(epoch + 1 + randomInteger(random, MAX_EPOCH_STEP_MS), MAX_EPOCH);
    self.incarnation = 0;
    this.announce();
  }

  /**
   * Lowers the local epoch to just above `epoch`, and announces the node as a new instance. This is
   * needed when the local clock is so far ahead that the cluster would reject the current epoch.
   */
  goBackTo(epoch: number): void {
    this.#nameGuard.cancelDuplicateChecks();
    this.#context.self.epoch = epoch;
    this.goAbove(epoch);
  }

  /**
   * Announces the local node again with a higher incarnation, which overrides all earlier updates
   * about this instance.
   */
  insist(): void {
    this.#raiseIncarnation(this.#context.self.incarnation);
  }

  /**
   * Sets the local node's tags and announces them. If the engine has not started yet, its first
   * announcement will carry them.
   */
  setTags(tags: Tags): void {
    const { self, phase, hashTags } = this.#context;
    Object.assign(self, ownTags(tags, hashTags));
    if (phase === 'running') this.insist();
  }

  announce(): void {
    const { self } = this.#context;
    self.details = { epoch: self.epoch, incarnation: self.incarnation };
    this.#gossip.spread(this.#gossip.selfPart());
    this.#context.recordChange(self);
  }

  #handleNewerInstance(claim: Omit<YouArePart, 'kind'>): void {
    const isAtOtherAddress = claim.address !== '' && claim.address !== this.#context.self.address;
    if (isAtOtherAddress && isActive(claim.state))
      this.#nameGuard.checkDuplicate(claim, () => this.goAbove(claim.epoch));
    else this.goAbove(claim.epoch);
  }

  #raiseIncarnation(above: number): void {
    const { self } = this.#context;
    if (above >= MAX_INCARNATION) return this.goAbove(self.epoch);
    self.incarnation = above + 1;
    this.announce();
  }
}

const MAX_EPOCH_STEP_MS = 1000;
