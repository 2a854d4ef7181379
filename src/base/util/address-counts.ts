/**
 * Counts connections by where they come from: an IPv4 address, or the /64 network of an IPv6
 * address, because one host usually has all of it.
 */
export class AddressCounts {
  readonly #counts = new Map<string, number>();

  /** How many there are from the network of this IP address or host. */
  of(host: string): number {
    return this.#counts.get(networkOf(host)) ?? 0;
  }

  /** Adds one. Returns what removes it again; call that once. */
  add(host: string): () => void {
    const network = networkOf(host);
    const change = (by: number): void => {
      const count = (this.#counts.get(network) ?? 0) + by;
      if (count === 0) this.#counts.delete(network);
      else this.#counts.set(network, count);
    };
    change(1);
    return () => change(-1);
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
