import type { SwimContext } from './context.ts';
import { MAX_TAGS_ASKED, type TagsReply, type TagsRequest } from './exchange.ts';
import { hasAddress, type Member, resetTags } from './member.ts';
import { isActive, type Tags } from './node-info.ts';
import { decodeTags, encodeTags, hasCurrentTags, isSameReference, NO_TAGS } from './tags.ts';

/** How a `fetchTags` ended. */
export type TagsFetchResult =
  | { readonly kind: 'answered'; readonly reply: TagsReply }
  /** `retryAfterMs`: the other side was busy and said when to come back. */
  | { readonly kind: 'failed'; readonly retryAfterMs?: number };

/**
 * Fetches tags that are too large for announcements, and serves them to others.
 *
 * This node first asks the first node that passed the announcement on, then the latest, and after
 * that the owner and random nodes in turn. So when one node of a thousand changes its tags, not all
 * others ask it. One request covers everything wanted from the same node. The hash tells whether an
 * answer is right, whichever node sent it. A want ends when the tags are here, or when their node
 * is gone or announces others.
 *
 * A member can make up thousands of nodes with large tags, so fetched tags have a budget. When half
 * of it is used, those of failed and left nodes are dropped. If that is not enough, only owners are
 * asked: they show a certificate with their name, which made-up nodes lack.
 */
export class TagExchange {
  readonly #context: SwimContext;
  readonly #wants = new Map<string, Want>();
  readonly #fetches = new Map<number, Fetch>();
  #timerAtMs = Number.POSITIVE_INFINITY;

  constructor(context: SwimContext) {
    this.#context = context;
  }

  /** `from` passed on a member's announcement, whose tags may have to be fetched. */
  want(member: Member, from: string, now: number): void {
    const { tagsReference } = member;
    if (tagsReference === undefined || hasCurrentTags(member)) return;
    let want = this.#wants.get(member.nodeId);
    if (want === undefined || !isSameReference(want, tagsReference)) {
      const { hash, bytes } = tagsReference;
      want = { nodeId: member.nodeId, hash, bytes, tellers: [], attempts: 0, dueMs: now + GATHER_MS, isAsked: false };
      this.#wants.set(member.nodeId, want);
      this.#armAt(want.dueMs, now);
    }
    if (!want.tellers.includes(from)) want.tellers.push(from);
    if (want.tellers.length > MAX_TELLERS) want.tellers.splice(1, 1);
  }

  /** A want is due. */
  tick(now: number): void {
    this.#timerAtMs = Number.POSITIVE_INFINITY;
    this.fetchDue(now);
  }

