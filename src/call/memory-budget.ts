import type { AddressUse } from '../util/address-counts.ts';

/**
 * What the peers of a server make it hold: parts of unfinished requests, unread messages, requests that wait, and answers that were not sent yet. All connections
 * share one limit. None may use more than an eighth of what is free, so what is left for the others shrinks, but never to nothing.
 *
 * Anonymous connections, those without a client certificate, have a second limit for each address. What they all use above half of the budget is only lent to them:
 * it counts as free for clients with a certificate.
 */
export class MemoryBudget {
  /** What all accounts use together. */
  bytes = 0;
  /** The part of that which anonymous connections use. */
  anonymousBytes = 0;
  /** How many of their addresses use more than a quarter of the limit. */
  heavyAddresses = 0;
  readonly limitBytes: number;
  /** For the anonymous connections of one address together. */
  readonly addressLimitBytes: number;
  readonly #accounts = new Set<MemoryAccount>();

  /** `addressPart` is the part of the server that one address may have, from 0 to 1. It gets at least half of the memory, so that one connection has its full share. */
  constructor(limitBytes: number = Number.POSITIVE_INFINITY, addressPart = 1) {
    this.limitBytes = limitBytes;
    this.addressLimitBytes = addressPart < 1 ? limitBytes * Math.max(0.5, addressPart) : Number.POSITIVE_INFINITY;
  }

  /** An eighth of what is free. {@link MemoryAccount.shareBytes} also knows who the client is. */
  get shareBytes(): number {
    return Math.max(0, this.limitBytes - this.bytes) / SHARES;
  }

  /** The share of a connection while nothing is used. */
  get fullShareBytes(): number {
    return this.limitBytes / SHARES;
  }

  /** Whether so little is used that memory may be promised before it is needed. */
  get isRoomy(): boolean {
    return this.bytes < this.limitBytes / 4;
  }

  /** What anonymous connections use above their half. */
  get lentBytes(): number {
    return Math.max(0, this.anonymousBytes - this.limitBytes / 2);
  }

  /** An account for one connection, with an `address` if it is anonymous. `onLargest` has to close the connection: a limit is exceeded, and it uses the most. */
  open(onLargest: () => void, address?: AddressMemory): MemoryAccount {
    const account = new MemoryAccount(this, onLargest, address);
    this.#accounts.add(account);
    return account;
  }

  /** Closes the connections that use the most until the rest is within the limits: that of this address, and that for all. */
  relieve(address?: AddressMemory): void {
    if (this.bytes > this.limitBytes || this.#isFarExceededBy(address)) this.#closeLargest(address);
  }

  /** Calls are refused at the limit of an address. Answers that are under way get some room above it. */
  #isFarExceededBy(address: AddressMemory | undefined): boolean {
    return address !== undefined && address.anonymousBytes * 2 > this.addressLimitBytes + this.limitBytes;
  }

  #closeLargest(address: AddressMemory | undefined): void {
    while (this.bytes > this.limitBytes || this.#isFarExceededBy(address)) {
      const largest = this.#largest(this.lentBytes > 0);
      if (largest === undefined) return;
      largest.onLargest();
      this.close(largest);
    }
  }

  /** `isByAddress`: of the address whose anonymous connections use the most, so that many small ones do not get an honest client closed. */
  #largest(isByAddress: boolean): MemoryAccount | undefined {
    const weight = ({ address }: MemoryAccount): number => (isByAddress ? (address?.anonymousBytes ?? 0) : 0);
    let largest: MemoryAccount | undefined;
    for (const account of this.#accounts)
      if (largest === undefined || (weight(account) - weight(largest) || account.bytes - largest.bytes) > 0) largest = account;
    return largest;
  }

  /** The connection has ended. Idempotent. */
  close(account: MemoryAccount): void {
    if (!this.#accounts.delete(account)) return;
    const { bytes } = account;
    account.add(-bytes);
    account.budget = NO_LIMIT;
    account.address = undefined;
    account.bytes = bytes;
  }
}

/** What the anonymous connections of one address use together. */
export type AddressMemory = Pick<AddressUse, 'anonymousBytes'>;

/** What one connection uses of a {@link MemoryBudget}. */
export class MemoryAccount {
  bytes = 0;
  /** Another one once the connection has ended, when what is left of it counts no more. */
  budget: MemoryBudget;
  /** Only for an anonymous connection, until it has ended. */
  address: AddressMemory | undefined;
  readonly onLargest: () => void;

  constructor(budget: MemoryBudget, onLargest: () => void, address: AddressMemory | undefined) {
    this.budget = budget;
    this.onLargest = onLargest;
    this.address = address;
  }

  /** How much this connection may use now. */
  get shareBytes(): number {
    const { budget, address } = this;
    if (address === undefined) return Math.max(0, budget.limitBytes - budget.bytes + budget.lentBytes) / SHARES;
    const shareBytes = Math.min(budget.shareBytes, (budget.addressLimitBytes - address.anonymousBytes) / ADDRESS_SHARES);
    // Two addresses can fill the budget. A third still gets some, and the largest of their connections are closed for it.
    const isHogged = budget.heavyAddresses > 0 && budget.lentBytes > 0;
    return Math.max(0, shareBytes, isHogged ? budget.limitBytes * LEAST_FOR_ADDRESS - address.anonymousBytes : 0);
  }

  /** Whether the anonymous connections of its address use more than their part. */
  get isAddressFull(): boolean {
    return this.address !== undefined && this.address.anonymousBytes > this.budget.addressLimitBytes;
  }

  /** Less than 0 when memory is given back. */
  add(bytes: number): void {
    this.bytes += bytes;
    this.budget.bytes += bytes;
    const { address, budget } = this;
    if (address === undefined) return;
    const heavyBytes = budget.limitBytes / 4;
    if (address.anonymousBytes > heavyBytes) budget.heavyAddresses--;
    address.anonymousBytes += bytes;
    if (address.anonymousBytes > heavyBytes) budget.heavyAddresses++;
    budget.anonymousBytes += bytes;
  }
}

const NO_LIMIT = new MemoryBudget();

const SHARES = 8;
/** Few, so that the limit of an address matters only when it is nearly reached. */
const ADDRESS_SHARES = 2;
const LEAST_FOR_ADDRESS = 1 / 32;
