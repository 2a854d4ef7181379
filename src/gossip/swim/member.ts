import { type Random, randomInteger } from '../../base/interfaces/environment.ts';
import type { MemberRecord } from './exchange.ts';
import { isActive, type NodeInfo, type NodeState, type Tags, type Version } from './node-info.ts';
import type { ServiceLoads } from './service-loads.ts';
import { splitServices } from './services.ts';
import type { Suspicion } from './suspicion.ts';
import { announcedTags, type HeldTags, hasCurrentTags } from './tags.ts';

/**
 * The engine's mutable record of one node. The record never leaves the engine: {@link toNodeInfo}
 * creates a snapshot for other code.
 */
export interface Member extends Mutable<HeldTags> {
  readonly nodeId: string;
  epoch: number;
  incarnation: number;
  state: NodeState;
  address: string;
  gossipAddress: string;
  /**
   * The version of the announcement from which the addresses and tags were taken. It can be older
   * than `epoch` and `incarnation`, because a suspicion raises those without carrying addresses or
   * tags.
   */
  details: Version;
  /** The estimated memory of the member's tags if they were fetched separately, and otherwise 0. */
  fetchedBytes: number;
  load: number;
  /** The load of each service, from the member's latest ping or ack that included these loads. */
  serviceLoads: ServiceLoads | undefined;
  loadAtMs: number | undefined;
  lastContactMs: number | undefined;
  /** When a call or a response last arrived from the member over the reliable transport. */
  lastCallMs: number | undefined;
  /** When the local node learned that this instance of the member is alive. */
  joinedAtMs: number;
  /** Whether this instance has shown that it has the gossip key. A call does not show that. */
  hasGossiped: boolean;
  stateSinceMs: number;
  /**
   * Whether subscribers have received `nodeJoined` for this member, so that `nodes()` lists it. For
   * example, a node that had already failed when the local node first heard of it is stored but not
   * listed.
   */
  isAnnounced: boolean;
  readonly isLocal: boolean;
  suspicion: Suspicion | undefined;
  /** When the local node last sent this member a `youAre` message. Used to rate-limit those. */
  toldMs: number | undefined;
  /** The member's index in the `active` or `down` list of the member table. */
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
    joinedAtMs: Number.NEGATIVE_INFINITY,
    hasGossiped: false,
    stateSinceMs: options.nowMs,
    isAnnounced: false,
    isLocal: options.isLocal,
    suspicion: undefined,
    toldMs: undefined,
    position: -1,
  };
}

/**
 * Records a datagram, a sync or a join reply from a member, which shows that it has the gossip key.
 */
export function recordGossipFrom(member: Member, now: number): void {
  member.lastContactMs = now;
  member.hasGossiped = true;
}

/** Returns the snapshot of a member that is passed to the application. */
export function toNodeInfo(member: Member): NodeInfo {
  const { nodeId, epoch, incarnation, state, address, gossipAddress, tags, load, loadAtMs, lastContactMs, isLocal } =
    member;
  const nodeInfo = {
    nodeId,
    epoch,
    incarnation,
    state,
    address,
    gossipAddress,
    load,
    loadAtMs,
    lastContactMs,
    isLocal,
  };
  const { serviceLoads } = member;
  return {
    ...nodeInfo,
    ...(serviceLoads && { serviceLoads }),
    ...splitServices(tags),
    hasCurrentTags: hasCurrentTags(member),
  };
}

/** Returns the record of a member in the form in which it is sent to other nodes. */
export function toRecord(member: Member): MemberRecord {
  const { nodeId, epoch, incarnation, state, address, gossipAddress } = member;
  return { nodeId, epoch, incarnation, state, address, gossipAddress, ...announcedTags(member) };
}

/** Replaces a member's tags with inline tags, and clears the hash and size of any fetched tags. */
export function resetTags(member: Member, tags: Tags): void {
  member.tags = tags;
  member.tagsHash = undefined;
  member.fetchedBytes = 0;
}

