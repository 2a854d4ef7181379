import {
  expectBooleans,
  expectInteger,
  expectNames,
  expectNumber,
  expectRecord,
  expectText,
  invalidArgument,
  invalidSecret,
} from '../../base/errors/expect.ts';
import { expectRightLevels, type OptionTree } from '../../base/errors/option-tree.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Logger } from '../../base/interfaces/environment.ts';
import type { PeerCertificate, Pem } from '../../base/interfaces/transport.ts';
import { formatAddress, type HostPort, isWildcard, parseAddress } from '../../base/util/address.ts';
import { isBytes } from '../../base/util/built-ins.ts';
import { type PhiOptions, type PhiSettings, resolvePhiSettings } from '../../gossip/failure-detector/phi.ts';
import type { Tags } from '../../gossip/swim/node-info.ts';
import { baseSuspicionMs, type Profile, resolveSwimSettings, type SwimSettings } from '../../gossip/swim/settings.ts';
import { warnOnce } from '../../rpc/runtime/mistakes.ts';
import { expectCoalesceMs } from '../events/event-hub.ts';
import type { HostServer } from './host-server.ts';
import { configuredKeyring, GOSSIP_KEY_BYTES, type GossipKey, gossipKey, type Keyring } from './keyring.ts';
import { serverTags } from './server-tags.ts';

/**
 * How a node takes part in a cluster. Every option has a default. The settings that few clusters
 * need to change are under `tuning`.
 */
export interface ClusterOptions {
  /**
   * The node's name: unique in the cluster, the same after a restart, at most 128 bytes. Default:
   * the address of its RPC server.
   */
  readonly nodeId?: string;
  /** Nodes with different cluster names refuse each other. Default `default`. */
  readonly clusterName?: string;
  /**
   * RPC addresses of nodes to join: `host:port`, where a host name stands for all its addresses, or
   * `srv:name` for the targets of SRV records. Names are resolved again at each attempt. Default
   * none: this node starts a new cluster.
   */
  readonly seeds?: readonly string[];
  /**
   * Key-value pairs that every node can see, and by which calls are routed. All tags together may
   * have at most 16 KiB, and they spread fastest below 512 bytes.
   */
  readonly tags?: Tags;
  /**
   * `host:port` at which other nodes reach the RPC server. Needed behind NAT. Default: the address
   * on which the server listens; if that is `0.0.0.0`, the local address from which it reaches the
   * seeds.
   */
  readonly advertiseAddress?: string;
  /**
   * `host:port` for the UDP socket of gossip. Default: the RPC server's host and a free port. Set a
   * fixed port if you need to open it in a firewall.
   */
  readonly gossipAddress?: string;
  /**
   * `host:port` at which other nodes reach the gossip socket. Default: where it is bound; if that
   * is `0.0.0.0`, the host of `advertiseAddress`.
   */
  readonly gossipAdvertiseAddress?: string;
  /**
   * 32 random bytes that encrypt gossip, the same on all nodes. If you pass two keys, the first
   * encrypts and both decrypt, so that you can replace a key node by node. Default: the first node
   * creates a key and hands it to nodes that join; the cluster then rotates it.
   */
  readonly gossipKey?: Uint8Array | readonly Uint8Array[];
  /**
   * A long random secret that is accepted instead of a node's certificate. Nodes prove that they
   * have the token, and never send it. If you pass a list, the node accepts every token and proves
   * the first, so that you can replace a token node by node.
   */
  readonly joinToken?: string | readonly string[];
  /**
   * Decides whether a certificate belongs to a node. The function should be fast, because it runs
   * for every internal call that this node receives, and for the nodes and workers that this node
   * connects to. Default: the certificate must have the subject name `URI:rpcnet:node:` followed by
   * the node's name, or by `*` for any node. For an operator, the function gets the node id `*`. If
   * a `joinToken` is set, a peer whose certificate has no such name needs the token too.
   *
   * @example
   * authorize: ({ nodeId, certificate }) => certificate?.subjectNames.includes(`DNS:${nodeId}.nodes.example`) ?? false
   */
  readonly authorize?: (peer: ClusterPeer) => boolean;
  /**
   * Certificate, key, `ca` and server name for calls to other nodes. Default: those of the server,
   * and the name `localhost`.
   */
  readonly tls?: { readonly ca?: Pem; readonly cert?: Pem; readonly key?: Pem; readonly serverName?: string };
  /**
   * Milliseconds until joining fails because no seed has responded, retries included. Default:
   * never. After 2 s the log says which seeds are missing.
   *
   * Joining fails at once if retrying cannot help: the name is taken, the cluster name differs, or
   * the node has no permission.
   */
  readonly joinTimeoutMs?: number;
  /**
   * Whether `enableCluster` waits for the join, and fails if the join fails. With false it returns
   * at once and the node keeps trying, even after it was refused; use `ready()` to wait. Default
   * true.
   */
  readonly waitForJoin?: boolean;
  /**
   * The set of timeouts for the network between the nodes. Keep `lan` between regions too. Choose
   * `wan` only if round trips approach 500 ms, because a crash then takes about 40 s to be noticed.
   * `local` is for tests on one machine. Default `lan`.
   */
  readonly profile?: Profile;
  /**
   * Whether the server refuses methods that are not marked safe while the cluster is partitioned
   * and this side has no quorum. This protects against split brain, but costs availability: a
   * cluster that loses half of its nodes accepts no changes until they are back, replaced, or
   * forgotten (`forgetMissingNodes`). Default false.
   */
  readonly readOnlyWithoutQuorum?: boolean;
  /**
   * Whether this node serves callers of `createPool`, which are not members of the cluster. With
   * true, any client with a certificate from the cluster's authority can read the addresses and
   * tags of all nodes from this node, and reserve slots. The option has no effect on calls of
   * services. Default true.
   */
  readonly outsideCallers?: boolean;
  /** Intervals, timeouts and limits. The defaults fit clusters of up to 10,000 nodes. */
  readonly tuning?: ClusterTuning;
}

