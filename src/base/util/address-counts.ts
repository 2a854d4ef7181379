/**
 * Counts connections by their source. An IPv4 source is a single address. An IPv6 source is a /64
 * network, because one host usually controls a whole /64.
 */
export class AddressCounts {
  readonly #countsByNetwork = new Map<string, number>();

  /** Returns the number of connections from the same source as this IP address or host. */
  of(host: string): number {
    return this.#countsByNetwork.get(networkOf(host)) ?? 0;
  }

  /**
   * Counts one more connection from the host. Returns a function to call exactly once when that
   * connection ends.
   */
  add(host: string): () => void {
    const network = networkOf(host);
    const changeCount = (by: number): void => {
      const newCount = (this.#countsByNetwork.get(network) ?? 0) + by;
      if (newCount === 0) this.#countsByNetwork.delete(network);
      else this.#countsByNetwork.set(network, newCount);
    };
    changeCount(1);
    return () => changeCount(-1);
  }
}

function networkOf(host: string): string {
  const mappedIpv4 = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i.exec(host)?.[1];
  if (mappedIpv4 !== undefined || !host.includes(':')) return mappedIpv4 ?? host;
  const [before = '', after = ''] = host.split('::');
  const leadingGroups = before === '' ? [] : before.split(':');
  const trailingGroups = after === '' ? [] : after.split(':');
  const zeroGroups = host.includes('::')
    ? Array<string>(8 - leadingGroups.length - trailingGroups.length).fill('0')
    : [];
  return [...leadingGroups, ...zeroGroups, ...trailingGroups].slice(0, 4).join(':');
}
