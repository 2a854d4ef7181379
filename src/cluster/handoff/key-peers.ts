import { mix } from '../pool/routing/rendezvous.ts';
import type { HandoffEffect, HandoffView } from './effects.ts';
import { KeyPeer, type Question } from './key-peer.ts';
import { outranks, type Rival } from './share.ts';
import type { Life } from './standing.ts';

/** The other workers of a service, with the queries to them and the takeovers of their keys. */
export class KeyPeers {
  readonly #byId = new Map<string, KeyPeer>();
  /**
   * The peers whose keys the local worker has taken over. The list is cached, because
   * {@link recordServed} runs for every call.
   */
  #replaced: readonly KeyPeer[] = [];
  #servedAt: number | undefined;
  #questions = 0;

  get all(): readonly KeyPeer[] {
    return [...this.#byId.values()];
  }

  /** Whether any peer has yet to answer a query of this kind. */
  owes(kind: Question['kind']): boolean {
    for (const { question } of this.#byId.values()) if (question?.kind === kind) return true;
    return false;
  }

  find({ nodeId, epoch }: Life): KeyPeer | undefined {
    const peer = this.#byId.get(nodeId);
    return peer?.epoch === epoch ? peer : undefined;
  }

  /**
   * Returns the peer for a node instance, and adds it if it is new. Returns undefined for the local
   * worker, and for an instance that has left or was replaced by a restart.
   */
  meet(life: Life, view: HandoffView, now: number): KeyPeer | undefined {
    const known = this.#byId.get(life.nodeId);
    if (known !== undefined && known.epoch >= life.epoch) return this.find(life);
    const sight = sightOf(life, view);
    if (life.nodeId === view.self.nodeId || sight === 'left') return undefined;
    const peer = new KeyPeer(life, this.#servedAt);
    peer.see(sight, now);
    this.#byId.set(life.nodeId, peer);
    return peer;
  }

  forget(peer: KeyPeer): void {
    this.#byId.delete(peer.nodeId);
  }

  /**
   * Applies a change of the cluster's membership. Returns the peers that have begun to take part in
   * the handoff, and the peers that have recovered from a failure.
   */
  follow(
    view: HandoffView,
    now: number,
  ): { readonly added: readonly KeyPeer[]; readonly returned: readonly KeyPeer[] } {
    const before = new Set(this.all.filter(({ takesPart }) => takesPart));
    const returned: KeyPeer[] = [];
    for (const node of view.nodes.values())
      if (node.sight === 'ready' || node.sight === 'unready') this.meet(node, view, now);
    for (const peer of this.all) {
      const sight = sightOf(peer, view);
      if (sight === 'left' || (sight === 'unknown' && peer.sight !== 'unknown')) this.forget(peer);
      else if (peer.see(sight, now)) returned.push(peer);
      peer.seeTags(view.nodes.get(peer.nodeId)?.tags ?? peer.tags);
    }
    return { added: this.all.filter((peer) => peer.takesPart && !before.has(peer)), returned };
  }

  ask(peers: readonly KeyPeer[], kind: Question['kind']): void {
    for (const peer of peers) peer.ask(kind, () => ++this.#questions);
  }

  /** Records that a handler or a background job has started for a key. */
  noteServed(self: Rival, hash: number, now: number): void {
    this.#servedAt = now;
    for (const peer of this.#replaced) if (outranks(peer, self, hash)) peer.recordTakeover(now);
  }

  /**
   * Records that the local worker has released all its keys. Peers that appear later cannot have
   * held a key at the same time, so no takeover is reported to them.
   */
  noteIdle(): void {
    this.#servedAt = undefined;
  }

  /**
   * Warns about peers that keep the local worker waiting without responding, and gives up on them
   * after `MAX_WAIT_MS`. Returns the time of the next check.
   */
  limitWaits(wantsKeys: boolean, now: number, effects: HandoffEffect[]): number {
    let dueAt = Number.POSITIVE_INFINITY;
    for (const peer of this.#byId.values()) {
      const about = peer.followSilence(wantsKeys, now);
      if (about) effects.push({ kind: 'warn', about, nodeId: peer.nodeId });
      dueAt = Math.min(dueAt, peer.silenceDueAt);
    }
    this.#replaced = this.all.filter(({ isReplaced }) => isReplaced);
    return dueAt;
  }

  /** Returns the peers that may hold keys, and a checksum of those peers and the local worker. */
  holders(self: Rival): { readonly digest: number; readonly lives: readonly Life[] } {
    const holders = this.all.filter(({ mayHold }) => mayHold);
    return {
      digest: [self, ...holders].reduce((sum, { idHash, epoch }) => (sum ^ mix(idHash ^ epoch)) >>> 0, 0),
      lives: holders.map(({ nodeId, epoch, address }) => ({ nodeId, epoch, address })),
    };
  }
}

function sightOf({ nodeId, epoch }: Life, { nodes }: HandoffView): KeyPeer['sight'] {
  const node = nodes.get(nodeId);
  if (node === undefined || node.epoch < epoch) return 'unknown';
  return node.epoch > epoch ? 'left' : node.sight;
}
