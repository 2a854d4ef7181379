import type { SwimContext } from './context.ts';
import { MAX_TAGS_ASKED, type TagsReply, type TagsRequest } from './exchange.ts';
import { hasAddress, type Member, resetTags } from './member.ts';
import { isActive, type Tags } from './node-info.ts';
import { decodeTags, encodeTags, hasCurrentTags, isSameReference, NO_TAGS } from './tags.ts';

/** The result of a `fetchTags` effect. */
export type TagsFetchResult =
  | { readonly kind: 'answered'; readonly reply: TagsReply }
  /** `retryAfterMs` is present if the peer was busy and has said when to try again. */
  | { readonly kind: 'failed'; readonly retryAfterMs?: number };

/**
 * Fetches the tags that are too large for announcements, and serves such tags to other nodes.
 *
 * The first attempt goes to the node that first gossiped the announcement, and the second to the
 * node that did so most recently. Further attempts alternate between the owner of the tags and a
 * random node. So when one node of a thousand changes its tags, the others do not all ask that
 * node. One request covers the tags of several nodes, and the announced hash verifies the reply,
 * whichever node sent it. Attempts end when the tags have arrived, or when their owner is gone or
 * has announced other tags.
 *
 * A malicious member can forge thousands of nodes with large tags, so fetched tags have a memory
 * budget. When half of the budget is used, the tags of failed and left nodes are dropped. If that
 * is not enough, tags are fetched only from their owner. The owner must show a certificate for its
 * node id, which a forged node does not have.
 */
export class TagExchange {
  readonly #context: SwimContext;
  readonly #missingTags = new Map<string, MissingTags>();
  readonly #fetches = new Map<number, PendingTagsFetch>();
  #timerAtMs = Number.POSITIVE_INFINITY;

  constructor(context: SwimContext) {
    this.#context = context;
  }

  /**
   * Schedules a fetch of the member's tags, unless the stored ones are current. `from` is the node
   * that gossiped the member's announcement, and is remembered as a possible source.
   */
  want(member: Member, from: string, now: number): void {
    const { tagsReference } = member;
    if (tagsReference === undefined || hasCurrentTags(member)) return;
    let missingTags = this.#missingTags.get(member.nodeId);
    if (missingTags === undefined || !isSameReference(missingTags, tagsReference)) {
      const { hash, bytes } = tagsReference;
      missingTags = {
        nodeId: member.nodeId,
        hash,
        bytes,
        sourceIds: [],
        attempts: 0,
        dueMs: now + BATCH_DELAY_MS,
        isRequested: false,
      };
      this.#missingTags.set(member.nodeId, missingTags);
      this.#armFetchTimerAt(missingTags.dueMs, now);
    }
    if (!missingTags.sourceIds.includes(from)) missingTags.sourceIds.push(from);
    if (missingTags.sourceIds.length > MAX_TAG_SOURCES) missingTags.sourceIds.splice(1, 1);
  }

  tick(now: number): void {
    this.#timerAtMs = Number.POSITIVE_INFINITY;
    this.fetchDue(now);
  }

