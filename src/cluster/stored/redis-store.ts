// Compare-and-swap on Redis with a Lua script, which also reports the server's settings on request.
import { expectBooleans, expectNames } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { systemClock } from '../../base/system/system-clock.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { findRedisRisk, parseRedisSettings } from '../../base/util/redis-settings.ts';
import { expectKeyText } from './state-text.ts';
import type { StateStore } from './stored-state.ts';

/** The part of an ioredis client that {@link redisStore} uses. */
export interface RedisCommands {
  /** Sends `GET`. */
  get(key: string): Promise<string | null>;
  /** Sends `EVAL`. */
  eval(script: string, keyCount: number, ...values: string[]): Promise<unknown>;
}

/** The options of {@link redisStore}. */
export interface RedisStoreOptions {
  /**
   * Accepts a Redis with `appendonly no`, which loses acknowledged writes when it restarts.
   * Default false.
   */
  readonly mayLoseWrites?: boolean;
}

/**
 * Returns a store that keeps each value as a JSON string under `prefix` and its key. Its writes
 * fail with `FAILED_PRECONDITION` while Redis could evict keys or has no append-only file.
 *
 * @param redis a `Redis` or a `Cluster` of ioredis, which the application closes
 * @throws RpcError `INVALID_ARGUMENT` if an argument is wrong.
 */
export function redisStore(
  redis: RedisCommands,
  prefix: string,
  options: AllowUndefined<RedisStoreOptions> = {},
): StateStore {
  // The client of the package `redis` has `evalSha`, and its `eval` takes other arguments.
  if (typeof redis?.get !== 'function' || typeof redis.eval !== 'function' || 'evalSha' in redis)
    throw new RpcError('INVALID_ARGUMENT', 'Expected redis to be a client of ioredis, such as new Redis(url)');
  expectKeyText('prefix', prefix);
  expectNames('', options, { mayLoseWrites: true });
  const { mayLoseWrites = false } = options;
  expectBooleans({ mayLoseWrites });
  const swapper = new Swapper(redis, mayLoseWrites);
  return {
    read: async (key) => (await redis.get(prefix + key)) ?? undefined,
    // No JSON text is empty, so the empty string can stand for a missing key.
    swap: (key, expected = '', next = '') => swapper.swap([prefix + key, expected, next]),
  };
}

type SwapArguments = readonly [key: string, expected: string, next: string];

/**
 * Runs the script, and checks the settings of Redis before the first write and from time to time.
 * The script itself returns them, so they are those of the server that would take the write, also
 * in cluster mode and after a failover.
 */
class Swapper {
  readonly #redis: RedisCommands;
  readonly #mayLoseWrites: boolean;
  /** Undefined before the first check has passed, and after a refusal. */
  #nextCheckAt: number | undefined;

  constructor(redis: RedisCommands, mayLoseWrites: boolean) {
    this.#redis = redis;
    this.#mayLoseWrites = mayLoseWrites;
  }

  async swap(values: SwapArguments): Promise<boolean> {
    let reply = await this.#run(values, this.#claimCheck() ? 'inspect' : 'swap');
    if (reply.startsWith(SETTINGS_MARK)) {
      this.#expectFit(reply);
      reply = await this.#run(values, 'swap');
    }
    if (reply === '0' || reply === '1') return reply === '1';
    throw new TypeError('Expected eval() of the Redis client to resolve to the reply of the script, as in ioredis');
  }

  async #run(values: SwapArguments, mode: 'inspect' | 'swap'): Promise<string> {
    return String(await this.#redis.eval(SWAP_SCRIPT, 1, ...values, mode));
  }

  /** While Redis counts as fit, only one of the concurrent writes pays for a check that is due. */
  #claimCheck(): boolean {
    if (this.#nextCheckAt === undefined) return true;
    const now = systemClock.now();
    if (now < this.#nextCheckAt) return false;
    this.#nextCheckAt = now + CHECK_INTERVAL_MS;
    return true;
  }

  #expectFit(reply: string): void {
    this.#nextCheckAt = undefined;
    if (reply === SETTINGS_MARK) throw new RpcError('FAILED_PRECONDITION', RIGHTS_ERROR);
    const risk = findRedisRisk(parseRedisSettings(reply), this.#mayLoseWrites);
    if (risk) throw new RpcError('FAILED_PRECONDITION', `${RISK_ERRORS[risk.kind]}. It has ${risk.setting}`);
    this.#nextCheckAt = systemClock.now() + CHECK_INTERVAL_MS;
  }
}

const CHECK_INTERVAL_MS = 5_000;
const SETTINGS_MARK = 'settings';

/**
 * In the mode `inspect`, the script writes nothing. It returns the mark and two sections of `INFO`,
 * or only the mark if Redis refuses that command.
 */
const SWAP_SCRIPT = `if ARGV[3] == 'inspect' then
  local memory = redis.pcall('INFO', 'memory')
  if type(memory) ~= 'string' then return '${SETTINGS_MARK}' end
  return '${SETTINGS_MARK}' .. memory .. redis.call('INFO', 'persistence')
end
if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return 0 end
if ARGV[2] == '' then redis.call('DEL', KEYS[1]) else redis.call('SET', KEYS[1], ARGV[2], 'KEEPTTL') end
return 1`;

const RISK_ERRORS = {
  eviction: 'Redis could evict the state, so nothing is saved: set maxmemory-policy noeviction',
  restart:
    'A restart of Redis would lose the state, so nothing is saved: run CONFIG SET appendonly yes before you restart it with that setting, or pass mayLoseWrites: true',
};
const RIGHTS_ERROR = 'Redis refuses INFO, which shows whether it keeps the state, so nothing is saved: allow "+info"';
