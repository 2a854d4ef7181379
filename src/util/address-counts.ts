import type { Turns } from './turns.ts';

/** Counts connections by where they come from: an IPv4 address, or the /64 network of an IPv6 address, because one host usually has all of it. */
export class AddressCounts {
  readonly #uses = new Map<string, AddressUse>();

  /** How many there are from the network of this IP address or host. */
  of(host: string): number {
    return this.useOf(host)?.connections ?? 0;
  }

  /** The counts that all connections from there share, while there are any. */
  useOf(host: string): AddressUse | undefined {
    return this.#uses.get(networkOf(host));
  }

  /** Adds one. Returns what removes it again; call that once. */
  add(host: string): () => void {
    const network = networkOf(host);
    const use: AddressUse = this.#uses.get(network) ?? new AddressUse(() => this.#uses.get(network) === use && this.#uses.delete(network));
    this.#uses.set(network, use);
    use.connections++;
    return () => {
      use.connections--;
      use.forgetIfUnused();
    };
  }
}

export class AddressUse {
  connections = 0;
  /** Calls in flight on those without a client certificate. */
  anonymousCalls = 0;
  /** The memory that the server holds for those. */
  anonymousBytes = 0;
  /** The memory of such calls that have ended while their handlers still run. It outlasts the connections. */
  abandonedBytes = 0;
  readonly #forget: () => void;
  #turns: Turns | undefined;

  constructor(forget: () => void) {
    this.#forget = forget;
  }

  /** The group in which its connections without a certificate wait. */
  turnsAmong(all: Turns): Turns {
    this.#turns ??= all.group();
    return this.#turns;
  }

  forgetIfUnused(): void {
    if (this.connections === 0 && this.abandonedBytes === 0) this.#forget();
  }
}

function networkOf(host: string): string {
  const mapped = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i.exec(host)?.[1];
  if (mapped !== undefined || !host.includes(':')) return mapped ?? host;
  const [before = '', after = ''] = host.split('::');
  const groups = before === '' ? [] : before.split(':');
  const last = after === '' ? [] : after.split(':');
  const zeros = host.includes('::') ? Array<string>(8 - groups.length - last.length).fill('0') : [];
  return [...groups, ...zeros, ...last].slice(0, 4).join(':');
}
