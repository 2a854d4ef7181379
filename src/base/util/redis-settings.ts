// Finds the settings with which a Redis loses data that it has acknowledged. Jobs and stored state
// refuse the same ones, each with its own message.

/** What `INFO` shows of the settings of a Redis. */
export interface RedisSettings {
  readonly isCluster: boolean;
  readonly isAppendOnly: boolean;
  readonly hasMemoryLimit: boolean;
  readonly evictionPolicy: string;
}

/** A way to lose data. `setting` is the line of the configuration that causes it. */
export interface RedisRisk {
  readonly kind: 'eviction' | 'restart';
  readonly setting: string;
}

/** Parses a reply to `INFO`. */
export function parseRedisSettings(info: string): RedisSettings {
  const read = (name: string): string | undefined => new RegExp(`^${name}:(\\S+)`, 'mu').exec(info)?.[1];
  return {
    isCluster: read('cluster_enabled') === '1',
    isAppendOnly: read('aof_enabled') !== '0',
    hasMemoryLimit: read('maxmemory') !== '0',
    evictionPolicy: read('maxmemory_policy') ?? 'noeviction',
  };
}

/**
 * Returns the reason to refuse a Redis, if any. Eviction is refused even if a restart may
 * lose data.
 */
export function findRedisRisk(settings: RedisSettings, mayLoseAtRestart: boolean): RedisRisk | undefined {
  const { isAppendOnly, hasMemoryLimit, evictionPolicy } = settings;
  if (hasMemoryLimit && evictionPolicy !== 'noeviction')
    return { kind: 'eviction', setting: `maxmemory-policy ${evictionPolicy}` };
  if (!isAppendOnly && !mayLoseAtRestart) return { kind: 'restart', setting: 'appendonly no' };
  return undefined;
}
