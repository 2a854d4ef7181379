import { type Random, randomInteger } from '../../base/interfaces/environment.ts';
import type { MemberRecord } from './exchange.ts';
import { isActive, type NodeInfo, type NodeState, type Tags, type Version } from './node-info.ts';
import type { ServiceLoads } from './service-loads.ts';
import { splitServices } from './services.ts';
import type { Suspicion } from './suspicion.ts';
import { announcedTags, type HeldTags, hasCurrentTags } from './tags.ts';

/**
 * What the engine keeps of one node. Private to the engine; {@link toNodeInfo} makes the snapshot
 * that leaves it.
 */
export interface Member extends Mutable<HeldTags> {
  readonly nodeId: string;
  epoch: number;
  incarnation: number;
  state: NodeState;
  address: string;
  gossipAddress: string;
  /**
   * The version that address and tags are from. Older than epoch and incarnation if those came from
   * a suspicion.
   */
  details: Version;
  /** The memory that its tags take, if they were fetched. Otherwise 0. */
  fetchedBytes: number;
  load: number;
  /** From its last ping or ack that had them. */
  serviceLoads: ServiceLoads | undefined;
  /** When the load was heard. */
  loadAtMs: number | undefined;
  lastContactMs: number | undefined;
  /** Last traffic on the reliable transport. */
  lastCallMs: number | undefined;
  stateSinceMs: number;
  /**
   * Whether subscribers know that it joined. A failed or left node known only from others is kept,
   * but not shown.
   */
  isAnnounced: boolean;
  readonly isLocal: boolean;
  suspicion: Suspicion | undefined;
  /** When this node last told it how it sees it. */
  toldMs: number | undefined;
  /** Index in the table's list of active or of down members. */
  position: number;
}

type Mutable<T> = { -readonly [K in keyof T]: T[K] };

export function createMember(
  record: MemberRecord,
  options: { readonly nowMs: number; readonly isLocal: boolean },
): Member {
  return {
    nodeId: record.nodeId,
    epoch: record.epoch,
    incarnation: record.incarnation,
    state: record.state,
    address: record.address,
    gossipAddress: record.gossipAddress,
    tags: record.tags,
    tagsHash: undefined,
    tagsReference: record.tagsReference,
    details: { epoch: record.epoch, incarnation: record.incarnation },
    fetchedBytes: 0,
    load: 0,
    serviceLoads: undefined,
    loadAtMs: undefined,
    lastContactMs: undefined,
    lastCallMs: undefined,
    stateSinceMs: options.nowMs,
    isAnnounced: false,
    isLocal: options.isLocal,
    suspicion: undefined,
    toldMs: undefined,
    position: -1,
  };
}

/** The public snapshot. */
export function toNodeInfo(member: Member): NodeInfo {
  const { nodeId, epoch, incarnation, state, address, gossipAddress, tags, load, loadAtMs, lastContactMs, isLocal } =
    member;
  const info = { nodeId, epoch, incarnation, state, address, gossipAddress, load, loadAtMs, lastContactMs, isLocal };
  const { serviceLoads } = member;
  return {
    ...info,
    ...(serviceLoads && { serviceLoads }),
    ...splitServices(tags),
    hasCurrentTags: hasCurrentTags(member),
  };
}

/** What to tell another node. */
export function toRecord(member: Member): MemberRecord {
  const { nodeId, epoch, incarnation, state, address, gossipAddress } = member;
  return { nodeId, epoch, incarnation, state, address, gossipAddress, ...announcedTags(member) };
}

/** Replaces the tags with some that were not fetched. */
export function resetTags(member: Member, tags: Tags): void {
  member.tags = tags;
  member.tagsHash = undefined;
  member.fetchedBytes = 0;
}

/** False for a node of which only its end was heard. */
export function hasAddress(member: Member): boolean {
  return member.address !== '' && member.gossipAddress !== '';
}

/**
 * All other nodes that are known. Looking one up, counting and picking at random take the same time
 * at any size, because active members (alive, suspect) and down members (failed, left) are in two
 * unordered lists.
 */
export class MemberTable {
  readonly #members = new Map<string, Member>();
  readonly #active: Member[] = [];
  readonly #down: Member[] = [];

  get(nodeId: string): Member | undefined {
    return this.#members.get(nodeId);
  }

  all(): IterableIterator<Member> {
    return this.#members.values();
  }

  get size(): number {
    return this.#members.size;
  }

  /** Alive and suspect members. Changes in place. */
  get active(): readonly Member[] {
    return this.#active;
  }

  /** Failed and left members. Changes in place. */
  get down(): readonly Member[] {
    return this.#down;
  }

  add(member: Member): void {
    this.#members.set(member.nodeId, member);
    this.#insert(member);
  }

  setState(member: Member, state: NodeState, nowMs: number): void {
    if (member.state !== state) member.stateSinceMs = nowMs;
    const isMoving = isActive(member.state) !== isActive(state);
    if (isMoving) this.#take(member);
    member.state = state;
    if (isMoving) this.#insert(member);
  }

  remove(member: Member): void {
    this.#members.delete(member.nodeId);
    this.#take(member);
  }

  /** Up to `count` different active members that `isWanted` accepts, at random. */
  sampleActive(count: number, random: Random, isWanted: (member: Member) => boolean = () => true): Member[] {
    return sample(this.#active, { count, random, isWanted });
  }

  /** Up to `count` different down members that `isWanted` accepts, at random. */
  sampleDown(count: number, random: Random, isWanted: (member: Member) => boolean): Member[] {
    return sample(this.#down, { count, random, isWanted });
  }

  #insert(member: Member): void {
    const list = isActive(member.state) ? this.#active : this.#down;
    member.position = list.length;
    list.push(member);
  }

  /** The last member of the list fills the gap. */
  #take(member: Member): void {
    const list = isActive(member.state) ? this.#active : this.#down;
    const last = list.pop() as Member;
    if (last === member) return;
    list[member.position] = last;
    last.position = member.position;
  }
}

interface SampleOptions {
  readonly count: number;
  readonly random: Random;
  readonly isWanted: (member: Member) => boolean;
}

/**
 * Shuffles small lists. Draws positions from large ones, so that the cost does not grow with the
 * list.
 */
function sample(list: readonly Member[], { count, random, isWanted }: SampleOptions): Member[] {
  if (list.length <= SMALL_LIST) return shuffled(list.filter(isWanted), random).slice(0, count);
  const picked: Member[] = [];
  for (let tries = 0; tries < count * TRIES_EACH && picked.length < count; tries++) {
    const member = list[randomInteger(random, list.length)] as Member;
    if (isWanted(member) && !picked.includes(member)) picked.push(member);
  }
  return picked;
}

const SMALL_LIST = 16;
const TRIES_EACH = 8;

/** A shuffled copy (Fisher-Yates). */
export function shuffled<T>(list: readonly T[], random: Random): T[] {
  const copy = [...list];
  for (let i = copy.length - 1; i > 0; i--) {
    const other = randomInteger(random, i + 1);
    const item = copy[i] as T;
    copy[i] = copy[other] as T;
    copy[other] = item;
  }
  return copy;
}
