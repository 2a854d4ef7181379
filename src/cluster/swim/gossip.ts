import { ByteWriter } from '../../base/util/byte-writer.ts';
import { transmitLimit } from './broadcast-queue.ts';
import type { SwimContext } from './context.ts';
import { hasAddress, type Member, toRecord } from './member.ts';
import { type AlivePart, MAX_PARTS, type NewsPart, type Part, writeHeader, writePart } from './messages.ts';

/**
 * Everything that leaves in datagrams: pings and responses, which carry as much news as fits, and
 * rounds of news alone. While there is news, a round goes to `gossipFanout` random nodes every
 * `gossipIntervalMs`, including some that failed a short time ago.
 */
export class Gossip {
  readonly #context: SwimContext;
  readonly #writer = new ByteWriter(2048);
  readonly #partWriter = new ByteWriter(1024);

  constructor(context: SwimContext) {
    this.#context = context;
  }

  /** Sends parts to a gossip address, followed by as much news as fits. */
  send(to: string, ...parts: readonly Part[]): void {
    if (to === '') return;
    this.#begin();
    // Beside other parts, the loads might not fit.
    const serviceLoads = parts.length === 1 ? this.#context.self.serviceLoads : undefined;
    for (const part of parts)
      writePart(
        this.#writer,
        serviceLoads && (part.kind === 'ping' || part.kind === 'ack') ? { ...part, serviceLoads } : part,
      );
    this.#addNews(MAX_PARTS - parts.length);
    this.#finish(to);
  }

  /**
   * Pings a member. One that was never heard may not know this node, and nodes do not respond to
   * unknown senders, so this node's announcement goes with the ping.
   */
  ping(member: Member, sequence: number, ...parts: readonly Part[]): void {
    const ping: Part = { kind: 'ping', sequence, targetId: member.nodeId, targetEpoch: member.epoch };
    const isUnheard = member.lastContactMs === undefined || member.state !== 'alive';
    if (isUnheard) this.send(member.gossipAddress, ping, this.selfPart(), ...parts);
    else this.send(member.gossipAddress, ping, ...parts);
  }

  /** Queues news about a node, replacing older news about it. */
  spread(part: NewsPart): void {
    this.#context.queue.replace(part.nodeId, this.#encode(part));
    this.#schedule();
  }

  /** Queues news about a node in addition to what is already queued. */
  spreadAlso(part: NewsPart): void {
    this.#context.queue.add(part.nodeId, this.#encode(part));
    this.#schedule();
  }

  /** This node's own announcement. */
  selfPart(): AlivePart {
    return { kind: 'alive', ...toRecord(this.#context.self) };
  }

  /** A round is due. */
  tick(now: number): void {
    const { queue, settings, timers } = this.#context;
    const targets = this.#chooseTargets(now);
    for (const target of targets) {
      if (queue.size === 0) break;
      this.#sendNews(target.gossipAddress);
    }
    if (queue.size > 0 && targets.length > 0) timers.set('gossip', 0, settings.gossipIntervalMs);
  }

  /** There may be a first member to send waiting news to. */
  wake(): void {
    if (this.#context.queue.size > 0) this.#schedule();
  }

  #schedule(): void {
    const { timers, settings, random } = this.#context;
    if (!timers.isSet('gossip', 0)) timers.set('gossip', 0, settings.gossipIntervalMs * random.next());
  }

  #chooseTargets(now: number): readonly Member[] {
    const { table, settings, random } = this.#context;
    const active = table.sampleActive(settings.gossipFanout, random, hasAddress);
    const sinceMs = now - settings.gossipToFailedMs;
    const [failed] = table.sampleDown(1, random, (member) => {
      return member.state === 'failed' && member.stateSinceMs >= sinceMs && hasAddress(member);
    });
    // A failed node gets one of the slots as often as a uniform draw would give it one.
    const share = table.down.length / (table.down.length + table.active.length);
    if (failed === undefined || random.next() >= share * settings.gossipFanout) return active;
    return [...active.slice(0, settings.gossipFanout - 1), failed];
  }

  /** Sends several datagrams if the queue is long, as after many joins at once. */
  #sendNews(to: string): void {
    for (let i = 0; i < MAX_DATAGRAMS_A_TARGET; i++) {
      const before = this.#context.queue.size;
      this.#begin();
      const headerEnd = this.#writer.position;
      this.#addNews(MAX_PARTS);
      if (this.#writer.position === headerEnd) return;
      this.#finish(to);
      if (before < LONG_QUEUE) return;
    }
  }

  #begin(): void {
    this.#writer.reset();
    writeHeader(this.#writer, this.#context.self);
  }

  #addNews(parts: number): void {
    const { queue, settings, clusterSize, loss } = this.#context;
    if (queue.size === 0) return;
    const limit = Math.ceil(transmitLimit(settings.retransmitMult, clusterSize) * loss.resendFactor);
    const bytes = settings.maxDatagramBytes - this.#writer.position;
    queue.take({ bytes, parts }, limit, (item) => this.#writer.writeRaw(item));
  }

  #finish(to: string): void {
    const bytes = this.#writer.take();
    const { counters, phase } = this.#context;
    if (phase === 'watching') return;
    counters.datagramsSent += 1;
    counters.bytesSent += bytes.length;
    this.#context.push({ kind: 'sendDatagram', to, bytes });
  }

  #encode(part: Part): Uint8Array {
    this.#partWriter.reset();
    writePart(this.#partWriter, part);
    return this.#partWriter.take();
  }
}

/** From this many items on, one datagram for each target and round would take too long. */
const LONG_QUEUE = 32;
const MAX_DATAGRAMS_A_TARGET = 4;
