import type { SwimContext } from './context.ts';
import type { MemberRecord } from './exchange.ts';
import type { Gossip } from './gossip.ts';
import type { LocalNode } from './local-node.ts';
import { createMember, hasAddress, type Member, resetTags, toNodeInfo, toRecord } from './member.ts';
import type { NewsPart } from './messages.ts';
import { compareVersions, isActive, type NodeInfo, type NodeState, type Tags, type Version } from './node-info.ts';
import { splitServices } from './services.ts';
import { baseSuspicionMs } from './settings.ts';
import { confirmationsNeeded, lossWindowMs, Suspicion, suspicionMinMs } from './suspicion.ts';
import type { TagExchange } from './tag-exchange.ts';
import { hasCurrentTags, hasSameTags, isSameReference, NO_TAGS, tagMemory } from './tags.ts';

/**
 * How this node sees the others, and the rules by which news changes that.
 *
 * ```
 * alive   -> suspect  a probe failed here, its announcements contradict each other, or another node calls it suspect or failed
 * suspect -> alive    it announced a higher incarnation
 * suspect -> failed   it did not refute the suspicion in time, or a newcomer to a full cluster took its slot
 * failed  -> alive    it announced a higher incarnation;    failed -> suspect  another node suspects a higher one
 * any     -> left     it said goodbye;                      left   -> alive    it announced a higher incarnation
 * any     -> alive    it began a new life (higher epoch);   left   -> failed   another node calls a new life failed
 * ```
 * A node never takes over the verdict "failed" from another. It counts it as a suspicion with all
 * confirmations, so the accused has at least the shortest suspicion time to refute it to every
 * observer. News that leaves the state unchanged still raises the version on record, so that older
 * news cannot bring a node back.
 */
export class ClusterView {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #localNode: LocalNode;
  readonly #tags: TagExchange;

  constructor(context: SwimContext, parts: ViewParts) {
    this.#context = context;
    this.#gossip = parts.gossip;
    this.#localNode = parts.localNode;
    this.#tags = parts.tags;
  }

  /** Takes in one piece of gossip that `sender` passed on. */
  hearNews(part: NewsPart, sender: string, now: number): void {
    if (part.kind === 'alive') return this.hearRecord({ ...part, state: part.kind }, sender, now);
    const { kind: state, nodeId, epoch, incarnation } = part;
    const from = part.kind === 'left' ? nodeId : part.from;
    this.hearRecord({ nodeId, epoch, incarnation, state, address: '', gossipAddress: '', tags: NO_TAGS }, from, now);
  }

  /** Takes in what `from` says of a node. The address is empty when `from` tells only the state. */
  hearRecord(record: MemberRecord, from: string, now: number): void {
    const { self, table, expelled, epochs } = this.#context;
    if (record.nodeId === self.nodeId)
      return this.#localNode.hear(contradicts(record, self) ? { ...record, state: 'suspect' } : record);
    if (expelled.has(record.nodeId)) return;
    if (!epochs.isPossible(record.epoch, table.get(record.nodeId)?.epoch))
      return this.#context.drop('futureLife', record.gossipAddress);
    if (isActive(record.state) && record.address !== '') this.#hearAlive(record, from, now);
    const member = table.get(record.nodeId);
    if (member === undefined) {
      // Remembered without telling anyone, so that older news of this node is recognized as old.
      if (!isActive(record.state)) this.#add(createMember(record, { nowMs: now, isLocal: false }));
    } else if (record.state === 'suspect') this.#hearSuspect(member, { ...record, from }, now);
    else if (record.state === 'failed') this.#hearFailed(member, { ...record, from }, now);
    else if (record.state === 'left') this.#hearLeft(member, record, now);
  }

  /** This node's own probe of a member failed, or it heard contradicting announcements. */
  suspect(member: Member, now: number): void {
    const { epoch, incarnation } = member;
    this.#hearSuspect(member, { epoch, incarnation, from: this.#context.self.nodeId }, now);
  }

  /** A suspicion's timer is due. */
  endSuspicion(nodeId: string, now: number): void {
    const member = this.#context.table.get(nodeId);
    if (member?.suspicion === undefined || member.state !== 'suspect') return;
    if (now < member.suspicion.deadlineMs) return this.#armSuspicion(member, now);
    this.#fail(member, now);
  }

