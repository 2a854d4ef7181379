import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import type { Member } from './member.ts';
import { isActive } from './node-info.ts';
import type { Prober } from './prober.ts';

/**
 * Sends heartbeats: pings to the few watched peers. Each round starts a fixed delay after the last
 * one, so that no burst follows a pause of this process. When a peer's phi crosses the threshold, a
 * full probe starts at once. Phi itself decides nothing.
 */
export class Heartbeats {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #prober: Prober;
  readonly #inFlight = new Map<string, { readonly sequence: number; readonly sentMs: number }>();
  /** Peers whose phi stays high, and until when only ordinary probes look after them. */
  readonly #quietUntilMs = new Map<string, number>();

  constructor(context: SwimContext, gossip: Gossip, prober: Prober) {
    this.#context = context;
    this.#gossip = gossip;
    this.#prober = prober;
  }

  /** A round is due. */
  tick(now: number): void {
    const { timers, settings, phi, table } = this.#context;
    timers.set('heartbeat', 0, settings.heartbeatIntervalMs);
    for (const nodeId of phi.watched()) {
      const member = table.get(nodeId);
      if (member === undefined || !isActive(member.state)) continue;
      this.#beat(member, now);
      this.#armCheck(nodeId, now);
    }
    this.#forgetUnwatched();
  }

  /** True if the ack answered a heartbeat. */
  handleAck(sender: Member, sequence: number, now: number): boolean {
    const beat = this.#inFlight.get(sender.nodeId);
    if (beat === undefined || beat.sequence !== sequence) return false;
    this.#inFlight.delete(sender.nodeId);
    this.#prober.noteRoundTrip(now - beat.sentMs);
    this.#context.phi.heartbeat(sender.nodeId, now);
    this.#context.timers.cancel('phiCheck', sender.nodeId);
    return true;
  }

  /** If a peer was silent all the time, its phi crosses the threshold now. */
  handlePhiCheck(nodeId: string, now: number): void {
    const { phi, table, settings } = this.#context;
    const member = table.get(nodeId);
    const crossingMs = phi.crossingMs(nodeId);
    if (member === undefined || crossingMs === undefined || !isActive(member.state)) return;
    if (now < crossingMs) return this.#armCheck(nodeId, now);
    if (this.#isQuiet(nodeId, now)) return;
    this.#quietUntilMs.set(nodeId, now + QUIET_ROUNDS * settings.heartbeatIntervalMs);
    this.#prober.begin(member, now, true);
  }

  /** This process was blocked, so missing answers prove nothing. */
  voidAll(now: number): void {
    this.#inFlight.clear();
    this.#context.phi.restart(now);
  }

  #beat(member: Member, now: number): void {
    const sequence = this.#context.nextSequence();
    this.#context.phi.begin(member.nodeId, now);
    this.#inFlight.set(member.nodeId, { sequence, sentMs: now });
    this.#context.counters.heartbeatsSent += 1;
    this.#gossip.ping(member, sequence);
  }

  /** Only a late peer needs a timer. Otherwise the next round comes first. */
  #armCheck(nodeId: string, now: number): void {
    const { phi, timers, settings } = this.#context;
    const crossingMs = phi.crossingMs(nodeId);
    if (crossingMs === undefined || crossingMs - now > settings.heartbeatIntervalMs || this.#isQuiet(nodeId, now))
      return;
    timers.set('phiCheck', nodeId, crossingMs - now);
  }

  #isQuiet(nodeId: string, now: number): boolean {
    return now < (this.#quietUntilMs.get(nodeId) ?? 0);
  }

  #forgetUnwatched(): void {
    const { phi } = this.#context;
    for (const nodeId of this.#inFlight.keys()) if (!phi.isWatched(nodeId)) this.#inFlight.delete(nodeId);
    for (const nodeId of this.#quietUntilMs.keys()) if (!phi.isWatched(nodeId)) this.#quietUntilMs.delete(nodeId);
  }
}

/** Rounds after a full probe during which no other one starts for the same peer. */
const QUIET_ROUNDS = 5;
