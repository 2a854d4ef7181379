import { assertNever } from '../../base/util/assert-never.ts';
import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import type { Heal } from './heal.ts';
import type { Heartbeats } from './heartbeats.ts';
import type { LoadFollower } from './load-follower.ts';
import type { LocalNode } from './local-node.ts';
import { type Member, recordGossipFrom } from './member.ts';
import { type Datagram, type Part, type PingPart, readDatagram, type YouArePart } from './messages.ts';
import type { NameGuard } from './name-guard.ts';
import type { Prober, Relay } from './prober.ts';

/**
 * Handles received datagrams. It checks the sender, and then dispatches each part of the datagram
 * to the component that handles it. The treatment depends on the sender:
 *
 * - Expelled: the datagram is dropped.
 * - Unknown: the announcements in the datagram are applied. If the sender's own announcement is not
 *   among them, the other parts are dropped.
 * - An older instance than the known one: the datagram is dropped. If it came from the known
 *   address, the sender is told about the newer instance.
 * - A newer instance than the known one: the announcements are applied first, and then the other
 *   parts.
 * - Known, but suspect, failed or left: the parts are handled, and the sender is told its state so
 *   that it can refute it.
 * - Known and alive: the parts are handled.
 *
 * Responses go only to the sender's stored address. An attacker who replays a datagram with a
 * forged source address therefore cannot make a node send anything to that address.
 */
export class Inbound {
  readonly #context: SwimContext;
  readonly #dependencies: InboundDependencies;

  constructor(context: SwimContext, parts: InboundDependencies) {
    this.#context = context;
    this.#dependencies = parts;
  }

  handleDatagram(bytes: Uint8Array, from: string, now: number): void {
    const { phase, counters } = this.#context;
    if (phase !== 'running' && phase !== 'leaving') return this.#context.drop('stopped', from);
    counters.datagramsReceived += 1;
    const datagram = readDatagram(bytes);
    if (typeof datagram === 'string') return this.#context.drop(datagram, from);
    for (const dropReason of datagram.dropped) this.#context.drop(dropReason, from);
    const sender = this.#admitSender(datagram, from, now);
    if (sender === undefined) return;
    for (const part of datagram.parts) this.#handlePart(part, { sender, epoch: datagram.header.epoch, now });
    const [firstPart] = datagram.parts;
    if (firstPart?.kind === 'ping' && firstPart.viewChecksum !== undefined)
      this.#context.viewCheck.compare(sender, firstPart.viewChecksum, now);
  }