/**
 * How fast the cluster notices changes and what that costs. Defaults in {@link SwimSettings} depend
 * on the `profile`.
 */
export interface ClusterTuning extends Partial<SwimSettings> {
  /** Which nodes are watched by heartbeats, and how long a silence makes them suspicious. */
  readonly phi?: PhiOptions;
  /**
   * A partition is reported when at most this fraction of the expected nodes is reachable; 0 turns
   * the reports off. A higher value reports smaller losses. Default 0.5.
   */
  readonly partitionThreshold?: number;
  /**
   * Milliseconds that nodes must be unreachable before a partition is reported. A higher value
   * ignores longer outages, and reports later. Must be at least the shortest suspicion timeout.
   * Default 30,000.
   */
  readonly partitionGraceMs?: number;
  /**
   * Milliseconds after which the cluster replaces a gossip key that it has created: 0 for never, or
   * at least 60,000. A higher value lets a stolen key read gossip for longer. A lower value causes
   * more calls, because each rotation calls every node. Default 86,400,000 (a day).
   */
  readonly keyRotationIntervalMs?: number;
  /**
   * Milliseconds for which events are collected before subscribers get their net result; at most
   * 60,000. A higher value means fewer events during churn, but they arrive later. A subscription
   * can override the value with `coalesceMs`. Default 0: each event is delivered at once.
   */
  readonly eventCoalesceMs?: number;
}

/** The options with every default filled in. */
export interface ClusterSettings {
  readonly nodeId: string;
  readonly clusterName: string;
  readonly tags: Tags;
  /** The part of `tags` that comes from the server, such as its capacities. */
  readonly serverTags: Tags;
  /**
   * The address at which other nodes reach the RPC server. It is a wildcard if the server listens
   * on a wildcard and no address to advertise is known yet.
   */
  readonly address: string;
  readonly gossipAddress: string;
  readonly gossipAdvertiseAddress: string | undefined;
  readonly gossipKeys: Keyring | undefined;
  readonly joinTokens: readonly string[];
  readonly authorize: ((peer: ClusterPeer) => boolean) | undefined;
  /**
   * The TLS options that differ from the server's. The others are read from the server whenever a
   * connection is made, so that renewed certificates take effect.
   */
  readonly tls: NonNullable<ClusterOptions['tls']>;
  readonly joinTimeoutMs: number;
  readonly waitForJoin: boolean;
  readonly readOnlyWithoutQuorum: boolean;
  readonly outsideCallers: boolean;
  readonly swim: SwimSettings;
  readonly phi: PhiSettings;
  readonly partition: { readonly threshold: number; readonly graceMs: number };
  readonly keyRotationIntervalMs: number;
  readonly eventCoalesceMs: number;
}

