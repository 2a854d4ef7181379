import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';

/** Says goodbye, and stays until gossip has passed that on or the linger time is over. */
export class Leave {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;

  constructor(context: SwimContext, gossip: Gossip) {
    this.#context = context;
    this.#gossip = gossip;
  }

  /** Tells many members directly. Gossip reaches the rest, and those whose datagram is lost. */
  begin(): void {
    const { self, timers, settings, table } = this.#context;
    const { nodeId, epoch, incarnation } = self;
    this.#context.phase = 'leaving';
    self.state = 'left';
    timers.cancelAll();
    this.#context.noteChange(self);
    if (table.active.length === 0) return this.finish();
    timers.set('leave', 0, settings.leaveLingerMs);
    timers.set('gossip', 0, settings.gossipIntervalMs);
    const goodbye = { kind: 'left', nodeId, epoch, incarnation } as const;
    this.#gossip.spread(goodbye);
    for (const member of table.active.slice(0, DIRECT_GOODBYES)) this.#gossip.send(member.gossipAddress, goodbye);
  }

  /**
   * A round of gossip is over, and the goodbye may have been sent often enough, or all other nodes
   * may have left too.
   */
  noteRound(): void {
    const { queue, self, table } = this.#context;
    if (!queue.has(self.nodeId) || table.active.length === 0) this.finish();
  }

  finish(): void {
    if (this.#context.phase === 'leaving') this.#context.stop();
  }
}

/** How many members a leaving node tells directly. */
const DIRECT_GOODBYES = 128;
