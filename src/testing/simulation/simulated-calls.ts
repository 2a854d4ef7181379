import { ByteReader } from '../../base/util/byte-reader.ts';
import { ByteWriter } from '../../base/util/byte-writer.ts';
import type { SwimEffect } from '../../cluster/swim/effects.ts';
import {
  joinReplyCodec,
  joinRequestCodec,
  type SyncRequest,
  syncReplyCodec,
  syncRequestCodec,
  tagsReplyCodec,
  tagsRequestCodec,
} from '../../cluster/swim/exchange.ts';
import type { ReliablePingResult } from '../../cluster/swim/prober.ts';
import type { TagsFetchResult } from '../../cluster/swim/tag-exchange.ts';
import type { Codec } from '../../rpc/wire/method.ts';
import type { NodeSurroundings, SimulatedNode } from './simulated-node.ts';

/**
 * Makes and serves the calls of one simulated node over the reliable transport: pings, joins,
 * exchanges of views, and large tags.
 */
export class SimulatedCalls {
  /** Requests for tags from other nodes. */
  tagRequests = 0;
  /** Reliable pings that it sent. */
  pingsSent = 0;
  readonly #node: SimulatedNode;
  readonly #surroundings: NodeSurroundings;
  readonly #apply: (effects: readonly SwimEffect[]) => void;
  readonly #writer = new ByteWriter();
  readonly #joinAnswers = new Map<number, (bytes: Uint8Array) => void>();
  #nextToken = 1;

  /** `apply` carries out the effects of the node's engine. */
  constructor(node: SimulatedNode, surroundings: NodeSurroundings, apply: (effects: readonly SwimEffect[]) => void) {
    this.#node = node;
    this.#surroundings = surroundings;
    this.#apply = apply;
  }

  /** Newcomers that still wait for a response. */
  get joinsUnderWay(): number {
    return this.#joinAnswers.size;
  }

  /** Asks the node at an address who it is. */
  ping({ token, address, timeoutMs }: Extract<SwimEffect, { readonly kind: 'sendReliablePing' }>): void {
    this.pingsSent += 1;
    const report = (result: ReliablePingResult): void =>
      this.#apply(this.#node.swim.handleReliablePingResult(token, result, this.#now));
    this.#surroundings.call(this.#node, {
      address,
      timeoutMs,
      handle: (server, answer) => {
        answer(this.#encode(joinRequestCodec, server.swim.createJoinRequest()));
      },
      onAnswer: (bytes) => report({ kind: 'answered', ...joinRequestCodec.decode(new ByteReader(bytes)).self }),
      onFailure: () => report({ kind: 'failed' }),
    });
  }

  /** Joins through some of the seeds. A periodic join leaves out those that the node sees alive. */
  joinSeeds(reason: 'start' | 'alone' | 'periodic'): void {
    const { swim, seeds, address: own } = this.#node;
    const alive = new Set(
      reason === 'periodic' ? swim.nodes().flatMap((node) => (node.state === 'alive' ? [node.address] : [])) : [],
    );
    const addresses = seeds
      .map((nodeId) => this.#surroundings.resolve(nodeId))
      .filter((address) => address !== undefined);
    const targets = addresses.filter((address) => address !== own && !alive.has(address));
    for (const address of targets.slice(0, SEEDS_AT_ONCE)) {
      const request = swim.createJoinRequest();
      const sent = this.#encode(joinRequestCodec, request);
      this.#surroundings.call(this.#node, {
        address,
        timeoutMs: CALL_TIMEOUT_MS,
        handle: (server, answer) => server.calls.#answerJoin(sent, answer),
        onAnswer: (bytes) =>
          this.#apply(swim.handleJoinReply(joinReplyCodec.decode(new ByteReader(bytes)), request, this.#now)),
        onFailure: () => {},
      });
    }
  }

  /** Answers a newcomer. */
  replyJoin({ token, reply }: Extract<SwimEffect, { readonly kind: 'replyJoin' }>): void {
    this.#joinAnswers.get(token)?.(this.#encode(joinReplyCodec, reply));
    this.#joinAnswers.delete(token);
  }

  /** Exchanges views with the node at an address. */
  sync(address: string, request: SyncRequest = this.#node.swim.createSyncRequest()): void {
    const sent = this.#encode(syncRequestCodec, request);
    this.#surroundings.call(this.#node, {
      address,
      timeoutMs: CALL_TIMEOUT_MS,
      handle: (server, answer) => server.calls.#answerSync(sent, answer),
      onAnswer: (bytes) => {
        const { followUp, effects } = this.#node.swim.handleSyncReply(
          syncReplyCodec.decode(new ByteReader(bytes)),
          this.#now,
        );
        this.#apply(effects);
        if (followUp !== undefined) this.sync(address, followUp);
      },
      onFailure: () => {},
    });
  }

  /** Asks another node for large tags. */
  fetchTags({ token, address, request, timeoutMs }: Extract<SwimEffect, { readonly kind: 'fetchTags' }>): void {
    const report = (result: TagsFetchResult): void =>
      this.#apply(this.#node.swim.handleTagsResult(token, result, this.#now));
    const sent = this.#encode(tagsRequestCodec, request);
    this.#surroundings.call(this.#node, {
      address,
      timeoutMs,
      handle: (server, answer) => server.calls.#answerTags(sent, answer),
      onAnswer: (bytes) => report({ kind: 'answered', reply: tagsReplyCodec.decode(new ByteReader(bytes)) }),
      onFailure: () => report({ kind: 'failed' }),
    });
  }

  #answerJoin(request: Uint8Array, answer: (bytes: Uint8Array) => void): void {
    const token = this.#nextToken++;
    this.#joinAnswers.set(token, answer);
    this.#apply(this.#node.swim.handleJoinRequest(joinRequestCodec.decode(new ByteReader(request)), token, this.#now));
  }

  #answerSync(request: Uint8Array, answer: (bytes: Uint8Array) => void): void {
    const { reply, effects } = this.#node.swim.handleSyncRequest(
      syncRequestCodec.decode(new ByteReader(request)),
      this.#now,
    );
    this.#apply(effects);
    if (reply !== undefined) answer(this.#encode(syncReplyCodec, reply));
  }

  #answerTags(request: Uint8Array, answer: (bytes: Uint8Array) => void): void {
    this.tagRequests += 1;
    const reply = this.#node.swim.handleTagsRequest(tagsRequestCodec.decode(new ByteReader(request)));
    if (reply !== undefined) answer(this.#encode(tagsReplyCodec, reply));
  }

  #encode<T>(codec: Codec<T>, value: T): Uint8Array {
    this.#writer.reset();
    codec.encode(value, this.#writer);
    this.#node.callBytesSent += this.#writer.position;
    return this.#writer.take();
  }

  get #now(): number {
    return this.#surroundings.queue.nowMs;
  }
}

const SEEDS_AT_ONCE = 3;
const CALL_TIMEOUT_MS = 2000;
