import { peerError, type RpcError } from '../errors/rpc-error.ts';
import type { Clock } from '../ports/environment.ts';
import type { Turns } from '../util/turns.ts';
import type { OutboundMessages } from './outbound.ts';
import type { ServerCall } from './server-call.ts';

/**
 * The streams that a gateway or handler passes on to its own clients. They share one connection, and its calls are refused when too much waits there. So a few
 * clients that read nothing could lock out all others. Instead, the streams that have stalled for longest fail when their memory is needed.
 */
export class RelayedStreams {
  readonly #clock: Clock;
  readonly #turns: Turns;
  /** Those that have had to wait. */
  readonly #streams = new Map<ServerCall, OutboundMessages>();
  /** When a search ended that was in vain or took long. */
  #searchedAt: number = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock, turns: Turns) {
    this.#clock = clock;
    this.#turns = turns;
  }

  /** An item of the call has to wait. */
  add(call: ServerCall, outbound: OutboundMessages): void {
    outbound.askedAt = this.#clock.now();
    this.#streams.set(call, outbound);
  }

  /** The call has ended. */
  remove(call: ServerCall): void {
    if (call.isRelayed) this.#streams.delete(call);
  }

  /** Fails stalled streams until so much memory is free, or none is left. */
  free(bytes: number): void {
    const now = this.#clock.now();
    if (now - this.#searchedAt < SEARCH_EVERY_MS) return;
    const stalled: { readonly call: ServerCall; readonly outbound: OutboundMessages }[] = [];
    this.#streams.forEach((outbound, call) => {
      if (outbound.unreadBytes > 0 && now - outbound.askedAt >= STALLED_MS) stalled.push({ call, outbound });
    });
    const failing: ServerCall[] = [];
    let missingBytes = bytes;
    for (const { call, outbound } of stalled.sort((a, b) => a.outbound.askedAt - b.outbound.askedAt)) {
      if (missingBytes <= 0) break;
      missingBytes -= outbound.unreadBytes;
      failing.push(call);
    }
    // Many streams fail over several turns, and until then each new call would search again.
    if (missingBytes > 0 || this.#streams.size > MANY_STREAMS) this.#searchedAt = this.#clock.now();
    this.#turns.forEach(failing, (call) => call.failNow(notRead(call)));
  }
}

function notRead({ method }: ServerCall): RpcError {
  const message = `An item of ${method.name} was not read for over ${STALLED_MS} ms, and too many streams wait for their readers. Read faster`;
  return peerError('RESOURCE_EXHAUSTED', message);
}

/** A shorter wait is no stall: a large item takes seconds on a slow link. */
const STALLED_MS = 5_000;
const SEARCH_EVERY_MS = 100;
const MANY_STREAMS = 500;