/**
 * Checks the options and fills in defaults, some of them from the server.
 * @throws RpcError `FAILED_PRECONDITION` when the server does not listen or cannot verify other
 * nodes, `INVALID_ARGUMENT` for a wrong option.
 */
export function resolveClusterOptions(server: HostServer, options: ClusterOptions): ClusterSettings {
  expectOptionShapes(options);
  const listenAddress = expectServerReady(server, options);
  const { tuning = {}, profile = 'lan' } = options;
  const { phi, partitionThreshold, partitionGraceMs, keyRotationIntervalMs, eventCoalesceMs, ...swimOptions } = tuning;
  const address =
    options.advertiseAddress === undefined ? listenAddress : reachable('advertiseAddress', options.advertiseAddress);
  const swimSettings = resolveSwimSettings({ profile, ...swimOptions });
  const settings: ClusterSettings = {
    nodeId: options.nodeId ?? address,
    clusterName: options.clusterName ?? 'default',
    tags: { ...serverTags(server), ...options.tags },
    serverTags: serverTags(server),
    address,
    gossipAddress:
      options.gossipAddress ?? formatAddress(expectAddress('the listening address', listenAddress).host, 0),
    gossipAdvertiseAddress: options.gossipAdvertiseAddress,
    gossipKeys: expectGossipKeys(options.gossipKey),
    joinTokens: expectTokens(options.joinToken),
    authorize: options.authorize,
    tls: options.tls ?? {},
    joinTimeoutMs: options.joinTimeoutMs ?? Number.POSITIVE_INFINITY,
    waitForJoin: options.waitForJoin ?? true,
    readOnlyWithoutQuorum: options.readOnlyWithoutQuorum ?? false,
    outsideCallers: options.outsideCallers ?? true,
    swim: swimSettings,
    phi: resolvePhiSettings(phi, swimSettings.heartbeatIntervalMs),
    partition: {
      threshold: partitionThreshold ?? 0.5,
      graceMs: partitionGraceMs ?? Math.max(30_000, baseSuspicionMs(swimSettings)),
    },
    keyRotationIntervalMs: keyRotationIntervalMs ?? 86_400_000,
    eventCoalesceMs: eventCoalesceMs ?? 0,
  };
  expectText('clusterName', settings.clusterName);
  expectAddress('gossipAddress', settings.gossipAddress);
  if (options.joinTimeoutMs !== undefined) expectInteger('joinTimeoutMs', options.joinTimeoutMs, 1);
  expectCoalesceMs('tuning.eventCoalesceMs', settings.eventCoalesceMs);
  if (settings.keyRotationIntervalMs !== 0)
    expectInteger('tuning.keyRotationIntervalMs', settings.keyRotationIntervalMs, 60_000);
  checkOptionsTogether(settings);
  return settings;
}

/**
 * Returns `address` after checking that other nodes can dial it.
 * @throws RpcError `INVALID_ARGUMENT` for a wildcard.
 */
export function reachable(name: string, address: string): string {
  if (!isWildcard(expectAddress(name, address).host)) return address;
  throw invalidArgument(name, 'an address that other nodes can reach (a wildcard is only good for listening)', address);
}

/**
 * Checks that the advertised gossip address can lead to the gossip socket, which is bound to
 * `bound`.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function expectGossipReaches({ gossipAddress, gossipAdvertiseAddress }: ClusterSettings, bound: string): void {
  if (gossipAdvertiseAddress === undefined) return;
  const [advertisedAddress, ownAddress] = [
    expectAddress('gossipAdvertiseAddress', gossipAdvertiseAddress),
    expectAddress('gossipAddress', bound),
  ];
  // The two ports may differ if a NAT forwards the advertised port. That works only for a fixed
  // port, and not for port 0, which gives a different port at each start.
  const isTranslated =
    advertisedAddress.host !== ownAddress.host && expectAddress('gossipAddress', gossipAddress).port !== 0;
  if (advertisedAddress.port === ownAddress.port || isTranslated) return;
  const expectedText = `an address that leads to the gossip socket, but that has port ${ownAddress.port}: set gossipAddress to port ${advertisedAddress.port} too`;
  throw invalidArgument('gossipAdvertiseAddress', expectedText, gossipAdvertiseAddress);
}

/**
 * Checks that the options are consistent with each other.
 * @throws RpcError `INVALID_ARGUMENT` that names the conflicting option and says what to do.
 */
