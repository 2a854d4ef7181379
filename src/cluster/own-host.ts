import { RpcError } from '../errors/rpc-error.ts';
import type { DatagramNetwork } from '../ports/environment.ts';
import type { Runtime } from '../rpc/runtime.ts';
import { formatAddress, type HostPort, parseAddress } from '../util/address.ts';
import { type Seed, SeedResolver } from './seeds/seed-targets.ts';

interface OwnHostOptions {
  readonly network: DatagramNetwork;
  readonly runtime: Runtime;
  /** Whether only IPv4 addresses count. */
  readonly isIpv4: boolean;
}

/**
 * The IP address at which other nodes reach this machine: the one from which it reaches the seeds. Without seeds, and while they cannot be looked up, the one from
 * which it reaches other networks. Undefined when there is none.
 */
export async function findOwnHost(seeds: readonly Seed[], { network, runtime, isIpv4 }: OwnHostOptions): Promise<string | undefined> {
  const { clock, random } = runtime;
  const resolver = new SeedResolver({ clock, random, names: network.names });
  const found = await Promise.all(seeds.map((seed) => resolver.find(seed)));
  const ips = found.flatMap(({ tiers }) => tiers.flat()).map(({ address }) => parseAddress(address)?.host ?? '');
  const reachable = ips.filter((ip) => !isIpv4 || !ip.includes(':')).slice(0, MAX_ASKED);
  const own = await Promise.all(reachable.map((ip) => network.hostSeenFrom?.(ip)));
  // A seed can be this node itself, under a name that the hosts file gives to the loopback interface.
  const isForOthers = (ip: string | undefined): boolean => ip !== undefined && !/^(?:127\.|::1$)/.test(ip);
  const toSeeds = own.find(isForOthers) ?? own.find((ip) => ip !== undefined);
  return (
    toSeeds ?? (await network.hostSeenFrom?.(OTHER_NETWORK)) ?? (isIpv4 ? undefined : await network.hostSeenFrom?.(OTHER_IPV6_NETWORK))
  );
}

/**
 * The address to advertise for a server that listens on `0.0.0.0` or `[::]`.
 * @throws RpcError `INVALID_ARGUMENT` when this machine has none.
 */
export async function findOwnAddress(
  { host, port }: HostPort,
  seeds: readonly Seed[],
  options: Omit<OwnHostOptions, 'isIpv4'>,
): Promise<string> {
  const isIpv4 = host === '0.0.0.0';
  const own = await findOwnHost(seeds, { ...options, isIpv4 });
  if (own !== undefined) return formatAddress(own, port);
  const ipv6 = isIpv4 ? await findOwnHost(seeds, { ...options, isIpv4: false }) : undefined;
  const problem =
    ipv6 === undefined
      ? 'but this machine has no route to a seed or to other networks, so it cannot tell which address to advertise: listen on one of its addresses, or set advertiseAddress'
      : `which takes only IPv4, but other nodes reach this machine only over IPv6, at ${ipv6}: listen on [::]:${port}, which takes both`;
  throw new RpcError('INVALID_ARGUMENT', `This node listens on ${formatAddress(host, port)}, ${problem}`);
}

const MAX_ASKED = 16;
/** Reserved for documentation (RFC 5737), so no machine has it, and the way there is that to all other networks. */
const OTHER_NETWORK = '192.0.2.1';
/** The same for IPv6 (RFC 3849). */
const OTHER_IPV6_NETWORK = '2001:db8::1';