  /**
   * Handles the result of a `fetchTags` effect. Returns the tags that match their announced hash,
   * and schedules a retry for the others. Call {@link fetchDue} after storing the returned tags.
   */
  handleResult(
    token: number,
    result: TagsFetchResult,
    now: number,
  ): readonly { readonly member: Member; readonly tags: Tags }[] {
    const pendingFetch = this.#fetches.get(token);
    this.#fetches.delete(token);
    const encodedTagsById = new Map(
      result.kind === 'answered' ? result.reply.found.map(({ nodeId, encoded }) => [nodeId, encoded]) : [],
    );
    const fetchedTags: { member: Member; tags: Tags }[] = [];
    for (const missingTags of pendingFetch?.entries ?? []) {
      const member = this.#memberLackingTags(missingTags);
      if (this.#missingTags.get(missingTags.nodeId) !== missingTags || member === undefined) continue;
      missingTags.isRequested = false;
      const encodedTags = encodedTagsById.get(missingTags.nodeId);
      const tags = encodedTags && this.#verifyTags(missingTags, encodedTags);
      if (tags !== undefined) {
        this.#missingTags.delete(missingTags.nodeId);
        fetchedTags.push({ member, tags });
        continue;
      }
      if (encodedTags !== undefined) this.#context.drop('wrongTags', pendingFetch?.sourceAddress ?? '');
      this.#scheduleRetry(missingTags, result, now);
    }
    return fetchedTags;
  }

  /** Starts the fetches that are due, within the limits on concurrent fetches and on memory. */
  fetchDue(now: number): void {
    if (!this.#context.isLearning || this.#fetches.size >= MAX_PENDING_FETCHES) return;
    const dueEntries = this.#entriesDueForFetch(now);
    const heldBytes = dueEntries.length === 0 ? 0 : this.#freeMemory();
    if (heldBytes >= MAX_HELD_BYTES) {
      this.#context.drop('tagsFull', '');
      return this.#armFetchTimerAt(now + RETRY_WHEN_FULL_MS, now);
    }
    for (const missingTags of dueEntries) {
      if (this.#fetches.size >= MAX_PENDING_FETCHES) break;
      if (!missingTags.isRequested) this.#beginFetch(missingTags, heldBytes >= OWNER_ONLY_THRESHOLD_BYTES, now);
    }
    this.#armFetchTimer(now);
  }

  /**
   * Returns the missing tags that are due for a fetch, and forgets those that are no longer needed.
   * The tags of members that have contacted the local node come first. Otherwise forged nodes could
   * occupy all the concurrent fetches.
   */
  #entriesDueForFetch(now: number): readonly MissingTags[] {
    const contactedEntries: MissingTags[] = [];
    const uncontactedEntries: MissingTags[] = [];
    for (const missingTags of this.#missingTags.values()) {
      const member = this.#memberLackingTags(missingTags);
      if (member === undefined) this.#missingTags.delete(missingTags.nodeId);
      else if (!missingTags.isRequested && missingTags.dueMs <= now)
        (member.lastContactMs === undefined ? uncontactedEntries : contactedEntries).push(missingTags);
    }
    return contactedEntries.concat(uncontactedEntries);
  }

  /**
   * Drops the fetched tags of failed and left members if half of the memory budget is used. Returns
   * the memory that the remaining fetched tags take.
   */
  #freeMemory(): number {
    const { active, down } = this.#context.table;
    const activeBytes = fetchedBytesOf(active);
    const allBytes = activeBytes + fetchedBytesOf(down);
    if (allBytes < OWNER_ONLY_THRESHOLD_BYTES) return allBytes;
    for (const member of down) if (member.fetchedBytes > 0) resetTags(member, NO_TAGS);
    return activeBytes;
  }

  /**
   * Returns those of the requested tags that the local node has. Returns undefined if the request
   * comes from another cluster, or if the engine has not started or has stopped.
   */
  respond(request: TagsRequest): TagsReply | undefined {
    const { clusterName, self, table, phase } = this.#context;
    if (request.clusterName !== clusterName || phase === 'idle' || phase === 'stopped') return undefined;
    const foundTags: { nodeId: string; encoded: Uint8Array }[] = [];
    let replyBytes = 0;
    for (const { nodeId, hash } of request.wanted.slice(0, MAX_TAGS_ASKED)) {
      const member = nodeId === self.nodeId ? self : table.get(nodeId);
      if (member?.tagsHash !== hash) continue;
      const encodedTags = encodeTags(member.tags);
      replyBytes += encodedTags.length;
      if (replyBytes > MAX_BATCH_BYTES) break;
      foundTags.push({ nodeId, encoded: encodedTags });
    }
    return { found: foundTags };
  }

  /** Decodes fetched tags. Returns undefined unless they have the announced size and hash. */
  #verifyTags(missing: MissingTags, encoded: Uint8Array): Tags | undefined {
    const isAsAnnounced = encoded.length === missing.bytes && this.#context.hashTags(encoded) === missing.hash;
    return isAsAnnounced ? decodeTags(encoded) : undefined;
  }

