import { createHash } from 'node:crypto';
import type { Random } from '../../base/interfaces/environment.ts';
import { assertNever } from '../../base/util/assert-never.ts';
import { PartitionDetector, type PartitionSettings } from '../../cluster/failure-detector/partition.ts';
import { PhiDetector, type PhiOptions } from '../../cluster/failure-detector/phi.ts';
import type { MembershipEvent, SwimEffect, SwimTimer } from '../../cluster/swim/effects.ts';
import type { LifeguardPart } from '../../cluster/swim/health.ts';
import type { NodeInfo, Tags } from '../../cluster/swim/node-info.ts';
import type { SwimSettings } from '../../cluster/swim/settings.ts';
import { Swim } from '../../cluster/swim/swim.ts';
import { HASH_BYTES } from '../../cluster/swim/tags.ts';
import type { HeldAmounts } from './bounds-checker.ts';
import {
  type EventQueue,
  noticedStallMs,
  orderAfterStall,
  type ScheduledAction,
  type StallPlace,
  type WaitingInput,
} from './event-queue.ts';
import { SimulatedCalls } from './simulated-calls.ts';

/** One life of one node: an engine, and the driver that carries its effects out in virtual time. */
export class SimulatedNode {
  readonly nodeId: string;
  readonly networkName: string;
  readonly life: number;
  readonly address: string;
  readonly gossipAddress: string;
  readonly seeds: readonly string[];
  readonly swim: Swim;
  /** The events that its subscribers got, in order. */
  readonly events: SimulatedEvent[] = [];
  /** True while it says goodbye for missed nodes. */
  isGivingUp = false;
  /**
   * `running`, `leaving` after a call to leave, `gone` after it has left, crashed or given up its
   * name.
   */
  phase: 'running' | 'leaving' | 'gone' = 'running';
  /** Grows with every change of this node's view. */
  viewRevision = 0;
  /** How often it announced itself: at the start, with new tags, and to refute. */
  announcements = 0;
  /**
   * Bytes of the requests and answers that it sent over the reliable transport, before encryption.
   */
  callBytesSent = 0;
  /** Its calls over the reliable transport. */
  readonly calls: SimulatedCalls;
  /**
   * Most calls of others that it served at once, each from its arrival until its answer was back.
   */
  peakCalls = 0;
  #callsServed = 0;
  readonly #surroundings: NodeSurroundings;
  readonly #timers = new Map<number, ScheduledAction>();
  readonly #startedMs: number;
  readonly #gate = new InputGate();

