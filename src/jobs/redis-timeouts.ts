// Tells a Redis that is slow from one that is down. On an open connection, only silence is an
// outage. A command that gave up while it waited behind large ones would still be sent, and its
// repetitions would keep the link full for ever.
import type { Redis } from 'ioredis';

/** Adjusts the timeouts of a connection that was opened with {@link INITIAL_TIMEOUTS}. */
export class RedisTimeouts {
  readonly #redis: Redis;
  /** For each large command without a reply, the time that it may take to reach Redis. */
  readonly #transfersMs: number[] = [];

  constructor(redis: Redis) {
    this.#redis = redis;
    redis.on('ready', () => delete redis.options.commandTimeout);
    // Without an open connection there is no silence to watch, as while all Sentinels are down.
    redis.on('close', () => {
      redis.options.commandTimeout = TIMEOUT_MS;
    });
  }

  /**
   * Sends a command of this size. Redis is silent until it has the whole command, so it gets one
   * more second for each {@link MAX_BATCH_BYTES}.
   */
  allowFor<T>(bytes: number, send: () => Promise<T>): Promise<T> {
    const transferMs = 1_000 * Math.floor(bytes / MAX_BATCH_BYTES);
    if (transferMs === 0) return send();
    this.#transfersMs.push(transferMs);
    this.#updateSocketTimeout();
    return send().finally(() => {
      this.#transfersMs.splice(this.#transfersMs.indexOf(transferMs), 1);
      this.#updateSocketTimeout();
    });
  }

  /** Each reply ends a silence, so only the largest command counts. */
  #updateSocketTimeout(): void {
    this.#redis.options.socketTimeout = TIMEOUT_MS + Math.max(0, ...this.#transfersMs);
  }
}

/** How long Redis may be silent before it counts as down. */
export const TIMEOUT_MS = 5_000;

/** The options of ioredis with which commands fail quickly during an outage. */
export const INITIAL_TIMEOUTS: Readonly<Record<'commandTimeout' | 'socketTimeout', number>> = {
  commandTimeout: TIMEOUT_MS,
  socketTimeout: TIMEOUT_MS,
};

/** No further value joins a command of this size, so that Redis replies often on a slow link. */
export const MAX_BATCH_BYTES = 262_144;
