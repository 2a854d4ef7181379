import type { int64, Service, Stream } from 'rpcnet';

export type Account = { cents: int64 };
export type Entry = { cents: int64; note: string };

export interface AccountsService extends Service {
  /** @idempotent */
  find(accountId: string): Promise<Account>;
  deposit(accountId: string, cents: int64): Promise<Account>;
  entries(accountId: string): Stream<Entry>;
}