  /**
   * The end of a `fetchTags`: returns the tags that it brought. Call {@link fetchDue} after taking
   * them.
   */
  handleResult(
    token: number,
    result: TagsFetchResult,
    now: number,
  ): readonly { readonly member: Member; readonly tags: Tags }[] {
    const fetch = this.#fetches.get(token);
    this.#fetches.delete(token);
    const found = new Map(
      result.kind === 'answered' ? result.reply.found.map(({ nodeId, encoded }) => [nodeId, encoded]) : [],
    );
    const fetched: { member: Member; tags: Tags }[] = [];
    for (const want of fetch?.wants ?? []) {
      const member = this.#wantingMember(want);
      if (this.#wants.get(want.nodeId) !== want || member === undefined) continue;
      want.isAsked = false;
      const encoded = found.get(want.nodeId);
      const tags = encoded && this.#check(want, encoded);
      if (tags !== undefined) {
        this.#wants.delete(want.nodeId);
        fetched.push({ member, tags });
        continue;
      }
      if (encoded !== undefined) this.#context.drop('wrongTags', fetch?.sourceAddress ?? '');
      this.#putOff(want, result, now);
    }
    return fetched;
  }

  /** Asks for everything that is due, as far as there are turns. */
  fetchDue(now: number): void {
    if (!this.#context.isLearning || this.#fetches.size >= MAX_FETCHES) return;
    const due = this.#due(now);
    const heldBytes = due.length === 0 ? 0 : this.#makeRoom();
    if (heldBytes >= MAX_HELD_BYTES) {
      this.#context.drop('tagsFull', '');
      return this.#armAt(now + FULL_PAUSE_MS, now);
    }
    for (const want of due) {
      if (this.#fetches.size >= MAX_FETCHES) break;
      if (!want.isAsked) this.#begin(want, heldBytes >= MAX_HEARSAY_BYTES, now);
    }
    this.#arm(now);
  }

  /**
   * Ends the wants that are over, and returns those that are due. Nodes that were heard come first,
   * because made-up ones can take all turns.
   */
  #due(now: number): readonly Want[] {
    const heard: Want[] = [];
    const unheard: Want[] = [];
    for (const want of this.#wants.values()) {
      const member = this.#wantingMember(want);
      if (member === undefined) this.#wants.delete(want.nodeId);
      else if (!want.isAsked && want.dueMs <= now) (member.lastContactMs === undefined ? unheard : heard).push(want);
    }
    return heard.concat(unheard);
  }

  /**
   * Drops the fetched tags of failed and left nodes if room is short. Returns the memory that all
   * fetched tags take then.
   */
  #makeRoom(): number {
    const { active, down } = this.#context.table;
    const activeBytes = fetchedBytesOf(active);
    const allBytes = activeBytes + fetchedBytesOf(down);
    if (allBytes < MAX_HEARSAY_BYTES) return allBytes;
    for (const member of down) if (member.fetchedBytes > 0) resetTags(member, NO_TAGS);
    return activeBytes;
  }

  /** Serves the tags that this node has. Undefined if the request is from another cluster. */
  answer(request: TagsRequest): TagsReply | undefined {
    const { clusterName, self, table, phase } = this.#context;
    if (request.clusterName !== clusterName || phase === 'idle' || phase === 'stopped') return undefined;
    const found: { nodeId: string; encoded: Uint8Array }[] = [];
    let bytes = 0;
    for (const { nodeId, hash } of request.wanted.slice(0, MAX_TAGS_ASKED)) {
      const member = nodeId === self.nodeId ? self : table.get(nodeId);
      if (member?.tagsHash !== hash) continue;
      const encoded = encodeTags(member.tags);
      bytes += encoded.length;
      if (bytes > MAX_BATCH_BYTES) break;
      found.push({ nodeId, encoded });
    }
    return { found };
  }

  /** The tags, if they are the announced ones. */
  #check(want: Want, encoded: Uint8Array): Tags | undefined {
    const isRight = encoded.length === want.bytes && this.#context.hashTags(encoded) === want.hash;
    return isRight ? decodeTags(encoded) : undefined;
  }

