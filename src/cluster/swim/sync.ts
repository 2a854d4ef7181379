import { hashText } from '../../base/util/hash-text.ts';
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
import { hasAddress, type Member, toRecord } from './member.ts';
import { compareVersions, isActive, supersedes, type Tags } from './node-info.ts';

/**
 * Exchanges views over the reliable transport, to find what gossip missed. Nodes compare digests
 * and send each other only the differences.
 *
 * 1. A sends a digest of its view: id, epoch, incarnation, state and checksum of each member,
 *    itself included.
 * 2. B refutes what A says about B, takes A's own record, and answers with the records that A lacks
 *    or has older or different, and the ids that B wants.
 * 3. A takes them, refutes what B says about A, and sends the wanted records.
 *
 * Above {@link PAGE_SIZE} members an exchange covers one page of them, by the hash of the id. The
 * pages are covered round-robin.
 */
export class Sync {
  readonly #context: SwimContext;
  readonly #view: ClusterView;
  readonly #localNode: LocalNode;
  #nextPage = 0;

  constructor(context: SwimContext, parts: SyncParts) {
    this.#context = context;
    this.#view = parts.view;
    this.#localNode = parts.localNode;
  }

  /** A round is due: exchanges views with a random member. */
  tick(): void {
    this.schedule(1);
    const { table, random, phase } = this.#context;
    // A watcher receives no gossip, so it also polls departed nodes in case they restarted or their
    // leave message was forged.
    const gone = phase === 'watching' && random.next() < GONE_SHARE ? table.sampleDown(1, random, hasAddress) : [];
    for (const partner of [...table.sampleActive(1, random), ...gone])
      this.#context.requestSync(partner, 'antiEntropy');
  }

  /** Schedules the next round after this share of the interval. */
  schedule(share: number): void {
    const { timers, settings, clusterSize, phase } = this.#context;
    const intervalMs = phase === 'watching' ? WATCH_INTERVAL_MS : settings.syncIntervalMs;
    if (intervalMs > 0) timers.set('sync', 0, intervalMs * syncScale(clusterSize) * share);
  }

  createRequest(): SyncRequest {
    const { clusterName, self, table } = this.#context;
    const pages = Math.max(1, Math.ceil((table.size + 1) / PAGE_SIZE));
    const page = this.#nextPage++ % pages;
    // Names can be made up so that they all fall on one page. The other side would refuse such a
    // digest.
    const listed = this.#onPage(page, pages).slice(0, MAX_DIGEST_ENTRIES);
    const digest = listed.map((member) => {
      const { nodeId, epoch, incarnation, state } = member;
      return { nodeId, epoch, incarnation, state, checksum: checksumOf(member, self.nodeId) };
    });
    return { clusterName, sender: toRecord(self), page, pages, digest, records: [] };
  }

  /** Undefined if the other side is of another cluster, or this node is leaving. */
  handleRequest(request: SyncRequest, now: number): SyncReply | undefined {
    const { clusterName, self, phase, counters } = this.#context;
    const { sender, digest } = request;
    if (request.clusterName !== clusterName || phase !== 'running' || sender.nodeId === self.nodeId) return undefined;
    counters.syncs += 1;
    const about = digest?.find((entry) => entry.nodeId === self.nodeId);
    if (about !== undefined) this.#localNode.hear({ ...about, address: '', gossipAddress: '' });
    for (const record of [sender, ...request.records]) this.#view.hearRecord(record, sender.nodeId, now);
    this.#noteContact(sender, now);
    if (digest === undefined) return { sender: toRecord(self), records: [], wanted: [], hasMore: false };
    return this.#answer(digest, request, now);
  }

  /** Takes the response. Returns the last message, if one is needed. */
  handleReply(reply: SyncReply, now: number): SyncRequest | undefined {
    const { clusterName, self, table, phase, isLearning } = this.#context;
    const { sender } = reply;
    if (!isLearning || sender.nodeId === self.nodeId) return undefined;
    const before = { epoch: self.epoch, incarnation: self.incarnation };
    this.#view.hearRecord(sender, sender.nodeId, now);
    for (const record of reply.records) this.#hearAnswered(record, sender.nodeId, now);
    this.#noteContact(sender, now);
    // A node that turns new members away would ask for the same ones forever.
    if (reply.hasMore && reply.records.length > 0 && !this.#context.isFull) this.#askAgain(sender);
    // A watcher's view may be stale, so it sends no records.
    if (phase === 'watching') return undefined;
    const wanted = reply.wanted.map((nodeId) => table.get(nodeId)).filter((member) => member !== undefined);
    if (wanted.length === 0 && compareVersions(self, before) === 0) return undefined;
    const { records, hasMore } = fit(wanted);
    // The last message has no response that could ask for the rest, so the next exchange has to
    // find it.
    if (hasMore) this.#askAgain(sender);
    return { clusterName, sender: toRecord(self), page: 0, pages: 1, digest: undefined, records };
  }

  /** What a newcomer learns here is no news to the cluster, so it does not pass it on. */
  #hearAnswered(record: MemberRecord, from: string, now: number): void {
    const { table, queue, toGreet } = this.#context;
    const isNew = table.get(record.nodeId) === undefined;
    this.#view.hearRecord(record, from, now);
    if (isNew && toGreet !== undefined) queue.forget(record.nodeId);
  }