/**
 * Whether a member's addresses are known. They are unknown if the local node has only heard that
 * the member failed or left, because those updates carry no addresses.
 */
export function hasAddress(member: Member): boolean {
  return member.address !== '' && member.gossipAddress !== '';
}

/**
 * Stores all known nodes except the local one. Active members (alive, suspect) and down members
 * (failed, left) are also kept in two unordered lists, so that counting and random sampling take
 * constant time, as a lookup does.
 */
export class MemberTable {
  readonly #members = new Map<string, Member>();
  readonly #activeMembers: Member[] = [];
  readonly #downMembers: Member[] = [];

  get(nodeId: string): Member | undefined {
    return this.#members.get(nodeId);
  }

  all(): IterableIterator<Member> {
    return this.#members.values();
  }

  get size(): number {
    return this.#members.size;
  }

  /** The members that are alive or suspect. The array is not a copy, and changes with the table. */
  get active(): readonly Member[] {
    return this.#activeMembers;
  }

  /** The members that have failed or left. The array is not a copy, and changes with the table. */
  get down(): readonly Member[] {
    return this.#downMembers;
  }

  add(member: Member): void {
    this.#members.set(member.nodeId, member);
    this.#addToList(member);
  }

  setState(member: Member, state: NodeState, nowMs: number): void {
    if (member.state !== state) member.stateSinceMs = nowMs;
    const isChangingList = isActive(member.state) !== isActive(state);
    if (isChangingList) this.#removeFromList(member);
    member.state = state;
    if (isChangingList) this.#addToList(member);
  }

  remove(member: Member): void {
    this.#members.delete(member.nodeId);
    this.#removeFromList(member);
  }

  sampleActive(count: number, random: Random, isWanted: (member: Member) => boolean = () => true): Member[] {
    return sampleMembers(this.#activeMembers, { count, random, isWanted });
  }

  sampleDown(count: number, random: Random, isWanted: (member: Member) => boolean): Member[] {
    return sampleMembers(this.#downMembers, { count, random, isWanted });
  }

  #addToList(member: Member): void {
    const memberList = isActive(member.state) ? this.#activeMembers : this.#downMembers;
    member.position = memberList.length;
    memberList.push(member);
  }

  /**
   * Removes a member from its list in constant time, by moving the list's last member into its
   * position.
   */
  #removeFromList(member: Member): void {
    const memberList = isActive(member.state) ? this.#activeMembers : this.#downMembers;
    const lastMember = memberList.pop() as Member;
    if (lastMember === member) return;
    memberList[member.position] = lastMember;
    lastMember.position = member.position;
  }
}

interface SampleOptions {
  readonly count: number;
  readonly random: Random;
  readonly isWanted: (member: Member) => boolean;
}

/**
 * Picks random members from a list. A small list is filtered and shuffled. For a large list, a
 * limited number of random positions is tried, so that the cost does not grow with the list.
 */
function sampleMembers(list: readonly Member[], { count, random, isWanted }: SampleOptions): Member[] {
  if (list.length <= SMALL_LIST_LENGTH) return shuffled(list.filter(isWanted), random).slice(0, count);
  const pickedMembers: Member[] = [];
  for (let tries = 0; tries < count * TRIES_PER_PICK && pickedMembers.length < count; tries++) {
    const member = list[randomInteger(random, list.length)] as Member;
    if (isWanted(member) && !pickedMembers.includes(member)) pickedMembers.push(member);
  }
  return pickedMembers;
}

const SMALL_LIST_LENGTH = 16;
const TRIES_PER_PICK = 8;

/** Returns a shuffled copy of the list (Fisher-Yates shuffle). */
export function shuffled<T>(list: readonly T[], random: Random): T[] {
  const shuffledItems = [...list];
  for (let i = shuffledItems.length - 1; i > 0; i--) {
    const swapIndex = randomInteger(random, i + 1);
    const swappedItem = shuffledItems[i] as T;
    shuffledItems[i] = shuffledItems[swapIndex] as T;
    shuffledItems[swapIndex] = swappedItem;
  }
  return shuffledItems;
}