  constructor(options: SimulatedNodeOptions, surroundings: NodeSurroundings) {
    const { nodeId, address, gossipAddress, seeds, settings } = options;
    this.nodeId = nodeId;
    this.networkName = options.networkName;
    this.life = options.life;
    this.address = address;
    this.gossipAddress = gossipAddress;
    this.seeds = seeds;
    this.#surroundings = surroundings;
    this.#startedMs = surroundings.queue.nowMs;
    const phi = new PhiDetector(nodeId, options.phi, settings.heartbeatIntervalMs);
    this.swim = new Swim({
      ...options,
      hasSeeds: seeds.length > 0,
      phi,
      partition: new PartitionDetector(nodeId, options.partition),
      hashTags,
    });
    this.calls = new SimulatedCalls(this, surroundings, (effects) => this.#apply(effects));
  }

  get isRunning(): boolean {
    return this.phase !== 'gone';
  }

  start(): void {
    this.#apply(this.swim.start(this.#now));
  }

  /** A datagram arrives. */
  receive(bytes: Uint8Array, from: string): void {
    this.#whenAwake('datagram', () => this.#apply(this.swim.handleDatagram(bytes, from, this.#now)));
  }

  /** A call arrives, or its answer comes back. */
  handle(action: () => void): void {
    this.#whenAwake('call', action);
  }

  /**
   * Counts the calls that it serves: up when one arrives, down when the caller has the answer or
   * gave up.
   */
  countCall(change: 1 | -1): void {
    this.#callsServed += change;
    this.peakCalls = Math.max(this.peakCalls, this.#callsServed);
  }

  setTags(tags: Tags): void {
    this.#apply(this.swim.setTags(tags, this.#now));
  }

  /** Keeps the loads of these nodes fresh. */
  followLoads(nodeIds: readonly string[]): void {
    this.#apply(this.swim.followLoads(nodeIds, this.#now));
  }

  forgetMissingNodes(): void {
    this.isGivingUp = true;
    this.#apply(this.swim.forgetMissingNodes(this.#now));
    this.isGivingUp = false;
  }

  leave(): void {
    this.phase = 'leaving';
    this.#apply(this.swim.leave(this.#now));
  }

  /** The process is gone: no goodbye, no timers. */
  crash(): void {
    this.phase = 'gone';
    for (const timer of this.#timers.values()) timer.cancel();
    this.#timers.clear();
    this.#gate.clear();
  }

  /**
   * Blocks the event loop, so that input waits in the socket and timers are late. False if it is
   * blocked already.
   */
  pause(): boolean {
    if (this.#gate.isStalled) return false;
    this.#gate.stall(this.#now);
    return true;
  }

  /** Unblocks the event loop, which then handles its input in the order of Node.js. */
  resume(place: StallPlace = 'timer'): void {
    const sinceMs = this.#gate.endStall();
    if (sinceMs === undefined || this.phase === 'gone') return;
    const noticedMs = noticedStallMs(this.#now - sinceMs, sinceMs - this.#startedMs);
    if (noticedMs > 0) this.#apply(this.swim.noteStall(noticedMs, this.#now));
    this.#gate.release(place, () => this.isRunning);
  }

  /** Stops reading messages while timers keep running, or reads again, first what waits. */
  setDeaf(isDeaf: boolean): void {
    this.#gate.setDeaf(isDeaf);
    if (!isDeaf) this.#gate.release('timer', () => this.isRunning);
  }

  /** All nodes as this one sees them. */
  nodes(): readonly NodeInfo[] {
    return this.swim.nodes();
  }

  /** What its engine and its driver keep, for the checkers. */
  heldAmounts(): HeldAmounts {
    return { stats: this.swim.stats(), timers: this.#timers.size, joins: this.calls.joinsUnderWay };
  }

  /** Carries out what the engine asked for. */
  #apply(effects: readonly SwimEffect[]): void {
    for (const effect of effects) {
      if (this.phase === 'gone') return;
      this.#surroundings.watch(this, effect);
      this.#carryOut(effect);
    }
    this.#surroundings.stepped(this);
  }

  #carryOut(effect: SwimEffect): void {
    switch (effect.kind) {
      case 'sendDatagram':
        return this.#surroundings.sendDatagram(this, effect.to, effect.bytes);
      case 'sendReliablePing':
        return this.calls.ping(effect);
      case 'requestSync':
        return this.calls.sync(effect.address);
      case 'fetchTags':
        return this.calls.fetchTags(effect);
      case 'joinSeeds':
        return this.calls.joinSeeds(effect.reason);
      case 'replyJoin':
        return this.calls.replyJoin(effect);
      case 'scheduleTimer':
        return this.#schedule(effect.timer, effect.afterMs);
      case 'cancelTimer':
        this.#timers.get(effect.timer.generation)?.cancel();
        this.#timers.delete(effect.timer.generation);
        return;
      case 'emit':
        this.events.push({ atMs: this.#now, event: effect.event });
        return;
      case 'nameConflict':
        if (effect.isLocal) this.crash();
        return;
      case 'leaveFinished':
        return this.crash();
      case 'memberChanged':
        if (effect.nodeId === this.nodeId) this.announcements += 1;
        this.viewRevision += 1;
        return;
      case 'memberForgotten':
        this.viewRevision += 1;
        return;
      case 'loadChanged':
      case 'dropped':
        return;
      default:
        assertNever(effect, 'effect');
    }
  }

  #schedule(timer: SwimTimer, afterMs: number): void {
    const action = this.#surroundings.queue.after(afterMs, () => {
      this.#timers.delete(timer.generation);
      this.#whenAwake('timer', () => this.#apply(this.swim.handleTimer(timer, this.#now)));
    });
    this.#timers.set(timer.generation, action);
  }

  #whenAwake(kind: WaitingInput['kind'], action: () => void): void {
    if (this.phase !== 'gone' && !this.#gate.pass(kind, action)) this.#surroundings.noteOverflow();
  }

  get #now(): number {
    return this.#surroundings.queue.nowMs;
  }
}

/** As real nodes make it. */
export function hashTags(encoded: Uint8Array): string {
  return createHash('sha256')
    .update(encoded)
    .digest('hex')
    .slice(0, 2 * HASH_BYTES);
}

/**
 * Keeps the input of a simulated node while its event loop is blocked (`stalled`), or its messages
 * while it does not read them (`deaf`).
 */
class InputGate {
  #stalledSinceMs: number | undefined;
  #isDeaf = false;
  #waiting: WaitingInput[] = [];
  #datagrams = 0;

  get isStalled(): boolean {
    return this.#stalledSinceMs !== undefined;
  }

  /** Runs the action, or keeps it for later. False if it is lost, because the socket is full. */
  pass(kind: WaitingInput['kind'], action: () => void): boolean {
    const mustWait = this.#stalledSinceMs !== undefined || (this.#isDeaf && kind !== 'timer');
    if (!mustWait) action();
    else if (kind === 'datagram' && this.#datagrams >= SOCKET_BUFFER) return false;
    else {
      if (kind === 'datagram') this.#datagrams += 1;
      this.#waiting.push({ kind, action });
    }
    return true;
  }

  stall(nowMs: number): void {
    this.#stalledSinceMs ??= nowMs;
  }

  /** Returns since when the event loop was blocked. Undefined if it was not. */
  endStall(): number | undefined {
    const sinceMs = this.#stalledSinceMs;
    this.#stalledSinceMs = undefined;
    return sinceMs;
  }

  setDeaf(isDeaf: boolean): void {
    this.#isDeaf = isDeaf;
  }

  /**
   * Runs what waited while `goesOn`, in the order of Node.js after a block in this place. Does
   * nothing while the loop is blocked.
   */
  release(place: StallPlace, goesOn: () => boolean): void {
    if (this.isStalled) return;
    const waiting = this.#waiting;
    this.clear();
    for (const input of orderAfterStall(waiting, place)) if (goesOn()) input.action();
  }

  /** Forgets what waits. */
  clear(): void {
    this.#waiting = [];
    this.#datagrams = 0;
  }
}

/** Small datagrams that a socket of Linux buffers by default: 208 KiB, 768 bytes for each. */
const SOCKET_BUFFER = 277;

/** How a simulated node is made. */
interface SimulatedNodeOptions {
  readonly nodeId: string;
  /** Counts the lives that the simulation has begun. */
  readonly life: number;
  /** Its name in the rules of the network: the node id, unless two processes share one. */
  readonly networkName: string;
  readonly epoch: number;
  readonly address: string;
  readonly gossipAddress: string;
  /** Node ids. */
  readonly seeds: readonly string[];
  readonly clusterName: string;
  readonly tags: Tags;
  readonly settings: SwimSettings;
  readonly phi: PhiOptions;
  readonly partition: Partial<PartitionSettings>;
  readonly random: Random;
  readonly without: readonly LifeguardPart[];
}

/** What a simulated node needs of the simulation around it. */
export interface NodeSurroundings {
  readonly queue: EventQueue;
  sendDatagram(from: SimulatedNode, to: string, bytes: Uint8Array): void;
  /**
   * Carries a call to the node at `address`. Calls exactly one of the two callbacks, unless this
   * node dies first.
   */
  call(from: SimulatedNode, request: SimulatedCall): void;
  /** The present RPC address of a node, as DNS would return it. */
  resolve(nodeId: string): string | undefined;
  /** Sees every effect before it is carried out. */
  watch(node: SimulatedNode, effect: SwimEffect): void;
  /** All effects of one call of the engine were carried out. */
  stepped(node: SimulatedNode): void;
  /** A datagram was lost, because the socket of a blocked node was full. */
  noteOverflow(): void;
}

/** A call over the reliable transport: the handler runs on the answering node. */
export interface SimulatedCall {
  readonly address: string;
  readonly timeoutMs: number;
  readonly handle: (server: SimulatedNode, answer: (bytes: Uint8Array) => void) => void;
  readonly onAnswer: (bytes: Uint8Array) => void;
  readonly onFailure: () => void;
}

/** An event that the subscribers of a simulated node got. */
interface SimulatedEvent {
  /** Virtual milliseconds since the start of the simulation. */
  readonly atMs: number;
  readonly event: MembershipEvent;
}
