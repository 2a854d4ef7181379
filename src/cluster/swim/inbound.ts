import { assertNever } from '../../base/util/assert-never.ts';
import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import type { Heal } from './heal.ts';
import type { Heartbeats } from './heartbeats.ts';
import type { LoadFollower } from './load-follower.ts';
import type { LocalNode } from './local-node.ts';
import type { Member } from './member.ts';
import { type Datagram, type Part, type PingPart, readDatagram, type YouArePart } from './messages.ts';
import type { NameGuard } from './name-guard.ts';
import type { Prober, Relay } from './prober.ts';

/**
 * Received datagrams: checks the sender, then hands each part to the class that handles it.
 *
 * | the sender is | what happens |
 * |---|---|
 * | expelled | nothing is used |
 * | unknown | its announcements are heard; if its own is not among them, nothing else is used, and another member is asked who it is |
 * | in an older life than is known | it is told so, if the datagram came from its known address |
 * | in a newer life than is known | its announcements are heard first, then the other parts; it is asked who it is now |
 * | known, but suspect, failed or left | its parts are used; it is told, so that it can refute |
 * | known | its parts are used |
 *
 * Responses go only to the address on record for the sender. So replaying a datagram from a forged
 * address makes no node send anything there.
 */
export class Inbound {
  readonly #context: SwimContext;
  readonly #parts: InboundParts;

  constructor(context: SwimContext, parts: InboundParts) {
    this.#context = context;
    this.#parts = parts;
  }

  handleDatagram(bytes: Uint8Array, from: string, now: number): void {
    const { phase, counters } = this.#context;
    if (phase !== 'running' && phase !== 'leaving') return this.#context.drop('stopped', from);
    counters.datagramsReceived += 1;
    const datagram = readDatagram(bytes);
    if (typeof datagram === 'string') return this.#context.drop(datagram, from);
    for (const reason of datagram.dropped) this.#context.drop(reason, from);
    const sender = this.#admit(datagram, from, now);
    if (sender === undefined) return;
    for (const part of datagram.parts) this.#hear(part, { sender, epoch: datagram.header.epoch, now });
  }

