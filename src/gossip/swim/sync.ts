import { hashText } from '../../base/util/hash-text.ts';
import { findOrAdd } from '../../base/util/lists.ts';
import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';
import {
  type DigestEntry,
  MAX_DIGEST_ENTRIES,
  MAX_RECORDS_BYTES,
  type MemberRecord,
  recordBytes,
  type SyncReply,
  type SyncRequest,
} from './exchange.ts';
import type { LocalNode } from './local-node.ts';
import { hasAddress, type Member, recordGossipFrom, toRecord } from './member.ts';
import { compareVersions, isActive, supersedes, type Tags } from './node-info.ts';

/**
 * Implements push-pull anti-entropy: two nodes exchange their membership views over the reliable
 * transport, to repair what gossip has missed. They compare digests, and send each other only the
 * records that differ.
 *
 * 1. Node A sends a digest of its view, with the id, epoch, incarnation, state and checksum of each
 *    member, including itself.
 * 2. Node B refutes any false claim about itself, and applies A's own record. It replies with the
 *    records that A lacks or has in an older or different form, and with the ids of the records
 *    that B wants.
 * 3. Node A applies the records, refutes any false claim about itself, and sends the wanted
 *    records.
 *
 * With more than {@link MEMBERS_PER_PAGE} members, the view is divided into pages by the hash of
 * the node id. Each sync then covers one page, in round-robin order.
 */
export class Sync {
  readonly #context: SwimContext;
  readonly #view: ClusterView;
  readonly #localNode: LocalNode;
  #nextPage = 0;

  constructor(context: SwimContext, parts: SyncComponents) {
    this.#context = context;
    this.#view = parts.view;
    this.#localNode = parts.localNode;
  }

  /** Requests the periodic sync with a random member, and schedules the next one. */
  tick(): void {
    this.schedule(1);
    const { table, random, phase } = this.#context;
    // A node that has left but still follows the cluster (the `watching` phase) receives no gossip.
    // So it also polls departed nodes, in case they have restarted or their leave message was
    // forged.
    const departedMembers =
      phase === 'watching' && random.next() < DEPARTED_POLL_FRACTION ? table.sampleDown(1, random, hasAddress) : [];
    for (const partner of [...table.sampleActive(1, random), ...departedMembers])
      this.#context.requestSync(partner, 'antiEntropy');
  }

  /**
   * Schedules the next periodic sync. The delay is the sync interval multiplied by
   * `intervalFraction`.
   */
  schedule(intervalFraction: number): void {
    const { timers, settings, clusterSize, phase } = this.#context;
    const intervalMs = phase === 'watching' ? WATCH_INTERVAL_MS : settings.syncIntervalMs;
    if (intervalMs > 0) timers.set('sync', 0, intervalMs * syncIntervalScale(clusterSize) * intervalFraction);
  }

  createRequest(): SyncRequest {
    const { clusterName, self, table } = this.#context;
    const pageCount = Math.max(1, Math.ceil((table.size + 1) / MEMBERS_PER_PAGE));
    const pageIndex = this.#nextPage++ % pageCount;
    // An attacker can forge node ids that all hash to the same page. Truncate the list, because the
    // peer would refuse a digest with too many entries.
    const pageMembers = this.#membersOnPage(pageIndex, pageCount).slice(0, MAX_DIGEST_ENTRIES);
    const digest = pageMembers.map((member) => {
      const { nodeId, epoch, incarnation, state } = member;
      return { nodeId, epoch, incarnation, state, checksum: checksumOf(member, self.nodeId) };
    });
    return { clusterName, sender: toRecord(self), page: pageIndex, pages: pageCount, digest, records: [] };
  }

  /**
   * Handles a peer's sync request. Returns undefined if the peer belongs to another cluster or uses
   * the local node's id, or if the local node is leaving or has stopped.
   */
  handleRequest(request: SyncRequest, now: number): SyncReply | undefined {
    const { clusterName, self, phase, counters } = this.#context;
    const { sender, digest } = request;
    if (request.clusterName !== clusterName || phase !== 'running' || sender.nodeId === self.nodeId) return undefined;
    counters.syncs += 1;
    const ownEntry = digest?.find((entry) => entry.nodeId === self.nodeId);
    if (ownEntry !== undefined) this.#localNode.hear({ ...ownEntry, address: '', gossipAddress: '' });
    for (const record of [sender, ...request.records]) this.#view.hearRecord(record, sender.nodeId, now);
    this.#recordContact(sender, now);
    if (digest === undefined) return { sender: toRecord(self), records: [], wanted: [], hasMore: false };
    return this.#createReply(digest, request, now);
  }