  /**
   * Checks the sender of a datagram and records the contact. Returns the sender's member record, or
   * undefined if the datagram's parts must not be handled.
   */
  #admitSender(datagram: Datagram, from: string, now: number): Member | undefined {
    const { header } = datagram;
    const { self, table, expelled, epochs } = this.#context;
    const { view, heal, loads } = this.#dependencies;
    if (header.nodeId === self.nodeId) return this.#handleDuplicateNode(datagram, from, now);
    if (expelled.has(header.nodeId)) return void this.#context.drop('expelled', from);
    const knownMember = table.get(header.nodeId);
    if (!epochs.isPossible(header.epoch, knownMember?.epoch)) return void this.#context.drop('futureLife', from);
    if (knownMember === undefined || header.epoch > knownMember.epoch) {
      // Announcements carry their own version, so they are safe to apply even if the sender is
      // unknown. The sender's own announcement may be among them, and provides the address for
      // responses.
      for (const part of datagram.parts) if (part.kind === 'alive') view.applyUpdate(part, header.nodeId, now);
    }
    const member = table.get(header.nodeId);
    if (member === undefined) return void this.#context.drop('unknownSender', from);
    if (header.epoch < member.epoch) {
      if (from === member.gossipAddress) heal.sendYouAre(member, now);
      return void this.#context.drop('oldLife', from);
    }
    if (header.epoch > member.epoch) return member;
    recordGossipFrom(member, now);
    this.#context.lastHeardMs = now;
    this.#context.phi.contact(member.nodeId, now);
    const [firstPart] = datagram.parts;
    if (firstPart?.kind === 'ping' || firstPart?.kind === 'ack')
      member.serviceLoads = firstPart.serviceLoads ?? member.serviceLoads;
    loads.recordLoad(member, header.load, now);
    if (member.state !== 'alive') heal.sendYouAre(member, now);
    return member;
  }

  /**
   * Handles a datagram whose sender uses the local node's id. The datagram is dropped, but it may
   * cause a name conflict to be reported.
   *
   * A datagram never counts as proof that the duplicate node is alive. Such proof can stop the
   * local node, and any holder of the gossip key could forge it. So the proof requires a
   * certificate and the reliable transport.
   */
  #handleDuplicateNode({ parts }: Datagram, from: string, now: number): undefined {
    const { self } = this.#context;
    const { nameGuard } = this.#dependencies;
    const announcement = parts.find((part) => part.kind === 'alive' && part.nodeId === self.nodeId);
    // A datagram from an older instance of this node could be a delayed one from before the
    // restart. But if it pings the current epoch, it was sent after the restart, so a second
    // process is still running. That process is about to give up the node id.
    const isPingForLocalNode = parts.some(
      (part) => part.kind === 'ping' && part.targetId === self.nodeId && part.targetEpoch === self.epoch,
    );
    if (isPingForLocalNode && announcement?.kind === 'alive' && announcement.epoch < self.epoch)
      nameGuard.reportDuplicate(announcement.address, now);
    this.#context.drop('ownId', from);
  }

  #handlePart(part: Part, source: PartSource): void {
    const { sender, now } = source;
    const { view, prober, relay, nameGuard } = this.#dependencies;
    switch (part.kind) {
      case 'ping':
        if (source.epoch === sender.epoch) this.#dependencies.heartbeats.handlePing(sender, now);
        return this.#handlePing(part, sender.gossipAddress);
      case 'ack':
        return this.#handleAck(part.sequence, source);
      case 'nack':
        if (!prober.handleNack(sender, part.sequence)) this.#context.drop('unmatched', sender.gossipAddress);
        return;
      case 'pingRequest':
        return relay.begin(sender, part);
      case 'alive':
      case 'suspect':
      case 'failed':
      case 'left':
        return view.applyUpdate(part, sender.nodeId, now);
      case 'youAre':
      case 'rival':
        if (part.nodeId !== this.#context.self.nodeId) return this.#context.drop('wrongTarget', sender.gossipAddress);
        return part.kind === 'rival'
          ? nameGuard.reportDuplicate(part.address, now)
          : this.#handleYouAre(part, sender.gossipAddress);
      default:
        assertNever(part, 'part');
    }
  }

  #handlePing(part: PingPart, to: string): void {
    const { self } = this.#context;
    const { gossip } = this.#dependencies;
    if (part.targetId === self.nodeId && part.targetEpoch === self.epoch) {
      return gossip.send(to, { kind: 'ack', sequence: part.sequence });
    }
    this.#context.drop('wrongTarget', to);
    // The ping was meant for an earlier instance of the local node, so announce the current one.
    if (part.targetId === self.nodeId && part.targetEpoch < self.epoch) gossip.send(to, gossip.selfPart());
  }

  #handleAck(sequence: number, { sender, epoch, now }: PartSource): void {
    const { prober, relay, heartbeats, nameGuard, loads } = this.#dependencies;
    if (epoch !== sender.epoch) return;
    const isMatched =
      heartbeats.handleAck(sender, sequence, now) ||
      prober.handleAck(sender, sequence, now) ||
      loads.handleAck(sender, sequence) ||
      relay.handleAck(sender, sequence) ||
      nameGuard.handleAck(sender, sequence);
    if (!isMatched) this.#context.drop('unmatched', sender.gossipAddress);
  }

  /**
   * Handles the sender's claim about the local node's state, refuting it if necessary. Replies with
   * the local node's real state, unless the claim is about a newer instance.
   */
  #handleYouAre(part: YouArePart, to: string): void {
    const { self } = this.#context;
    const { gossip, localNode } = this.#dependencies;
    localNode.hear(part);
    const { nodeId, epoch, incarnation } = self;
    if (part.epoch <= epoch)
      gossip.send(to, self.state === 'left' ? { kind: 'left', nodeId, epoch, incarnation } : gossip.selfPart());
  }
}

interface InboundDependencies {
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

interface PartSource {
  readonly sender: Member;
  /**
   * The sender's epoch according to the datagram's header, which can be newer than `sender.epoch`.
   */
  readonly epoch: number;
  readonly now: number;
}
