import type { Service, uint32 } from 'rpcnet';

export interface CacheService extends Service {
  /** @ownerOf key @safe */
  get(key: string): Promise<string | undefined>;
  /** @ownerOf key @idempotent */
  set(key: string, value: string): Promise<void>;
  /**
   * Drops this peer's keys that begin with `prefix`, and returns their number.
   * @idempotent
   */
  invalidate(prefix: string): Promise<uint32>;
}