  /**
   * Applies a peer's sync reply. Returns a follow-up request if the peer wants records, or if the
   * local node has just refuted a claim in the reply.
   */
  handleReply(reply: SyncReply, now: number): SyncRequest | undefined {
    const { clusterName, self, table, phase, isLearning } = this.#context;
    const { sender } = reply;
    if (!isLearning || sender.nodeId === self.nodeId) return undefined;
    const previousVersion = { epoch: self.epoch, incarnation: self.incarnation };
    this.#view.hearRecord(sender, sender.nodeId, now);
    for (const record of reply.records) this.#applyReplyRecord(record, sender.nodeId, now);
    this.#recordContact(sender, now);
    // Do not ask for more if the cluster is full. The local node would drop the new members, and
    // would therefore receive the same records forever.
    if (reply.hasMore && reply.records.length > 0 && !this.#context.isFull) this.#repeatSync(sender);
    // In the `watching` phase the local node has left the cluster, and its view may be stale. So it
    // sends no records.
    if (phase === 'watching') return undefined;
    const requestedMembers = reply.wanted.map((nodeId) => table.get(nodeId)).filter((member) => member !== undefined);
    if (requestedMembers.length === 0 && compareVersions(self, previousVersion) === 0) return undefined;
    const { records, hasMore } = fitRecords(requestedMembers);
    // If the wanted records do not all fit, start another sync. The reply to a follow-up request
    // never asks for more records.
    if (hasMore) this.#repeatSync(sender);
    return { clusterName, sender: toRecord(self), page: 0, pages: 1, digest: undefined, records };
  }

  /**
   * Applies a record from a sync reply. A node that has just joined does not gossip the members
   * that it discovers this way, because the rest of the cluster already knows them.
   */
  #applyReplyRecord(record: MemberRecord, from: string, now: number): void {
    const { table, queue, toGreet } = this.#context;
    const isNew = table.get(record.nodeId) === undefined;
    this.#view.hearRecord(record, from, now);
    if (isNew && toGreet !== undefined) queue.forget(record.nodeId);
  }

  #createReply(digest: readonly DigestEntry[], request: SyncRequest, now: number): SyncReply {
    const { self, table, isFull } = this.#context;
    const digestNodeIds = new Set<string>();
    const membersToSend: Member[] = [];
    const wantedNodeIds: string[] = [];
    for (const entry of digest) {
      if (digestNodeIds.has(entry.nodeId)) continue;
      digestNodeIds.add(entry.nodeId);
      const storedMember = table.get(entry.nodeId);
      if (entry.nodeId === self.nodeId) continue;
      if (storedMember === undefined ? isActive(entry.state) && !isFull : isBehind(storedMember, entry))
        wantedNodeIds.push(entry.nodeId);
      else if (
        storedMember !== undefined &&
        (supersedes(storedMember, entry) || differsFromDigest(storedMember, entry, request.sender.nodeId))
      )
        membersToSend.push(storedMember);
    }
    for (const member of this.#membersOnPage(request.page, request.pages)) {
      if (member !== self && !digestNodeIds.has(member.nodeId) && isWorthSending(member, now))
        membersToSend.push(member);
    }
    const { records, hasMore } = fitRecords(membersToSend);
    return {
      sender: toRecord(self),
      records,
      wanted: wantedNodeIds.filter((nodeId) => nodeId !== request.sender.nodeId),
      hasMore,
    };
  }

  /** Returns the known nodes, including the local one, whose ids hash to the given page. */
  #membersOnPage(page: number, pages: number): Member[] {
    const allMembers = [this.#context.self, ...this.#context.table.all()];
    return pages === 1 ? allMembers : allMembers.filter((member) => hashText(member.nodeId) % pages === page);
  }

  /** Requests another sync with the same peer, for the same page of the view. */
  #repeatSync(sender: MemberRecord): void {
    if (this.#nextPage > 0) this.#nextPage -= 1;
    const member = this.#context.table.get(sender.nodeId);
    if (member !== undefined) this.#context.requestSync(member, 'hasMore');
  }

  #recordContact(sender: MemberRecord, now: number): void {
    const member = this.#context.table.get(sender.nodeId);
    if (member !== undefined && member.epoch === sender.epoch) recordGossipFrom(member, now);
  }
}

