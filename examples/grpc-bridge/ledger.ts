import type { Account, Entry } from './definitions/accounts.rpc.ts';

/** Stands for the database, which the old and the new service share. */
export class Ledger {
  readonly #entries = new Map<string, Entry[]>();

  has(accountId: string): boolean {
    return this.#entries.has(accountId);
  }

  entries(accountId: string): readonly Entry[] {
    return this.#entries.get(accountId) ?? [];
  }

  find(accountId: string): Account {
    return { cents: this.entries(accountId).reduce((sum, entry) => sum + entry.cents, 0n) };
  }

  deposit(accountId: string, cents: bigint, note: string): Account {
    this.#entries.set(accountId, [...this.entries(accountId), { cents, note }]);
    return this.find(accountId);
  }
}
