import type { Socket } from 'node:net';
import type { ScheduledTask } from '../../base/interfaces/environment.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';

/**
 * How long an idle connection stays open. Clients and load balancers must close it first, or the
 * server could close it just as a request is being sent. Google Cloud's load balancer waits 600 s.
 */
export const KEEP_ALIVE_MS = 620_000;

/**
 * The open sockets of HTTP servers. Limits how many of them use the long keep-alive timeout,
 * because clients that never close their connections would otherwise hold ten minutes' worth of
 * sockets. Such connections also stay open only while the process uses at most half of its limit on
 * open files, which leaves the other half for new clients and for the connections that they cause.
 *
 * A connection that has been idle only briefly is never closed, because a large pool of clients
 * may be about to use it.
 */
export class OpenSockets {
  readonly #runtime: Runtime;
  /** Each socket with its state at the last check, if it was idle then. */
  readonly #sockets = new Map<Socket, IdleState | undefined>();
  /** The connections that had been idle for `LONG_IDLE_MS` at the last check, newest first. */
  #longIdle: IdleState[] = [];
  /** The number of sockets at which the process uses half of its limit on open files. */
  #maxSocketCount = Number.POSITIVE_INFINITY;
  #nextCheck: ScheduledTask | undefined;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  [Symbol.iterator](): Iterator<Socket> {
    return this.#sockets.keys();
  }

  add(socket: Socket): void {
    this.#sockets.set(socket, undefined);
    socket.once('close', () => this.#sockets.delete(socket));
    // A burst of clients could use up the open files before the next check.
    this.#closeSurplus();
    this.#scheduleCheck();
  }

  #scheduleCheck(): void {
    if (this.#sockets.size === 0) return;
    this.#nextCheck ??= this.#runtime.clock.schedule(CHECK_EVERY_MS, () => this.#check(), { unref: true });
  }

  #check(): void {
    this.#longIdle = this.#findLongIdle();
    const files = this.#longIdle.length > 0 ? this.#runtime.readOpenFiles?.() : undefined;
    this.#maxSocketCount = files ? this.#sockets.size + files.limit / 2 - files.count : Number.POSITIVE_INFINITY;
    this.#closeSurplus();
    this.#nextCheck = undefined;
    this.#scheduleCheck();
  }

  #findLongIdle(): IdleState[] {
    const now = this.#runtime.clock.now();
    const longIdle: IdleState[] = [];
    for (const [socket, lastState] of this.#sockets) {
      const { bytesRead, timeout = 0 } = socket;
      // `node:http` sets the keep-alive timeout on a socket only between two requests.
      const isIdle = timeout >= KEEP_ALIVE_MS;
      const state = lastState?.bytesRead === bytesRead ? lastState : { socket, bytesRead, since: now };
      this.#sockets.set(socket, isIdle ? state : undefined);
      if (isIdle && now - state.since >= LONG_IDLE_MS) longIdle.push(state);
    }
    return longIdle.sort((a, b) => b.since - a.since);
  }

  #closeSurplus(): void {
    while (this.#longIdle.length > (this.#sockets.size > this.#maxSocketCount ? 0 : MAX_LONG_IDLE_COUNT)) {
      const { socket, bytesRead } = this.#longIdle.pop() as IdleState;
      // A request may have arrived since the last check.
      if (socket.bytesRead !== bytesRead) continue;
      this.#sockets.delete(socket);
      socket.destroy();
    }
  }
}

interface IdleState {
  readonly socket: Socket;
  readonly bytesRead: number;
  readonly since: number;
}

/** At most this many connections stay idle for much longer than `LONG_IDLE_MS`. */
const MAX_LONG_IDLE_COUNT = 1_000;
/** This exceeds the idle timeout of nginx and of AWS's load balancer, which is 60 s. */
const LONG_IDLE_MS = 75_000;
const CHECK_EVERY_MS = 1_000;
