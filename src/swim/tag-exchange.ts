import type { SwimContext } from './context.ts';
import { MAX_TAGS_ASKED, type TagsReply, type TagsRequest } from './exchange.ts';
import { hasAddress, type Member } from './member.ts';
import { isActive, type Tags } from './node-info.ts';
import { decodeTags, encodeTags, hasCurrentTags, isSameReference } from './tags.ts';

/** How a `fetchTags` ended. */
export type TagsFetchResult =
  | { readonly kind: 'answered'; readonly reply: TagsReply }
  /** `retryAfterMs`: the other side was busy and said when to come back. */
  | { readonly kind: 'failed'; readonly retryAfterMs?: number };

/**
 * Fetches tags that are too large for announcements, and serves them to others.
 *
 * This node first asks the first node that passed the announcement on, then the latest, and after that the owner and random nodes in turn. So when one node
 * of a thousand changes its tags, not all others ask it. One request covers everything wanted from the same node. The hash tells whether an answer is
 * right, whichever node sent it. A want ends when the tags are here, or when their node is gone or announces others.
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

  /** The end of a `fetchTags`: returns the tags that it brought. Call {@link fetchDue} after taking them. */
  handleResult(token: number, result: TagsFetchResult, now: number): readonly { readonly member: Member; readonly tags: Tags }[] {
    const fetch = this.#fetches.get(token);
    this.#fetches.delete(token);
    const found = new Map(result.kind === 'answered' ? result.reply.found.map(({ nodeId, encoded }) => [nodeId, encoded]) : []);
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
    if (this.#context.phase !== 'running') return;
    const asked = new Set([...this.#fetches.values()].map((fetch) => fetch.sourceId));
    for (const want of this.#wants.values()) {
      if (this.#wantingMember(want) === undefined) this.#wants.delete(want.nodeId);
      else if (!want.isAsked && want.dueMs <= now && this.#fetches.size < MAX_FETCHES) this.#begin(want, asked, now);
    }
    this.#arm(now);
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
  }

  #begin(first: Want, asked: Set<string>, now: number): void {
    const { clusterName, counters } = this.#context;
    const source = this.#sourceOf(first);
    // A node that is being asked gets the next request when it has answered.
    if (source === undefined || asked.has(source.nodeId)) return;
    const wants = this.#batch(first, source.nodeId, now);
    for (const want of wants) want.isAsked = true;
    asked.add(source.nodeId);
    const token = this.#context.nextSequence();
    this.#fetches.set(token, { sourceId: source.nodeId, sourceAddress: source.address, wants });
    counters.tagFetches += 1;
    const request = { clusterName, wanted: wants.map(({ nodeId, hash }) => ({ nodeId, hash })) };
    this.#context.push({ kind: 'fetchTags', token, nodeId: source.nodeId, address: source.address, request, timeoutMs: TIMEOUT_MS });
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
      member !== undefined && isActive(member.state) && isSameReference(member.tagsReference, want) && !hasCurrentTags(member);
    return isWanted ? member : undefined;
  }

  /** Sets the timer for the next want. While all turns are taken, an answer triggers the next request instead. */
  #arm(now: number): void {
    if (this.#fetches.size >= MAX_FETCHES) return;
    let nextMs = Number.POSITIVE_INFINITY;
    for (const want of this.#wants.values()) if (!want.isAsked && want.dueMs > now) nextMs = Math.min(nextMs, want.dueMs);
    this.#armAt(nextMs, now);
  }

  #armAt(atMs: number, now: number): void {
    if (atMs >= this.#timerAtMs) return;
    this.#timerAtMs = atMs;
    this.#context.timers.set('tags', 0, atMs - now);
  }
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
