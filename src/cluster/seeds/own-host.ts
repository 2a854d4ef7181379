import { RpcError } from '../../base/errors/rpc-error.ts';
import type { DatagramNetwork } from '../../base/interfaces/environment.ts';
import { formatAddress, type HostPort, parseAddress } from '../../base/util/address.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';
import { type Seed, SeedResolver } from './seed-targets.ts';

interface OwnHostOptions {
  readonly network: DatagramNetwork;
  readonly runtime: Runtime;
  readonly isIpv4: boolean;
}

/**
 * Finds the IP address at which other nodes can reach this machine. That is the local address of
 * the route to the seeds. If there are no seeds, or they cannot be resolved, it is the local
 * address of the default route. Returns undefined if there is no route.
 */
export async function findOwnHost(
  seeds: readonly Seed[],
  { network, runtime, isIpv4 }: OwnHostOptions,
): Promise<string | undefined> {
  const { clock, random } = runtime;
  const resolver = new SeedResolver({ clock, random, names: network.names });
  const resolvedSeeds = await Promise.all(seeds.map((seed) => resolver.find(seed)));
  const targets = resolvedSeeds
    .flatMap(({ tiers }) => tiers.flat())
    .map(({ host, address }) => ({ host, ip: parseAddress(address)?.host ?? '' }));
  const targetsToLookUp = targets.filter(({ ip }) => !isIpv4 || !ip.includes(':')).slice(0, MAX_ROUTE_LOOKUPS);
  const ownIps = (await Promise.all(targetsToLookUp.map(({ ip }) => network.hostSeenFrom?.(ip)))).filter(
    (ip) => ip !== undefined,
  );
  const isLocalCluster = !targetsToLookUp.some(({ host, ip }) => isOwnNameOnLoopback(host, ip, network));
  return (
    ownIps.find((ip) => !LOOPBACK_PATTERN.test(ip)) ??
    (isLocalCluster ? ownIps[0] : undefined) ??
    (await network.hostSeenFrom?.(DEFAULT_ROUTE_TARGET)) ??
    (isIpv4 ? undefined : await network.hostSeenFrom?.(DEFAULT_ROUTE_TARGET_IPV6)) ??
    ownIps[0]
  );
}

/**
 * Returns the address to bind for `listen`. If `listen` has this machine's own name, and that name
 * resolves only to loopback here, the result is `0.0.0.0`, so that other machines can connect.
 */
export async function findListenAddress(listen: string, network: DatagramNetwork): Promise<string> {
  const { host, port } = (typeof listen === 'string' && parseAddress(listen)) || {};
  if (host === undefined || port === undefined || !isDnsName(host)) return listen;
  // Ignore a failed lookup here, because the attempt to listen will report it.
  const ips = (await network.names?.addresses(host).catch(() => undefined)) ?? [];
  const isOwnLoopbackName =
    ips.some((ip) => isOwnNameOnLoopback(host, ip, network)) && ips.every((ip) => LOOPBACK_PATTERN.test(ip));
  return isOwnLoopbackName && (await network.hostSeenFrom?.(DEFAULT_ROUTE_TARGET))
    ? formatAddress('0.0.0.0', port)
    : listen;
}

/**
 * Whether `host` is this machine's own name and was resolved to loopback. Hosts files often have
 * such an entry (Debian uses 127.0.1.1), although other machines reach this machine under the same
 * name.
 */
function isOwnNameOnLoopback(host: string, ip: string, { hostName = '' }: DatagramNetwork): boolean {
  const firstDnsLabel = (name: string): string | undefined => name.toLowerCase().split('.')[0];
  return (
    isDnsName(host) &&
    LOOPBACK_PATTERN.test(ip) &&
    (ip === '127.0.1.1' || firstDnsLabel(host) === firstDnsLabel(hostName))
  );
}

function isDnsName(host: string): boolean {
  return !/^[\d.]+$|:|localhost/iu.test(host);
}

/**
 * Returns the address to advertise for a server that listens on `0.0.0.0` or `[::]`.
 * @throws RpcError `INVALID_ARGUMENT` if this machine has no suitable address.
 */
export async function findOwnAddress(
  { host, port }: HostPort,
  seeds: readonly Seed[],
  options: Omit<OwnHostOptions, 'isIpv4'>,
): Promise<string> {
  const isIpv4 = host === '0.0.0.0';
  const ownHost = await findOwnHost(seeds, { ...options, isIpv4 });
  if (ownHost !== undefined) return formatAddress(ownHost, port);
  const ownIpv6Host = isIpv4 ? await findOwnHost(seeds, { ...options, isIpv4: false }) : undefined;
  const problem =
    ownIpv6Host === undefined
      ? 'but this machine has no route to a seed or to other networks, so it cannot tell which address to advertise: listen on one of its addresses, or set advertiseAddress'
      : `which takes only IPv4, but other nodes reach this machine only over IPv6, at ${ownIpv6Host}: listen on [::]:${port}, which takes both`;
  throw new RpcError('INVALID_ARGUMENT', `This node listens on ${formatAddress(host, port)}, ${problem}`);
}

const LOOPBACK_PATTERN = /^(?:127\.|::1$)/u;
const MAX_ROUTE_LOOKUPS = 16;
/**
 * An address for finding the default route. It is reserved for documentation (RFC 5737), so no
 * machine has it, and the route to it is the route to all other networks.
 */
const DEFAULT_ROUTE_TARGET = '192.0.2.1';
/** An IPv6 address for finding the default route, reserved for documentation by RFC 3849. */
const DEFAULT_ROUTE_TARGET_IPV6 = '2001:db8::1';
