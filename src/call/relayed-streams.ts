import { peerError, type RpcError } from '../errors/rpc-error.ts';
import type { Turns } from '../util/turns.ts';
import type { CallConnection } from './connection.ts';
import type { ServerCall } from './server-call.ts';

/**
 * The streams that a gateway or handler passes on to its own clients. They share one connection, and its calls are refused when too much waits there. So a few clients that
 * read nothing could lock out all others. Instead, the streams that have stalled for longest fail.
 */
export class RelayedStreams {
  readonly #connection: CallConnection;
  readonly #turns: Turns;
  /** Since when each has got no credit, and how much it had got until then. In the order of their last items. */
  readonly #waits = new Map<ServerCall, { since: number; grantedBytes: number }>();
  #isCheckDue = false;

  constructor(connection: CallConnection, turns: Turns) {
    this.#connection = connection;
    this.#turns = turns;
  }

  /** An item of the call has to wait. */
  add(call: ServerCall): void {
    this.#waits.delete(call);
    this.#waits.set(call, { since: this.#connection.clock.now(), grantedBytes: call.outbound?.grantedBytes ?? 0 });
    this.#checkLater();
  }

  /** The call has ended. */
  remove(call: ServerCall): void {
    this.#waits.delete(call);
  }

  get #maxBytes(): number {
    return Math.min(this.#connection.memory.shareBytes / 2, MAX_STALLED_BYTES);
  }

  #checkLater(): void {
    if (this.#isCheckDue || this.#waits.size === 0 || this.#connection.sending.waitingBytes <= this.#maxBytes) return;
    this.#isCheckDue = true;
    this.#connection.clock.schedule(STALLED_MS / 2, this.#check, { unref: true });
  }

  readonly #check = (): void => {
    this.#isCheckDue = false;
    const now = this.#connection.clock.now();
    const tooMany: ServerCall[] = [];
    let room = this.#maxBytes;
    for (const [call, wait] of [...this.#waits].reverse()) {
      const { unreadBytes = 0, grantedBytes = 0 } = call.outbound ?? {};
      if (unreadBytes === 0 || grantedBytes !== wait.grantedBytes) Object.assign(wait, { since: now, grantedBytes });
      if (now - wait.since < STALLED_MS) continue;
      room -= unreadBytes;
      if (room < 0) tooMany.push(call);
    }
    this.#turns.forEach(tooMany, (call) => call.failNow(notRead(call)));
    this.#checkLater();
  };
}

function notRead({ method }: ServerCall): RpcError {
  const message = `An item of ${method.name} was not read for over ${STALLED_MS} ms, and too many streams wait for their readers. Read faster`;
  return peerError('RESOURCE_EXHAUSTED', message);
}

/** A shorter wait is no stall: each large item takes some time. */
const STALLED_MS = 1_000;
const MAX_STALLED_BYTES = 32 * 1024 * 1024;