  #putOff(want: Want, result: TagsFetchResult, now: number): void {
    const { random } = this.#context;
    const backoffMs = Math.min(MAX_BACKOFF_MS, FIRST_BACKOFF_MS * 2 ** want.attempts);
    const busyMs = result.kind === 'failed' ? Math.min(MAX_BACKOFF_MS, result.retryAfterMs ?? 0) : 0;
    want.attempts += 1;
    want.dueMs = now + Math.max(backoffMs, busyMs) * (0.75 + random.next() / 2);
    // To the end of the line, so that wants which always fail cannot keep the others waiting.
    this.#wants.delete(want.nodeId);
    this.#wants.set(want.nodeId, want);
  }

  #begin(first: Want, isOwnerOnly: boolean, now: number): void {
    const { clusterName, counters, table } = this.#context;
    const source = isOwnerOnly ? table.get(first.nodeId) : this.#sourceOf(first);
    if (source === undefined) return;
    // A node that is being asked gets the next request when it has answered.
    for (const { sourceId } of this.#fetches.values()) if (sourceId === source.nodeId) return;
    const wants = isOwnerOnly ? [first] : this.#batch(first, source.nodeId, now);
    for (const want of wants) want.isAsked = true;
    const token = this.#context.nextSequence();
    this.#fetches.set(token, { sourceId: source.nodeId, sourceAddress: source.address, wants });
    counters.tagFetches += 1;
    const request = { clusterName, wanted: wants.map(({ nodeId, hash }) => ({ nodeId, hash })) };
    this.#context.push({
      kind: 'fetchTags',
      token,
      nodeId: source.nodeId,
      address: source.address,
      request,
      timeoutMs: TIMEOUT_MS,
    });
  }

  /** Everything due that the same node passed on. */
  #batch(first: Want, sourceId: string, now: number): Want[] {
    const wants = [first];
    let bytes = first.bytes;
    for (const want of this.#wants.values()) {
      if (wants.length >= MAX_TAGS_ASKED || bytes + want.bytes > MAX_BATCH_BYTES) break;
      if (want === first || want.isAsked || want.dueMs > now) continue;
      if (!want.tellers.includes(sourceId) && want.nodeId !== sourceId) continue;
      wants.push(want);
      bytes += want.bytes;
    }
    return wants;
  }

  #sourceOf({ nodeId, tellers, attempts }: Want): Member | undefined {
    const { table, random } = this.#context;
    const owner = table.get(nodeId);
    const tellerId = attempts === 0 ? tellers[0] : attempts === 1 ? tellers.at(-1) : undefined;
    const teller = tellerId === undefined ? undefined : table.get(tellerId);
    if (teller !== undefined && isActive(teller.state) && hasAddress(teller)) return teller;
    const isRandomTurn = attempts >= 2 && attempts % 2 === 1;
    return (isRandomTurn ? table.sampleActive(1, random, hasAddress)[0] : undefined) ?? owner;
  }

  /** The member, while it is active and these are the tags it announced last. */
  #wantingMember(want: Want): Member | undefined {
    const member = this.#context.table.get(want.nodeId);
    const isWanted =
      member !== undefined &&
      isActive(member.state) &&
      isSameReference(member.tagsReference, want) &&
      !hasCurrentTags(member);
    return isWanted ? member : undefined;
  }

  /**
   * Sets the timer for the next want. While all turns are taken, an answer triggers the next
   * request instead.
   */
  #arm(now: number): void {
    if (this.#fetches.size >= MAX_FETCHES) return;
    let nextMs = Number.POSITIVE_INFINITY;
    for (const want of this.#wants.values())
      if (!want.isAsked && want.dueMs > now) nextMs = Math.min(nextMs, want.dueMs);
    this.#armAt(nextMs, now);
  }

  #armAt(atMs: number, now: number): void {
    if (atMs >= this.#timerAtMs) return;
    this.#timerAtMs = atMs;
    this.#context.timers.set('tags', 0, atMs - now);
  }
}

function fetchedBytesOf(members: readonly Member[]): number {
  return members.reduce((sum, member) => sum + member.fetchedBytes, 0);
}

/** Tags that a node announced and this one lacks. */
interface Want {
  readonly nodeId: string;
  readonly hash: string;
  readonly bytes: number;
  /** The nodes that passed the announcement on: the first, and the latest few. */
  readonly tellers: string[];
  attempts: number;
  dueMs: number;
  /** True while a fetch for it is under way. */
  isAsked: boolean;
}

interface Fetch {
  readonly sourceId: string;
  readonly sourceAddress: string;
  readonly wants: readonly Want[];
}

/** How long to wait for more wants that one request can cover. */
const GATHER_MS = 10;
const MAX_TELLERS = 4;
/** Fetches at the same time, each from another node. */
const MAX_FETCHES = 4;
/** Of one answer. */
const MAX_BATCH_BYTES = 256 * 1024;
const TIMEOUT_MS = 3_000;
const FIRST_BACKOFF_MS = 100;
const MAX_BACKOFF_MS = 30_000;
/**
 * Once fetched tags take this much memory, a node's tags are fetched only from that node. Enough
 * for 1,000 nodes with the largest tags.
 */
const MAX_HEARSAY_BYTES = 64 * 1024 * 1024;
/**
 * Fetching stops at this much memory. Asking only owners is not enough: with a join token or a
 * shared certificate, a member can pose as any node.
 */
const MAX_HELD_BYTES = 2 * MAX_HEARSAY_BYTES;
const FULL_PAUSE_MS = 5_000;
