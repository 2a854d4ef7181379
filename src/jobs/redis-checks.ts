// Finds the settings and the missing rights with which a Redis would accept jobs, and then lose
// them or never run them.
import type { Queue } from 'bullmq';
import type { Redis } from 'ioredis';
import { findRedisRisk, parseRedisSettings, type RedisSettings } from '../base/util/redis-settings.ts';
import { replyCodeOf } from './redis-connection.ts';

/** `message` is a constant text that says what to do, and `setting` is what this Redis has. */
export interface Flaw {
  readonly message: string;
  readonly setting: string;
}

export interface Verdict {
  /** A reason to accept no job. */
  readonly refusal?: Flaw | undefined;
  readonly warning?: Flaw | undefined;
}

export interface Needs {
  readonly mayLoseJobs: boolean;
  /** Whether this process is a runner, whose BullMQ worker waits with a blocking command. */
  readonly runs: boolean;
  /** A key with the prefix of the jobs, which never exists. */
  readonly ownKey: string;
}

/** Rejects if Redis does not respond, or refuses a command only for the moment. */
export async function inspectRedis(redis: Redis, queue: Queue, needs: Needs): Promise<Verdict> {
  const verdict = await readSettings(redis).then(
    (settings) => judgeSettings(settings, needs.mayLoseJobs),
    (error) => judgeError(error, ['NOPERM']),
  );
  if (verdict.refusal) return verdict;
  // `ERR` is the code of an unknown command, and of one that an ACL forbids inside a script.
  return tryCommands(redis, queue, needs).then(
    () => verdict,
    (error) => judgeError(error, ['NOPERM', 'CROSSSLOT', 'ERR']),
  );
}

function judgeError(error: Error, lastingCodes: readonly string[]): Verdict {
  if (!lastingCodes.includes(replyCodeOf(error) ?? '')) throw error;
  return { refusal: { message: RIGHTS_ERROR, setting: `replied "${error.message}"` } };
}

interface Settings extends RedisSettings {
  /** `unknown` if the server hides it. */
  readonly appendFsync: string;
}

function judgeSettings(settings: Settings, mayLoseJobs: boolean): Verdict {
  const { isCluster, appendFsync } = settings;
  if (isCluster) return { refusal: { message: CLUSTER_ERROR, setting: 'cluster-enabled yes' } };
  const risk = findRedisRisk(settings, mayLoseJobs);
  if (risk)
    return { refusal: { message: risk.kind === 'eviction' ? EVICTION_ERROR : LOSS_ERROR, setting: risk.setting } };
  if (mayLoseJobs) return {};
  // `everysec` survives a killed process, and refusing a hidden setting would be a guess.
  if (appendFsync !== 'always') return { warning: { message: LOSS_WARNING, setting: `appendfsync ${appendFsync}` } };
  return {};
}

async function readSettings(redis: Redis): Promise<Settings> {
  const info = await redis.info();
  // Redis answers INFO while it loads its file, and shows `aof_enabled:0` until it has finished.
  if (/^loading:1/mu.test(info)) throw new Error('it is loading its data');
  // Hosted servers often forbid CONFIG, and INFO does not show this setting.
  const fsyncReply = await redis.call('CONFIG', 'GET', 'appendfsync').catch(() => ({}));
  return { ...parseRedisSettings(info), appendFsync: Object.values(fsyncReply as object).at(-1) ?? 'unknown' };
}

/**
 * An ACL, or a proxy in front of shards, can refuse BullMQ's keys or commands although it accepts
 * ours. So this adds and removes a ticket without a job, which a runner would ignore.
 */
async function tryCommands(redis: Redis, queue: Queue, { runs, ownKey }: Needs): Promise<void> {
  await redis.exists(ownKey);
  await queue.getJobCounts();
  try {
    await queue.add('job', '""', { jobId: TRIAL_TICKET, priority: 1, removeOnComplete: true });
    await queue.remove(TRIAL_TICKET);
    // Redis before 7.0.8 would take a timeout of one millisecond for none.
    if (runs) await redis.bzpopmin(ownKey, 0.01);
  } catch (error) {
    // A full Redis has its own refusal, and it still returns the job of a repeated key.
    if (replyCodeOf(error) !== 'OOM') throw error;
  }
}

const TRIAL_TICKET = 'trial-0';

const CLUSTER_ERROR = 'Jobs cannot run on a Redis in cluster mode, so none is accepted: turn that mode off';
const EVICTION_ERROR = 'Redis could evict jobs, so none is accepted: set maxmemory-policy noeviction';
const LOSS_ERROR =
  'A restart of Redis would lose jobs or run them twice, so none is accepted: run CONFIG SET appendonly yes before you restart it with that setting, or pass mayLoseJobs: true';
const RIGHTS_ERROR =
  'Redis refuses a command that jobs need, so none is accepted: use one shard, and allow "~PREFIX:* ~PREFIX-jobs:* &* +@all -@dangerous +info"';
const LOSS_WARNING =
  "a crash of Redis's machine can lose the last jobs or run them twice: set appendfsync always, or pass mayLoseJobs: true";