interface SyncComponents {
  readonly view: ClusterView;
  readonly localNode: LocalNode;
}

/**
 * Returns the factor by which the sync interval grows with the cluster's size. It is 1 for up to 32
 * nodes, and one more for each doubling.
 */
function syncIntervalScale(clusterSize: number): number {
  return clusterSize <= 32 ? 1 : Math.ceil(Math.log2(clusterSize) - 5) + 1;
}

/** Returns the records of as many members as fit into one message, with alive members first. */
export function fitRecords(members: readonly Member[]): {
  readonly records: MemberRecord[];
  readonly hasMore: boolean;
} {
  const records: MemberRecord[] = [];
  let totalBytes = 0;
  const aliveMembers = members.filter((member) => member.state === 'alive');
  const nonAliveMembers = members.filter((member) => member.state !== 'alive');
  for (const member of [...aliveMembers, ...nonAliveMembers]) {
    // A suspicion can arrive before the member's addresses are known. Skip such a member, because
    // the receiver rejects the whole message if an active record has no address.
    if (isActive(member.state) && !hasAddress(member)) continue;
    const record = toRecord(member);
    totalBytes += recordBytes(record);
    if (totalBytes > MAX_RECORDS_BYTES) return { records, hasMore: true };
    records.push(record);
  }
  return { records, hasMore: false };
}

/**
 * Whether to send a member's record to a peer that does not know the member. An active member is
 * always sent. A member that has failed or left is sent only for a minute, and only if the local
 * node knew it while it was active. Otherwise nodes would keep relearning a forgotten member from
 * each other.
 */
export function isWorthSending(member: Member, now: number): boolean {
  return isActive(member.state) || (member.isAnnounced && now - member.stateSinceMs < RECENT_DEPARTURE_MS);
}

/**
 * Whether the local node needs the peer's record of a member, judging by the peer's digest entry.
 * It does if the entry is newer than the stored record. It also does if the versions are equal, but
 * the stored addresses and tags belong to an older version. That happens after a suspicion, for
 * example, which carries neither.
 */
function isBehind(stored: Member, entry: DigestEntry): boolean {
  return (
    supersedes(entry, stored) || (compareVersions(entry, stored) === 0 && compareVersions(entry, stored.details) > 0)
  );
}

/**
 * Whether the peer has different addresses or tags for the same version of a member. The peer is
 * then sent the local record. When it sees the contradiction it suspects the member, which makes
 * the member announce a higher version with the true data.
 */
function differsFromDigest(stored: Member, entry: DigestEntry, senderId: string): boolean {
  if (stored.state !== 'alive' || entry.state !== 'alive') return false;
  return compareVersions(entry, stored) === 0 && entry.checksum !== checksumOf(stored, senderId);
}

/**
 * Returns a checksum of a member's addresses and tags. It is salted with the id of the digest's
 * sender, so that an attacker cannot craft forged data whose checksum collides with the real one
 * for every sender.
 */
function checksumOf({ address, gossipAddress, tags, tagsReference }: Member, senderId: string): number {
  const announcedTagsText =
    tagsReference === undefined ? tagsToText(tags) : JSON.stringify([tagsReference.bytes, tagsReference.hash]);
  return hashText(`${senderId} ${address} ${gossipAddress} ${announcedTagsText}`);
}

function tagsToText(tags: Tags): string {
  return findOrAdd(TAG_TEXT_CACHE, tags, () =>
    JSON.stringify(Object.entries(tags).sort(([a], [b]) => (a < b ? -1 : 1))),
  );
}

/**
 * Caches the sorted text of each tags object. Sorting the tags of thousands of members for every
 * sync would block the event loop.
 */
const TAG_TEXT_CACHE = new WeakMap<Tags, string>();

/** The maximum average number of members on a page, and therefore in one digest. */
export const MEMBERS_PER_PAGE = 4096;

const RECENT_DEPARTURE_MS = 60_000;

/**
 * The sync interval in the `watching` phase. It is short, because syncs are the only source of
 * updates after the local node has left.
 */
const WATCH_INTERVAL_MS = 500;
/**
 * The fraction of sync rounds in the `watching` phase that also poll a departed node. It is low,
 * because each attempt can take seconds to fail.
 */
const DEPARTED_POLL_FRACTION = 0.25;