  /** The member whose parts are to be used, if any. */
  #admit(datagram: Datagram, from: string, now: number): Member | undefined {
    const { header } = datagram;
    const { self, table, expelled, epochs } = this.#context;
    const { view, heal, loads } = this.#parts;
    if (header.nodeId === self.nodeId) return this.#hearNamesake(datagram, from, now);
    if (expelled.has(header.nodeId)) return this.#refuse('expelled', from);
    const known = table.get(header.nodeId);
    if (!epochs.isPossible(header.epoch, known?.epoch)) return this.#refuse('futureLife', from);
    if (known === undefined || header.epoch > known.epoch) {
      // Announcements carry their own version, so they can be believed. The sender's own may be
      // among them, with the address for responses.
      for (const part of datagram.parts) if (part.kind === 'alive') view.hearNews(part, header.nodeId, now);
    }
    const member = table.get(header.nodeId);
    if (member === undefined) {
      this.#context.drop('unknownSender', from);
      return void heal.askAbout(undefined, now);
    }
    if (header.epoch < member.epoch) {
      if (from === member.gossipAddress) heal.tell(member, now);
      return this.#refuse('oldLife', from);
    }
    if (header.epoch > member.epoch) {
      heal.askAbout(member, now);
      return member;
    }
    member.lastContactMs = now;
    this.#context.lastHeardMs = now;
    this.#context.phi.contact(member.nodeId, now);
    const [first] = datagram.parts;
    if (first?.kind === 'ping' || first?.kind === 'ack')
      member.serviceLoads = first.serviceLoads ?? member.serviceLoads;
    loads.note(member, header.load, now);
    if (member.state !== 'alive') heal.tell(member, now);
    return member;
  }

  #refuse(reason: 'expelled' | 'futureLife' | 'oldLife' | 'ownId', from: string): undefined {
    this.#context.drop(reason, from);
  }

  /**
   * A sender with this node's own name can only ask whether this node is alive. Whether that sender
   * is alive, it must show over the reliable transport, with a certificate: anyone with the gossip
   * key could send an ack and so stop this node.
   */
  #hearNamesake({ parts }: Datagram, from: string, now: number): undefined {
    const { self } = this.#context;
    const { nameGuard } = this.#parts;
    const own = parts.find((part) => part.kind === 'alive' && part.nodeId === self.nodeId);
    // An older life that asks about this one has met it, so it is no late datagram but a process of
    // its own. That process gives the name up now.
    const isAsking = parts.some(
      (part) => part.kind === 'ping' && part.targetId === self.nodeId && part.targetEpoch === self.epoch,
    );
    if (isAsking && own?.kind === 'alive' && own.epoch < self.epoch) nameGuard.noteRival(own.address, now);
    this.#refuse('ownId', from);
  }

  #hear(part: Part, source: Source): void {
    const { sender, now } = source;
    const { view, prober, relay, nameGuard } = this.#parts;
    switch (part.kind) {
      case 'ping':
        return this.#answerPing(part, sender.gossipAddress);
      case 'ack':
        return this.#hearAck(part.sequence, source);
      case 'nack':
        if (!prober.handleNack(sender, part.sequence)) this.#context.drop('unmatched', sender.gossipAddress);
        return;
      case 'pingRequest':
        return relay.begin(sender, part);
      case 'alive':
      case 'suspect':
      case 'failed':
      case 'left':
        return view.hearNews(part, sender.nodeId, now);
      case 'youAre':
      case 'rival':
        if (part.nodeId !== this.#context.self.nodeId) return this.#context.drop('wrongTarget', sender.gossipAddress);
        return part.kind === 'rival'
          ? nameGuard.noteRival(part.address, now)
          : this.#hearYouAre(part, sender.gossipAddress);
      default:
        assertNever(part, 'part');
    }
  }

  #answerPing(part: PingPart, to: string): void {
    const { self } = this.#context;
    const { gossip } = this.#parts;
    if (part.targetId === self.nodeId && part.targetEpoch === self.epoch) {
      return gossip.send(to, { kind: 'ack', sequence: part.sequence });
    }
    this.#context.drop('wrongTarget', to);
    // It was meant for an earlier life of this node: the sender learns of this one.
    if (part.targetId === self.nodeId && part.targetEpoch < self.epoch) gossip.send(to, gossip.selfPart());
  }

  #hearAck(sequence: number, { sender, epoch, now }: Source): void {
    const { prober, relay, heartbeats, nameGuard, loads } = this.#parts;
    if (epoch !== sender.epoch) return;
    const isMatched =
      heartbeats.handleAck(sender, sequence, now) ||
      prober.handleAck(sender, sequence, now) ||
      loads.handleAck(sender, sequence) ||
      relay.handleAck(sender, sequence) ||
      nameGuard.handleAck(sender, sequence);
    if (!isMatched) this.#context.drop('unmatched', sender.gossipAddress);
  }

  /** Refutes the claim if it is about this life, and tells the sender how things are. */
  #hearYouAre(part: YouArePart, to: string): void {
    const { self } = this.#context;
    const { gossip, localNode } = this.#parts;
    localNode.hear(part);
    const { nodeId, epoch, incarnation } = self;
    if (part.epoch <= epoch)
      gossip.send(to, self.state === 'left' ? { kind: 'left', nodeId, epoch, incarnation } : gossip.selfPart());
  }
}

/** The classes that handle the parts of datagrams. */
interface InboundParts {
  readonly gossip: Gossip;
  readonly localNode: LocalNode;
  readonly view: ClusterView;
  readonly prober: Prober;
  readonly relay: Relay;
  readonly heartbeats: Heartbeats;
  readonly nameGuard: NameGuard;
  readonly heal: Heal;
  readonly loads: LoadFollower;
}

interface Source {
  readonly sender: Member;
  /** From the header of the datagram. */
  readonly epoch: number;
  readonly now: number;
}