  #scheduleRetry(missing: MissingTags, result: TagsFetchResult, now: number): void {
    const { random } = this.#context;
    const backoffMs = Math.min(MAX_BACKOFF_MS, FIRST_BACKOFF_MS * 2 ** missing.attempts);
    const retryAfterMs = result.kind === 'failed' ? Math.min(MAX_BACKOFF_MS, result.retryAfterMs ?? 0) : 0;
    missing.attempts += 1;
    missing.dueMs = now + Math.max(backoffMs, retryAfterMs) * (0.75 + random.next() / 2);
    // Move the entry to the end of the map, so that fetches that always fail cannot starve the
    // others.
    this.#missingTags.delete(missing.nodeId);
    this.#missingTags.set(missing.nodeId, missing);
  }

  #beginFetch(first: MissingTags, isOwnerOnly: boolean, now: number): void {
    const { clusterName, counters, table } = this.#context;
    const sourceMember = isOwnerOnly ? table.get(first.nodeId) : this.#sourceOf(first);
    if (sourceMember === undefined) return;
    // Send only one request at a time to each node. The next one follows when that node has
    // responded.
    for (const { sourceId } of this.#fetches.values()) if (sourceId === sourceMember.nodeId) return;
    const entries = isOwnerOnly ? [first] : this.#collectBatch(first, sourceMember.nodeId, now);
    for (const missingTags of entries) missingTags.isRequested = true;
    const token = this.#context.nextSequence();
    this.#fetches.set(token, { sourceId: sourceMember.nodeId, sourceAddress: sourceMember.address, entries });
    counters.tagFetches += 1;
    const request = { clusterName, wanted: entries.map(({ nodeId, hash }) => ({ nodeId, hash })) };
    this.#context.push({
      kind: 'fetchTags',
      token,
      nodeId: sourceMember.nodeId,
      address: sourceMember.address,
      request,
      timeoutMs: FETCH_TIMEOUT_MS,
    });
  }

  /**
   * Returns `first` together with other due entries that can be fetched from the same source, up to
   * the size limits of one request.
   */
  #collectBatch(first: MissingTags, sourceId: string, now: number): MissingTags[] {
    const entries = [first];
    let batchBytes = first.bytes;
    for (const missingTags of this.#missingTags.values()) {
      if (entries.length >= MAX_TAGS_ASKED || batchBytes + missingTags.bytes > MAX_BATCH_BYTES) break;
      if (missingTags === first || missingTags.isRequested || missingTags.dueMs > now) continue;
      if (!missingTags.sourceIds.includes(sourceId) && missingTags.nodeId !== sourceId) continue;
      entries.push(missingTags);
      batchBytes += missingTags.bytes;
    }
    return entries;
  }

  #sourceOf({ nodeId, sourceIds, attempts }: MissingTags): Member | undefined {
    const { table, random } = this.#context;
    const owner = table.get(nodeId);
    const sourceId = attempts === 0 ? sourceIds[0] : attempts === 1 ? sourceIds.at(-1) : undefined;
    const sourceMember = sourceId === undefined ? undefined : table.get(sourceId);
    if (sourceMember !== undefined && isActive(sourceMember.state) && hasAddress(sourceMember)) return sourceMember;
    const usesRandomSource = attempts >= 2 && attempts % 2 === 1;
    return (usesRandomSource ? table.sampleActive(1, random, hasAddress)[0] : undefined) ?? owner;
  }

  /**
   * Returns the member whose tags are missing. Returns undefined if the tags are no longer needed,
   * because the member is inactive, has announced other tags, or already has them.
   */
  #memberLackingTags(missing: MissingTags): Member | undefined {
    const member = this.#context.table.get(missing.nodeId);
    const isWanted =
      member !== undefined &&
      isActive(member.state) &&
      isSameReference(member.tagsReference, missing) &&
      !hasCurrentTags(member);
    return isWanted ? member : undefined;
  }

  /**
   * Sets the timer for the next fetch that will become due. No timer is needed while the maximum
   * number of fetches is in flight, because the result of one of them starts the next fetch.
   */
  #armFetchTimer(now: number): void {
    if (this.#fetches.size >= MAX_PENDING_FETCHES) return;
    let nextFetchMs = Number.POSITIVE_INFINITY;
    for (const missingTags of this.#missingTags.values())
      if (!missingTags.isRequested && missingTags.dueMs > now) nextFetchMs = Math.min(nextFetchMs, missingTags.dueMs);
    this.#armFetchTimerAt(nextFetchMs, now);
  }

  #armFetchTimerAt(atMs: number, now: number): void {
    if (atMs >= this.#timerAtMs) return;
    this.#timerAtMs = atMs;
    this.#context.timers.set('tags', 0, atMs - now);
  }
}

function fetchedBytesOf(members: readonly Member[]): number {
  return members.reduce((sum, member) => sum + member.fetchedBytes, 0);
}

interface MissingTags {
  readonly nodeId: string;
  readonly hash: string;
  readonly bytes: number;
  /** The ids of nodes that gossiped the announcement: the first one, and the most recent few. */
  readonly sourceIds: string[];
  attempts: number;
  dueMs: number;
  isRequested: boolean;
}

interface PendingTagsFetch {
  readonly sourceId: string;
  readonly sourceAddress: string;
  readonly entries: readonly MissingTags[];
}

/** How long the first fetch is delayed, so that one request can cover the tags of several nodes. */
const BATCH_DELAY_MS = 10;
const MAX_TAG_SOURCES = 4;
/** The maximum number of concurrent fetches. Each one goes to a different node. */
const MAX_PENDING_FETCHES = 4;
const MAX_BATCH_BYTES = 256 * 1024;
const FETCH_TIMEOUT_MS = 3_000;
const FIRST_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 30_000;
/**
 * Once fetched tags take this much memory, a node's tags are fetched only from that node. Enough
 * for 1,000 nodes with the largest tags.
 */
const OWNER_ONLY_THRESHOLD_BYTES = 64 * 1024 * 1024;
/**
 * Fetching stops when fetched tags take this much memory. Fetching only from owners is not a
 * sufficient defence, because a member with a join token or a shared certificate can pose as any
 * node.
 */
const MAX_HELD_BYTES = 2 * OWNER_ONLY_THRESHOLD_BYTES;
const RETRY_WHEN_FULL_MS = 5_000;
