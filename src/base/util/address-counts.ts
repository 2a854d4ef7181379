/**
 * Counts connections by their source. An IPv4 source is a single address. An IPv6 source is a /64
 * network, because one host usually controls a whole /64.
 */
export class AddressCounts {
  readonly #counts = new Map<string, number>();

  /** Returns the number of connections from the same source as this IP address or host. */
  of(host: string): number {
    return this.#counts.get(networkOf(host)) ?? 0;
  }

  /**
   * Counts one more connection from the host. Returns a function to call exactly once when that
   * connection ends.
   */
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
  const trailingGroups = after === '' ? [] : after.split(':');
  const zeros = host.includes('::') ? Array<string>(8 - groups.length - trailingGroups.length).fill('0') : [];
  return [...groups, ...zeros, ...trailingGroups].slice(0, 4).join(':');
}