export function checkOptionsTogether(
  settings: Pick<ClusterSettings, 'joinTimeoutMs' | 'partition' | 'readOnlyWithoutQuorum' | 'swim'>,
): void {
  const { joinTimeoutMs, partition, readOnlyWithoutQuorum, swim } = settings;
  if (joinTimeoutMs <= swim.probeTimeoutMs) {
    const expectedText = `above probeTimeoutMs (${swim.probeTimeoutMs}), which a seed may spend on checking that the name is free: raise it`;
    throw invalidArgument('joinTimeoutMs', expectedText, joinTimeoutMs);
  }
  const { threshold, graceMs } = partition;
  expectNumber('tuning.partitionThreshold', threshold, 0);
  if (threshold >= 1)
    throw invalidArgument('tuning.partitionThreshold', 'below 1: every failure would be a partition', threshold);
  if (readOnlyWithoutQuorum && threshold === 0)
    throw invalidArgument('tuning.partitionThreshold', 'above 0, because readOnlyWithoutQuorum is set', threshold);
  expectNumber('tuning.partitionGraceMs', graceMs, 0);
  const minAllowedMs = baseSuspicionMs(swim);
  if (graceMs < minAllowedMs) {
    const expectedText = `at least ${minAllowedMs} (the shortest suspicion), because the nodes behind a partition fail one after the other: raise it or lower suspicionMult`;
    throw invalidArgument('tuning.partitionGraceMs', expectedText, graceMs);
  }
}

/** Checks that the server listens and can verify other nodes. Returns its listening address. */
function expectServerReady(server: HostServer, { joinToken }: ClusterOptions): string {
  const { address } = server;
  if (address === undefined)
    throw new RpcError(
      'FAILED_PRECONDITION',
      'The server must listen before its cluster is enabled: call listen() first',
    );
  if (server.settings.clientAuth !== 'none' || joinToken !== undefined) return address;
  throw new RpcError(
    'FAILED_PRECONDITION',
    'No node could join: the server verifies no client certificates and no joinToken is set. Give the server `ca`, or set joinToken',
  );
}

/**
 * Parses `host:port`.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function expectAddress(name: string, address: string): HostPort {
  const parsedAddress = typeof address === 'string' ? parseAddress(address) : undefined;
  if (!parsedAddress) throw invalidArgument(name, 'host:port, for example 127.0.0.1:61000', address);
  return parsedAddress;
}

function expectTokens(joinToken: ClusterOptions['joinToken']): readonly string[] {
  if (joinToken === undefined) return [];
  const tokens = typeof joinToken === 'string' ? [joinToken] : joinToken;
  const areTokensValid =
    Array.isArray(tokens) &&
    tokens.length > 0 &&
    tokens.every((token) => typeof token === 'string' && token.length > 0);
  if (!areTokensValid) throw invalidSecret('joinToken', 'a string that is not empty, or a list of such');
  return [...tokens];
}

function expectGossipKeys(keys: ClusterOptions['gossipKey']): Keyring | undefined {
  if (keys === undefined) return undefined;
  const keyList: readonly Uint8Array[] = Array.isArray(keys) ? keys : [keys];
  if (keyList.length === 0 || keyList.length > 2)
    throw invalidArgument('gossipKey', 'one key or a list of two', `${keyList.length} keys`);
  const [firstKey, secondKey] = keyList.map(expectGossipKey);
  return configuredKeyring(firstKey as GossipKey, secondKey);
}

function expectGossipKey(secret: Uint8Array): GossipKey {
  const expectedText = `${GOSSIP_KEY_BYTES} random bytes as a Uint8Array (of text: Buffer.from(text, 'base64'))`;
  if (!isBytes(secret as unknown)) throw invalidArgument('gossipKey', expectedText, typeof secret);
  if (secret.length !== GOSSIP_KEY_BYTES) throw invalidArgument('gossipKey', expectedText, `${secret.length} bytes`);
  return gossipKey(Uint8Array.from(secret));
}

/**
 * Checks the names and types of the options at run time. In a JavaScript program, a misspelled
 * option would otherwise be silently ignored.
 */
