import type { Socket } from 'node:net';
import type { Clock, ScheduledTask } from '../../base/interfaces/environment.ts';

/**
 * How long an idle connection stays open. Clients and load balancers must close it first, or the
 * server could close it just as a request is being sent. Google Cloud's load balancer waits 600 s.
 */
export const KEEP_ALIVE_MS = 620_000;

/**
 * The open sockets of HTTP servers. Limits how many of them use the long keep-alive timeout,
 * because clients that never close their connections would otherwise hold ten minutes' worth of
 * sockets.
 *
 * A connection that has been idle only briefly is never closed, because a large pool of clients
 * may be about to use it.
 */
export class OpenSockets {
  readonly #clock: Clock;
  /** Each socket with its state at the last check, if it was idle then. */
  readonly #sockets = new Map<Socket, IdleState | undefined>();
  #nextCheck: ScheduledTask | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  [Symbol.iterator](): Iterator<Socket> {
    return this.#sockets.keys();
  }

  add(socket: Socket): void {
    this.#sockets.set(socket, undefined);
    socket.once('close', () => this.#sockets.delete(socket));
    this.#scheduleCheck();
  }

  #scheduleCheck(): void {
    if (this.#sockets.size <= MAX_LONG_IDLE_COUNT) return;
    this.#nextCheck ??= this.#clock.schedule(CHECK_EVERY_MS, () => this.#closeSurplus(), { unref: true });
  }

  #closeSurplus(): void {
    const now = this.#clock.now();
    const longIdle: (readonly [Socket, number])[] = [];
    for (const [socket, lastState] of this.#sockets) {
      const { bytesRead, timeout = 0 } = socket;
      // `node:http` sets the keep-alive timeout on a socket only between two requests.
      const isIdle = timeout >= KEEP_ALIVE_MS;
      const state = lastState?.bytesRead === bytesRead ? lastState : { bytesRead, since: now };
      this.#sockets.set(socket, isIdle ? state : undefined);
      if (isIdle && now - state.since >= LONG_IDLE_MS) longIdle.push([socket, state.since]);
    }
    longIdle.sort(([, a], [, b]) => b - a);
    for (const [socket] of longIdle.slice(MAX_LONG_IDLE_COUNT)) socket.destroy();
    this.#nextCheck = undefined;
    this.#scheduleCheck();
  }
}

interface IdleState {
  readonly bytesRead: number;
  readonly since: number;
}

/** At most this many connections stay idle for much longer than `LONG_IDLE_MS`. */
const MAX_LONG_IDLE_COUNT = 1_000;
/** This exceeds the idle timeout of nginx and of AWS's load balancer, which is 60 s. */
const LONG_IDLE_MS = 75_000;
const CHECK_EVERY_MS = 5_000;