  /**
   * Frees a slot for a node that has shown its certificate: a suspect that was not heard for long,
   * or never, fails at once. False if there is none.
   */
  makeRoom(now: number): boolean {
    const silent = this.#context.table.active.find(({ state, lastContactMs }) => {
      return state === 'suspect' && (lastContactMs === undefined || now - lastContactMs >= LONG_SILENCE_MS);
    });
    if (silent !== undefined) this.#fail(silent, now);
    return silent !== undefined;
  }

  #fail(member: Member, now: number): void {
    this.#setState(member, 'failed', now);
    if (member.isAnnounced) this.#context.emitAbout('nodeFailed', member);
    this.#spread(member, this.#context.self.nodeId);
  }

  /**
   * This process was blocked for `byMs` and could hear no one refute: all suspicions last that much
   * longer.
   */
  shiftSuspicions(byMs: number, now: number): void {
    for (const member of this.#context.table.active) {
      member.suspicion?.shift(byMs);
      this.#armSuspicion(member, now);
    }
  }

  /** The tags that a member announced by reference were fetched. */
  takeTags(member: Member, tags: Tags, now: number): void {
    const previousTags = member.tags;
    member.tags = tags;
    member.tagsHash = member.tagsReference?.hash;
    member.fetchedBytes = tagMemory(tags);
    this.#context.noteChange(member);
    this.#tellDetails(member, previousTags, now);
  }

  /**
   * The operator says that a failed member is gone for good. That is as good as its goodbye, until
   * it objects.
   */
  giveUp(member: Member, now: number): void {
    if (member.state === 'failed') this.#hearLeft(member, member, now);
  }

  /**
   * Excludes an expelled node regardless of gossip about it, or readmits it. Expulsions are not
   * gossiped: each node learns of expulsions over the reliable transport.
   */
  setExpelled(nodeId: string, isExpelled: boolean, now: number): void {
    const { expelled, table, queue } = this.#context;
    if (!isExpelled) return void expelled.delete(nodeId);
    expelled.add(nodeId);
    const member = table.get(nodeId);
    // A failed node may still be expected after it was forgotten.
    if (member === undefined) return this.#stopExpecting(nodeId, now);
    if (member.state === 'left') return;
    const wasActive = isActive(member.state);
    this.#setState(member, 'left', now);
    queue.forget(nodeId);
    if (wasActive && member.isAnnounced) this.#context.emitAbout('nodeLeft', member);
  }

  /**
   * Forgets members that have been gone for long, and the oldest when there are too many. Those
   * that a partition cut off are kept longest.
   */
  forgetOld(now: number): void {
    const { table, settings, partition } = this.#context;
    const missed = new Set(table.down.filter((member) => partition.isMissed(member.nodeId, now)));
    const leastFirst = [...table.down].sort(
      (a, b) => Number(missed.has(a)) - Number(missed.has(b)) || a.stateSinceMs - b.stateSinceMs,
    );
    const surplus = leastFirst.length - this.#maxDown;
    leastFirst.forEach((member, index) => {
      const retentionMs = member.state === 'left' ? settings.leftRetentionMs : settings.failedRetentionMs;
      const isOver = now - member.stateSinceMs >= retentionMs && !missed.has(member);
      if (index < surplus || isOver) this.#forget(member);
    });
  }

  /**
   * Keeps made-up nodes from filling the memory between two rounds of {@link forgetOld}. Cheap
   * while there are few.
   */
  bound(now: number): void {
    if (this.#context.table.down.length > this.#maxDown * SURPLUS_SHARE + SURPLUS_ITEMS) this.forgetOld(now);
  }

  /** The most failed and left members to remember. */
  get #maxDown(): number {
    return Math.max(this.#context.settings.maxTombstones, 2 * this.#context.clusterSize);
  }

  #hearAlive(record: MemberRecord, from: string, now: number): void {
    const { table } = this.#context;
    const member = table.get(record.nodeId);
    const order = member === undefined ? 1 : compareVersions(record, member);
    const isJoining = order > 0 && !(member !== undefined && isActive(member.state));
    if (isJoining && !this.#admit(record)) return;
    if (member === undefined) this.#addAlive(record, now);
    else if (order > 0 && record.epoch > member.epoch) this.#restart(member, record, now);
    else if (order > 0) this.#revive(member, record, now);
    else if (order === 0 && compareVersions(record, member.details) > 0) this.#takeDetails(member, record, now);
    else if (contradicts(record, member)) this.suspect(member, now);
    const known = table.get(record.nodeId);
    if (known !== undefined && record.tagsReference !== undefined) this.#tags.want(known, from, now);
  }

  /** Whether a node that is not active here may become so. */
  #admit({ gossipAddress }: Pick<Member, 'gossipAddress'>): boolean {
    if (!this.#context.isFull) return true;
    this.#context.drop('membersFull', gossipAddress);
    return false;
  }

  #addAlive(record: MemberRecord, now: number): void {
    const member = createMember({ ...record, state: 'alive' }, { nowMs: now, isLocal: false });
    this.#add(member);
    this.#announceJoin(member);
  }

  /**
   * A higher epoch: the name has a new life, and nothing on record about the old one applies to it.
   */
  #restart(member: Member, record: MemberRecord, now: number): void {
    const { phi } = this.#context;
    const previous = toNodeInfo(member);
    const isContinued = member.isAnnounced && member.state !== 'left';
    if (isActive(member.state)) phi.remove(member.nodeId);
    // If the old process still runs, it hears at once that someone else claims its name.
    if (isActive(member.state) && record.gossipAddress !== member.gossipAddress)
      this.#gossip.send(member.gossipAddress, { ...record, kind: 'youAre', state: 'alive' });
    setVersion(member, record);
    member.load = 0;
    member.serviceLoads = undefined;
    member.loadAtMs = undefined;
    member.lastContactMs = undefined;
    member.lastCallMs = undefined;
    this.#copyDetails(member, record, now);
    this.#setState(member, 'alive', now);
    phi.add(member.nodeId);
    if (!isContinued) return this.#announceJoin(member, previous);
    // Told at once, because nothing may go to the old process. Tags that are still to be fetched
    // are reported later.
    this.#context.emit({ kind: 'nodeRestarted', node: toNodeInfo(member), previous });
    this.#spread(member);
  }

  /** A higher incarnation of the same life: the member refuted a suspicion, or has new tags. */
  #revive(member: Member, record: MemberRecord, now: number): void {
    const before = member.state;
    const previousTags = member.tags;
    const previous = toNodeInfo(member);
    setVersion(member, record);
    this.#copyDetails(member, record, now);
    this.#setState(member, 'alive', now);
    if (!member.isAnnounced || before === 'left')
      return this.#announceJoin(member, before === 'left' ? previous : undefined);
    if (before !== 'alive')
      this.#context.emit({ kind: 'nodeRecovered', node: toNodeInfo(member), previousState: before });
    // A process never moves, so one of the addresses is forged. Subscribers must not be left with
    // that one.
    if (member.address !== previous.address)
      this.#context.emit({
        kind: 'nodeRestarted',
        node: toNodeInfo(member),
        previous: { ...previous, state: 'alive' },
      });
    this.#emitTags(member, previousTags);
    this.#spread(member);
  }

  /**
   * The version is on record from a suspicion. Only now do the address and the tags that belong to
   * it arrive.
   */
  #takeDetails(member: Member, record: MemberRecord, now: number): void {
    const previousTags = member.tags;
    this.#copyDetails(member, record, now);
    this.#context.noteChange(member);
    if (isActive(member.state)) this.#tellDetails(member, previousTags, now);
  }

  #tellDetails(member: Member, previousTags: Tags, now: number): void {
    if (member.isAnnounced) return this.#emitTags(member, previousTags);
    this.#emitJoin(member);
    if (member.isAnnounced && member.state === 'suspect') this.#emitSuspect(member, now);
  }

  #hearSuspect(member: Member, claim: Accusation, now: number): void {
    const order = compareVersions(claim, member);
    if (order < 0 || (order === 0 && !isActive(member.state))) return;
    if (order === 0 && member.state === 'suspect') return this.#confirm(member, claim.from, now);
    if (!isActive(member.state) && !this.#admit(member)) return;
    const previous = toNodeInfo(member);
    setVersion(member, claim);
    this.#comeBack(member, previous, now);
    this.#beginSuspicion(member, claim.from, now);
  }

  /**
   * The suspicion has a newer version than was on record, so the node must have been alive in
   * between.
   */
  #comeBack(member: Member, previous: NodeInfo, now: number): void {
    const { phi } = this.#context;
    const isNewLife = member.epoch > previous.epoch;
    if (isNewLife && isActive(previous.state)) phi.remove(member.nodeId);
    if (isActive(previous.state) && !isNewLife) return;
    // Alive first, so that a new life of a suspect is reported as suspect again.
    this.#setState(member, 'alive', now);
    if (isNewLife) phi.add(member.nodeId);
    if (!member.isAnnounced || previous.state === 'left') this.#emitJoin(member, previous);
    else if (isNewLife) this.#context.emit({ kind: 'nodeRestarted', node: toNodeInfo(member), previous });
    else this.#context.emit({ kind: 'nodeRecovered', node: toNodeInfo(member), previousState: 'failed' });
  }

  #beginSuspicion(member: Member, from: string, now: number): void {
    const { settings, clusterSize, without, counters } = this.#context;
    const wasSuspect = member.state === 'suspect';
    this.#setState(member, 'suspect', now);
    const minMs = suspicionMinMs(baseSuspicionMs(settings), clusterSize);
    const needed = without.has('confirmations') ? 0 : confirmationsNeeded(clusterSize);
    member.suspicion = new Suspicion({ minMs, maxMs: minMs * settings.suspicionMaxMult, needed }, from, now);
    if (!wasSuspect) {
      counters.suspicionsRaised += 1;
      if (member.isAnnounced) this.#emitSuspect(member, now);
    }
    this.#spread(member, from);
    this.#armSuspicion(member, now);
  }

  /** One more node accuses a suspect. */
  #confirm(member: Member, from: string, now: number): void {
    if (!member.suspicion?.confirm(from)) return;
    const { nodeId, epoch, incarnation } = member;
    this.#gossip.spreadAlso({ kind: 'suspect', nodeId, epoch, incarnation, from });
    this.#armSuspicion(member, now);
  }

  #armSuspicion(member: Member, now: number): void {
    if (member.suspicion !== undefined)
      this.#context.timers.set('suspicion', member.nodeId, member.suspicion.deadlineMs - now);
  }

  #hearFailed(member: Member, claim: Accusation, now: number): void {
    const order = compareVersions(claim, member);
    if (order < 0 || (order === 0 && !isActive(member.state))) return;
    if (isActive(member.state)) {
      if (order > 0 || member.state === 'alive') this.#hearSuspect(member, claim, now);
      member.suspicion?.settle();
      return this.#armSuspicion(member, now);
    }
    const previous = toNodeInfo(member);
    setVersion(member, claim);
    if (member.state === 'left' && claim.epoch > previous.epoch) {
      // It had left, and its next life was over before this node heard of it. That life said no
      // goodbye, and calling it left would end it wherever it is still alive. Subscribers never
      // heard of it.
      this.#setState(member, 'failed', now);
      this.#hide(member, previous);
    } else this.#context.noteChange(member);
    this.#spread(member, claim.from);
  }

  #hearLeft(member: Member, version: Version, now: number): void {
    const order = compareVersions(version, member);
    if (order < 0 || (order === 0 && member.state === 'left')) return;
    const wasActive = isActive(member.state);
    setVersion(member, version);
    this.#setState(member, 'left', now);
    if (wasActive && member.isAnnounced) this.#context.emitAbout('nodeLeft', member);
    this.#spread(member);
  }

  #add(member: Member): void {
    this.#context.table.add(member);
    this.#context.noteChange(member);
    if (isActive(member.state)) this.#welcome(member, member.stateSinceMs);
    else if (member.state === 'left') this.#stopExpecting(member.nodeId, member.stateSinceMs);
  }

  /** The partition detector still expects a failed node that is forgotten. */
  #forget(member: Member): void {
    const { nodeId } = member;
    this.#context.table.remove(member);
    this.#context.queue.forget(nodeId);
    this.#context.push({ kind: 'memberForgotten', nodeId });
    if (member.isAnnounced) this.#context.emitAbout('nodeReaped', member);
  }

  /**
   * Moves a member to a state and ends what belonged to the old one. Reports a change even if the
   * state is the same.
   */
  #setState(member: Member, state: NodeState, now: number): void {
    const { table, timers } = this.#context;
    const wasActive = isActive(member.state);
    const silentSinceMs = member.stateSinceMs;
    if (member.suspicion !== undefined) timers.cancel('suspicion', member.nodeId);
    member.suspicion = undefined;
    table.setState(member, state, now);
    this.#context.noteChange(member);
    if (state === 'left' && !wasActive) this.#stopExpecting(member.nodeId, now);
    if (wasActive === isActive(state)) return;
    if (isActive(state)) this.#welcome(member, now);
    else this.#dismiss(member, { nowMs: now, silentSinceMs });
  }

  /** A member takes part from now on. */
  #welcome(member: Member, now: number): void {
    const { phi, partition, probeList } = this.#context;
    this.#context.hasSizeChanged = true;
    phi.add(member.nodeId);
    partition.noteReachable(member.nodeId, member.address, now);
    probeList.add(member.nodeId);
    this.#context.toGreet?.push(member.nodeId);
    this.#gossip.wake();
  }

  /** A member no longer takes part. */
  #dismiss(member: Member, times: { readonly nowMs: number; readonly silentSinceMs: number }): void {
    const { phi, partition, timers, settings, clusterSize } = this.#context;
    this.#context.hasSizeChanged = true;
    if (member.state === 'failed') this.#context.failures += 1;
    phi.remove(member.nodeId);
    timers.cancel('phiCheck', member.nodeId);
    if (member.state === 'left') partition.noteGone(member.nodeId, times.nowMs);
    else partition.noteLost(member.nodeId, { ...times, windowMs: lossWindowMs(settings, clusterSize) });
  }

  /** A node that had failed, and may be forgotten, will not come back. */
  #stopExpecting(nodeId: string, now: number): void {
    this.#context.hasSizeChanged = true;
    this.#context.partition.noteGone(nodeId, now);
  }

  /**
   * Takes over address and tags. Until announced tags are fetched, a member keeps those of the same
   * life.
   */
  #copyDetails(member: Member, record: MemberRecord, now: number): void {
    member.address = record.address;
    member.gossipAddress = record.gossipAddress;
    member.tagsReference = record.tagsReference;
    const isSameLife = record.epoch === member.details.epoch;
    if (record.tagsReference === undefined || !(isSameLife || hasCurrentTags(member))) resetTags(member, record.tags);
    member.details = { epoch: record.epoch, incarnation: record.incarnation };
    if (isActive(member.state)) this.#context.partition.noteReachable(member.nodeId, member.address, now);
  }

  /**
   * Tells the subscribers and the cluster that a node is there. `previous`: how subscribers knew it
   * before it left.
   */
  #announceJoin(member: Member, previous?: NodeInfo): void {
    this.#context.noteChange(member);
    this.#emitJoin(member, previous);
    this.#spread(member);
  }

  /** Tells the subscribers that a node is there, once its addresses and tags are known. */
  #emitJoin(member: Member, previous?: NodeInfo): void {
    if (!hasAddress(member) || !hasCurrentTags(member)) return this.#hide(member, previous);
    member.isAnnounced = true;
    this.#context.emitAbout('nodeJoined', member);
  }

  /**
   * Stops showing a node. Subscribers who knew it as `previous`, which had left, are told that it
   * is forgotten, or they would keep it forever.
   */
  #hide(member: Member, previous: NodeInfo | undefined): void {
    const wasAnnounced = member.isAnnounced;
    member.isAnnounced = false;
    if (wasAnnounced && previous !== undefined) this.#context.emit({ kind: 'nodeReaped', node: previous });
  }

  #emitTags(member: Member, previousTags: Tags): void {
    if (hasSameTags(member.tags, previousTags)) return;
    this.#context.emit({
      kind: 'nodeTagsUpdated',
      node: toNodeInfo(member),
      previousTags: splitServices(previousTags).tags,
    });
  }

  #emitSuspect(member: Member, now: number): void {
    this.#context.emit({
      kind: 'nodeSuspect',
      node: toNodeInfo(member),
      phi: this.#context.phi.phi(member.nodeId, now),
    });
  }

  /** Gossips what is on record of a member. `from`: which node calls it suspect or failed. */
  #spread(member: Member, from = ''): void {
    this.#gossip.spread({ kind: member.state, ...toRecord(member), from });
  }
}

interface ViewParts {
  readonly gossip: Gossip;
  readonly localNode: LocalNode;
  readonly tags: TagExchange;
}

/** Another node's word that a member is suspect or failed. */
interface Accusation extends Version {
  readonly from: string;
}

/**
 * One version with two contents: one is forged. The lie stays until its node announces a higher
 * one.
 */
function contradicts(record: MemberRecord, member: Member): boolean {
  if (record.state !== 'alive' || member.state !== 'alive' || compareVersions(record, member) !== 0) return false;
  if (record.address !== member.address || record.gossipAddress !== member.gossipAddress) return true;
  if (record.tagsReference === undefined && member.tagsReference === undefined)
    return !hasSameTags(record.tags, member.tags);
  return !isSameReference(record.tagsReference, member.tagsReference);
}

function setVersion(member: Member, version: Version): void {
  member.epoch = version.epoch;
  member.incarnation = version.incarnation;
}

const LONG_SILENCE_MS = 60_000;

/** From this many down members above the limit on, sorting them is worth its time. */
const SURPLUS_SHARE = 1.25;
const SURPLUS_ITEMS = 64;