function expectOptionShapes(options: ClusterOptions): void {
  expectRightLevels(options, clusterOptionTree());
  expectNames('', options, CLUSTER_OPTIONS);
  const { tuning, tls, authorize, seeds, tags = {}, waitForJoin, readOnlyWithoutQuorum, outsideCallers } = options;
  expectRecord('tags', tags);
  if (tuning !== undefined) expectNames('tuning', tuning, { ...resolveSwimSettings(), ...TUNING_OPTIONS });
  if (tls !== undefined) expectTls(tls);
  if (seeds !== undefined && !Array.isArray(seeds))
    throw invalidArgument('seeds', 'a list of host:port or srv:name', seeds);
  if (authorize !== undefined && typeof authorize !== 'function')
    throw invalidArgument('authorize', 'a function that returns true or false', authorize);
  expectBooleans({ waitForJoin, readOnlyWithoutQuorum, outsideCallers });
}

/** Warns about options that are valid, but most likely a mistake. @internal */
export function warnOfMistakes(logger: Logger, { seeds = [], waitForJoin, joinTimeoutMs }: ClusterOptions): void {
  if (waitForJoin === false && joinTimeoutMs !== undefined && seeds.length > 0)
    warnOnce(
      logger,
      'the option joinTimeoutMs has no effect with waitForJoin: false: call cluster.ready({ minNodes, timeoutMs }) instead',
    );
}

function expectTls(tls: NonNullable<ClusterOptions['tls']>): void {
  expectNames('tls', tls, TLS_OPTIONS);
  if (tls.serverName !== undefined) expectText('tls.serverName', tls.serverName);
  for (const name of ['ca', 'cert', 'key'] as const) {
    const value: unknown = tls[name];
    const isPem = value === undefined || (typeof value === 'string' && value.length > 0) || isBytes(value);
    if (!isPem) throw invalidSecret(`tls.${name}`, 'PEM text or its bytes');
  }
}

/** The names of all options. The type makes the compiler reject a list that lacks an option. */
export const CLUSTER_OPTIONS: Readonly<Record<keyof ClusterOptions, true>> = {
  nodeId: true,
  clusterName: true,
  seeds: true,
  tags: true,
  advertiseAddress: true,
  gossipAddress: true,
  gossipAdvertiseAddress: true,
  gossipKey: true,
  joinToken: true,
  authorize: true,
  tls: true,
  joinTimeoutMs: true,
  waitForJoin: true,
  profile: true,
  readOnlyWithoutQuorum: true,
  outsideCallers: true,
  tuning: true,
};
/** The names of the options in `tuning` that are not {@link SwimSettings}. */
export const TUNING_OPTIONS: Readonly<Record<Exclude<keyof ClusterTuning, keyof SwimSettings>, true>> = {
  phi: true,
  partitionThreshold: true,
  partitionGraceMs: true,
  keyRotationIntervalMs: true,
  eventCoalesceMs: true,
};

const TLS_OPTIONS = { ca: true, cert: true, key: true, serverName: true };

/** Returns the names of a cluster's options at all levels. @internal */
export function clusterOptionTree(): OptionTree {
  const tuning = {
    names: { ...resolveSwimSettings(), ...TUNING_OPTIONS },
    nested: { phi: { names: resolvePhiSettings() } },
  };
  return { names: CLUSTER_OPTIONS, nested: { tls: { names: TLS_OPTIONS }, tuning } };
}

/** A node that calls this node, or that this node calls. */
export interface ClusterPeer {
  /** The name that the peer claims, or the name of the node that this node wants to call. */
  readonly nodeId: string;
  /** The `host:port` from which the peer calls, or at which it was called. */
  readonly address: string;
  /** The peer's certificate, signed by the `ca`. Undefined if the peer has only the join token. */
  readonly certificate: PeerCertificate | undefined;
}