  #answer(digest: readonly DigestEntry[], request: SyncRequest, now: number): SyncReply {
    const { self, table, isFull } = this.#context;
    const listed = new Set<string>();
    const better: Member[] = [];
    const wanted: string[] = [];
    for (const entry of digest) {
      if (listed.has(entry.nodeId)) continue;
      listed.add(entry.nodeId);
      const held = table.get(entry.nodeId);
      if (entry.nodeId === self.nodeId) continue;
      if (held === undefined ? isActive(entry.state) && !isFull : isBehind(held, entry)) wanted.push(entry.nodeId);
      else if (held !== undefined && (supersedes(held, entry) || differs(held, entry, request.sender.nodeId)))
        better.push(held);
    }
    for (const member of this.#onPage(request.page, request.pages)) {
      if (member !== self && !listed.has(member.nodeId) && isWorthTelling(member, now)) better.push(member);
    }
    const { records, hasMore } = fit(better);
    return {
      sender: toRecord(self),
      records,
      wanted: wanted.filter((nodeId) => nodeId !== request.sender.nodeId),
      hasMore,
    };
  }

  /** One page of all known nodes, this one included. */
  #onPage(page: number, pages: number): Member[] {
    const all = [this.#context.self, ...this.#context.table.all()];
    return pages === 1 ? all : all.filter((member) => hashText(member.nodeId) % pages === page);
  }

  /** Exchanges views about the same page once more. */
  #askAgain(sender: MemberRecord): void {
    if (this.#nextPage > 0) this.#nextPage -= 1;
    const member = this.#context.table.get(sender.nodeId);
    if (member !== undefined) this.#context.requestSync(member, 'hasMore');
  }

  #noteContact(sender: MemberRecord, now: number): void {
    const member = this.#context.table.get(sender.nodeId);
    if (member !== undefined && member.epoch === sender.epoch) member.lastContactMs = now;
  }
}

interface SyncParts {
  readonly view: ClusterView;
  readonly localNode: LocalNode;
}

/**
 * By how much a cluster of this size stretches the interval: 1 up to 32 nodes, one more for each
 * doubling.
 */
function syncScale(clusterSize: number): number {
  return clusterSize <= 32 ? 1 : Math.ceil(Math.log2(clusterSize) - 5) + 1;
}

/** As many records as fit one message, alive members first. */
export function fit(members: readonly Member[]): { readonly records: MemberRecord[]; readonly hasMore: boolean } {
  const records: MemberRecord[] = [];
  let bytes = 0;
  const alive = members.filter((member) => member.state === 'alive');
  const rest = members.filter((member) => member.state !== 'alive');
  for (const member of [...alive, ...rest]) {
    // A suspicion can come before the addresses. Readers refuse the whole message for such a
    // record.
    if (isActive(member.state) && !hasAddress(member)) continue;
    const record = toRecord(member);
    bytes += recordBytes(record);
    if (bytes > MAX_RECORDS_BYTES) return { records, hasMore: true };
    records.push(record);
  }
  return { records, hasMore: false };
}

/**
 * Whether to tell a node about a member that it does not know. The end of a member is passed on
 * only by nodes that knew it, and only for a short time. Otherwise nodes that forget it would learn
 * it from each other again and again.
 */
export function isWorthTelling(member: Member, now: number): boolean {
  return isActive(member.state) || (member.isAnnounced && now - member.stateSinceMs < FRESH_END_MS);
}

/**
 * True if the other side knows more of a member, or its address and tags for a version known here
 * only from a suspicion.
 */
function isBehind(held: Member, entry: DigestEntry): boolean {
  return supersedes(entry, held) || (compareVersions(entry, held) === 0 && compareVersions(entry, held.details) > 0);
}

/**
 * Whether the other side has other addresses or tags for the same version. When it sees both, it
 * makes their owner announce a higher one.
 */
function differs(held: Member, entry: DigestEntry, senderId: string): boolean {
  if (entry.checksum === undefined || held.state !== 'alive' || entry.state !== 'alive') return false;
  return compareVersions(entry, held) === 0 && entry.checksum !== checksumOf(held, senderId);
}

/**
 * It depends on the node that sends the digest, so a lie cannot be made to match the truth for all
 * of them.
 */
function checksumOf({ address, gossipAddress, tags, tagsReference }: Member, senderId: string): number {
  const announced =
    tagsReference === undefined ? textOf(tags) : JSON.stringify([tagsReference.bytes, tagsReference.hash]);
  return hashText(`${senderId} ${address} ${gossipAddress} ${announced}`);
}

function textOf(tags: Tags): string {
  const text = TAG_TEXTS.get(tags) ?? JSON.stringify(Object.entries(tags).sort(([a], [b]) => (a < b ? -1 : 1)));
  TAG_TEXTS.set(tags, text);
  return text;
}

/** Sorting the tags of thousands of members would block each exchange. */
const TAG_TEXTS = new WeakMap<Tags, string>();

/** The most members that one digest lists, on average over the pages. */
export const PAGE_SIZE = 4096;

const FRESH_END_MS = 60_000;

/** Short, because syncs are a watcher's only source of updates. */
const WATCH_INTERVAL_MS = 500;
/**
 * The fraction of a watcher's rounds that also poll a departed node. Low, because each attempt can
 * take seconds to fail.
 */
const GONE_SHARE = 0.25;
