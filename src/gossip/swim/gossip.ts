import { ByteWriter } from '../../base/util/byte-writer.ts';
import { transmitLimit } from './broadcast-queue.ts';
import type { SwimContext } from './context.ts';
import { hasAddress, type Member, toRecord } from './member.ts';
import { type AlivePart, MAX_PARTS, type NewsPart, type Part, writeHeader, writePart } from './messages.ts';

/**
 * Builds all outgoing datagrams, and disseminates membership updates by gossip (SWIM, section 4.1).
 *
 * Pings, acks and other messages piggyback as many queued updates as fit into their datagram. In
 * addition, while updates are queued, they are sent to `gossipFanout` random nodes every
 * `gossipIntervalMs`. Recently failed nodes can be among those targets.
 */
export class Gossip {
  readonly #context: SwimContext;
  readonly #datagramWriter = new ByteWriter(2048);
  readonly #partWriter = new ByteWriter(1024);

  constructor(context: SwimContext) {
    this.#context = context;
  }

  /**
   * Sends the parts in one datagram to a gossip address, followed by as many queued updates as fit.
   */
  send(to: string, ...parts: readonly Part[]): void {
    if (to === '') return;
    this.#beginDatagram();
    // Attach the per-service loads only to a single part, because they might not fit beside others.
    const serviceLoads = parts.length === 1 ? this.#context.self.serviceLoads : undefined;
    for (const part of parts)
      writePart(
        this.#datagramWriter,
        serviceLoads && (part.kind === 'ping' || part.kind === 'ack') ? { ...part, serviceLoads } : part,
      );
    this.#appendUpdates(MAX_PARTS - parts.length);
    this.#sendDatagram(to);
  }

  /**
   * Sends a ping to a member, followed by the extra `parts`. If the member has never contacted the
   * local node, or is not alive, the local node's announcement is included. Such a member may not
   * know the local node, and nodes do not respond to unknown senders.
   */
  ping(member: Member, sequence: number, ...parts: readonly Part[]): void {
    const viewChecksum = this.#context.viewCheck.takeChecksum();
    const ping: Part = { kind: 'ping', sequence, targetId: member.nodeId, targetEpoch: member.epoch, viewChecksum };
    const needsAnnouncement = member.lastContactMs === undefined || member.state !== 'alive';
    if (needsAnnouncement) this.send(member.gossipAddress, ping, this.selfPart(), ...parts);
    else this.send(member.gossipAddress, ping, ...parts);
  }

  /** Queues a membership update for gossip, replacing any queued updates about the same node. */
  spread(part: NewsPart): void {
    this.#context.queue.replace(part.nodeId, this.#encodePart(part));
    this.#scheduleGossip();
  }

  /** Queues a membership update for gossip, and keeps the queued updates about the same node. */
  spreadAlso(part: NewsPart): void {
    this.#context.queue.add(part.nodeId, this.#encodePart(part));
    this.#scheduleGossip();
  }

  /** Returns the local node's announcement: an `alive` update with its addresses and tags. */
  selfPart(): AlivePart {
    return { kind: 'alive', ...toRecord(this.#context.self) };
  }

  /** Runs one round of gossip, and schedules the next round if updates remain in the queue. */
  tick(now: number): void {
    const { queue, settings, timers } = this.#context;
    // Each datagram gets a target of its own. An update is sent only a few times, and a second copy
    // to the same node would waste one of those.
    const draws = queue.size < LONG_QUEUE_LENGTH ? 1 : LONG_QUEUE_DRAWS;
    const targets = Array.from({ length: draws }, () => this.#chooseTargets(now)).flat();
    for (const target of targets) if (queue.size > 0) this.send(target.gossipAddress);
    if (queue.size > 0 && targets.length > 0) timers.set('gossip', 0, settings.gossipIntervalMs);
  }

  /**
   * Schedules a round of gossip if updates are queued. This is called when a member becomes active,
   * because the rounds stop while there is no node to send to.
   */
  wake(): void {
    if (this.#context.queue.size > 0) this.#scheduleGossip();
  }

  #scheduleGossip(): void {
    const { timers, settings, random } = this.#context;
    if (!timers.isSet('gossip', 0)) timers.set('gossip', 0, settings.gossipIntervalMs * random.next());
  }

  #chooseTargets(now: number): readonly Member[] {
    const { table, settings, random } = this.#context;
    const activeTargets = table.sampleActive(settings.gossipFanout, random, hasAddress);
    const failedSinceMs = now - settings.gossipToFailedMs;
    const [failedMember] = table.sampleDown(1, random, (member) => {
      return member.state === 'failed' && member.stateSinceMs >= failedSinceMs && hasAddress(member);
    });
    // A recently failed node replaces one of the targets about as often as it would if the targets
    // were drawn uniformly from all members, both active and down.
    const downFraction = table.down.length / (table.down.length + table.active.length);
    if (failedMember === undefined || random.next() >= downFraction * settings.gossipFanout) return activeTargets;
    return [...activeTargets.slice(0, settings.gossipFanout - 1), failedMember];
  }

  #beginDatagram(): void {
    this.#datagramWriter.reset();
    writeHeader(this.#datagramWriter, this.#context.self);
  }

  #appendUpdates(parts: number): void {
    const { queue, settings, clusterSize, loss } = this.#context;
    if (queue.size === 0) return;
    const maxTransmits = Math.ceil(transmitLimit(settings.retransmitMult, clusterSize) * loss.resendFactor);
    const bytesLeft = settings.maxDatagramBytes - this.#datagramWriter.position;
    queue.take({ bytes: bytesLeft, parts }, maxTransmits, (item) => this.#datagramWriter.writeRaw(item));
  }

  #sendDatagram(to: string): void {
    const datagramBytes = this.#datagramWriter.take();
    const { counters, phase } = this.#context;
    if (phase === 'watching') return;
    counters.datagramsSent += 1;
    counters.bytesSent += datagramBytes.length;
    this.#context.push({ kind: 'sendDatagram', to, bytes: datagramBytes });
  }

  #encodePart(part: Part): Uint8Array {
    this.#partWriter.reset();
    writePart(this.#partWriter, part);
    return this.#partWriter.take();
  }
}

/**
 * With this many queued updates or more, a round draws its targets several times, because
 * `gossipFanout` datagrams would drain the queue too slowly.
 */
const LONG_QUEUE_LENGTH = 32;
const LONG_QUEUE_DRAWS = 4;
