import { formatAddress, type HostPort, isWildcard, parseAddress } from '../../base/util/address.ts';
import { waitFor } from '../../base/util/wait.ts';
import type { NodeInspector } from '../../cluster/admin/admin-service.ts';
import { SERVER_TAG } from '../../cluster/admin/model-tags.ts';
import { isActive, type NodeInfo } from '../../gossip/swim/node-info.ts';
import type { MonitoredServer } from './metrics.ts';
import { roleOf } from './overview.ts';

/** One entry of the list that Prometheus fetches for HTTP service discovery (`http_sd_configs`). */
export interface ScrapeTarget {
  readonly targets: readonly [string];
  readonly labels: Readonly<Record<string, string>>;
}

/**
 * HTTP service discovery for Prometheus: finds the admin ports that `/sd` lists. Each node is asked
 * where its admin port listens, because a node's tags show neither a port that `enableAdmin` opened
 * nor whether a port is bound to loopback.
 */
export class ScrapeTargets {
  readonly #server: MonitoredServer;
  readonly #localAdminAddress: HostPort;
  #knownNodes = new Map<string, KnownNode>();
  #pendingQueries: Promise<unknown> | undefined;

  constructor(server: MonitoredServer, adminAddress: string) {
    this.#server = server;
    this.#localAdminAddress = parseAddress(adminAddress) as HostPort;
  }

  /**
   * Queries the nodes whose admin ports are still unknown, and waits at most one second. A response
   * that arrives later is used for later lists. Never rejects.
   */
  async refresh(): Promise<void> {
    const { cluster, runtime } = this.#server;
    if (cluster === undefined) return;
    const now = runtime.clock.now();
    this.#knownNodes = new Map(cluster.nodes().map((node) => [node.nodeId, this.#updateKnownNode(node, now)]));
    const nodesToQuery = [...this.#knownNodes.values()].filter(
      ({ node, adminAddress, nextQueryAt }) => isActive(node.state) && !adminAddress && nextQueryAt <= now,
    );
    this.#pendingQueries ??= Promise.all(
      Array.from({ length: MAX_CONCURRENT_QUERIES }, () => this.#queryAdminAddresses(nodesToQuery, cluster.inspector)),
    ).finally(() => {
      this.#pendingQueries = undefined;
    });
    await waitFor(this.#pendingQueries, { clock: runtime.clock, ms: REFRESH_TIMEOUT_MS });
  }

  /**
   * Returns the targets as of the last {@link refresh}. `host` is the `Host` header of the request
   * from Prometheus.
   */
  list(host = ''): readonly ScrapeTarget[] {
    const { cluster, address = '', runtime } = this.#server;
    const requestedAddress = parseAddress(host) ?? parseAddress(`${host}:80`) ?? this.#localAdminAddress;
    if (cluster === undefined) return [{ targets: [this.#ownTarget(address, requestedAddress)], labels: {} }];
    const knownNodes = [...this.#knownNodes.values()];
    const activeNodes = knownNodes.filter(({ node }) => isActive(node.state));
    // Failed nodes stay listed for a while. A node on the other side of a network partition counts
    // as failed, but Prometheus may still reach it.
    const failedNodes = knownNodes.filter(
      ({ node, lastActiveAt }) =>
        node.state === 'failed' && runtime.clock.now() - lastActiveAt < FAILED_NODE_RETENTION_MS,
    );
    // A new node may have taken over the address of a failed node. List each address once,
    // preferring the active node, so that its metrics are not counted twice.
    const targetsByAddress = new Map<string, ScrapeTarget>();
    for (const knownNode of [...activeNodes, ...failedNodes]) {
      const { node } = knownNode;
      const target = node.isLocal
        ? this.#ownTarget(node.address, requestedAddress, taggedPort(node))
        : this.#targetOf(knownNode, requestedAddress);
      if (target === undefined || targetsByAddress.has(target)) continue;
      const role = roleOf(node.tags);
      targetsByAddress.set(target, {
        targets: [target],
        labels: { node: node.nodeId, ...(role === undefined ? {} : { role }) },
      });
    }
    return [...targetsByAddress.values()];
  }

  #updateKnownNode(node: NodeInfo, now: number): KnownNode {
    const earlierEntry = this.#knownNodes.get(node.nodeId);
    const knownNode =
      earlierEntry?.node.epoch === node.epoch
        ? earlierEntry
        : { node, lastActiveAt: node.lastContactMs ?? now, firstSeenAt: now, nextQueryAt: now };
    knownNode.node = node;
    knownNode.lastActiveAt = isActive(node.state)
      ? now
      : Math.max(knownNode.lastActiveAt, node.lastContactMs ?? knownNode.lastActiveAt);
    return knownNode;
  }

  async #queryAdminAddresses(queue: KnownNode[], inspector: NodeInspector): Promise<void> {
    for (let knownNode = queue.shift(); knownNode !== undefined; knownNode = queue.shift()) {
      const now = this.#server.runtime.clock.now();
      // A node may open its admin port later, usually soon after joining. So query again with
      // exponential backoff: each pause is as long as the node has been known.
      knownNode.nextQueryAt = now + Math.min(Math.max(now - knownNode.firstSeenAt, MIN_PAUSE_MS), MAX_PAUSE_MS);
      try {
        knownNode.adminAddress = await inspector.adminAddress(knownNode.node.nodeId);
      } catch {
        // Until the node responds, its target is derived from its tags.
      }
    }
  }

  /**
   * Returns the address at which Prometheus should scrape the local node. The host name in
   * Prometheus' request may resolve to many nodes, so that name is used only if the local node's
   * own address is unreachable from other machines.
   */
  #ownTarget(address: string, requested: HostPort, port = this.#localAdminAddress.port): string {
    const host =
      port === this.#localAdminAddress.port && !isLocalOnly(this.#localAdminAddress.host)
        ? this.#localAdminAddress.host
        : hostOf(address);
    if (port !== this.#localAdminAddress.port) return formatAddress(isLocalOnly(host) ? requested.host : host, port);
    return isLocalOnly(host) || isLoopback(this.#localAdminAddress.host)
      ? formatAddress(requested.host, requested.port)
      : formatAddress(host, port);
  }

  #targetOf({ node, adminAddress }: KnownNode, requested: HostPort): string | undefined {
    const boundAddress = parseAddress(adminAddress ?? '');
    // A node that has not yet said where its admin port is may still have one, even without an
    // `adminPort` tag: `enableAdmin` does not set that tag. The port number is then assumed to be
    // the same as the local node's. Sidecars are excluded, because they always announce their admin
    // port in the tag.
    const mayHavePort = adminAddress === undefined && isActive(node.state) && !(SERVER_TAG in node.tags);
    const port = taggedPort(node) ?? boundAddress?.port ?? (mayHavePort ? this.#localAdminAddress.port : undefined);
    if (port === undefined) return undefined;
    const host =
      boundAddress?.port === port && !isLocalOnly(boundAddress.host) ? boundAddress.host : hostOf(node.address);
    if (boundAddress?.port !== port || !isLoopback(boundAddress.host))
      return formatAddress(isLocalOnly(host) && !isLocalOnly(requested.host) ? requested.host : host, port);
    const { cluster } = this.#server;
    const isOnThisMachine = isLocalOnly(host) || host === hostOf(cluster?.node(cluster.localNodeId())?.address ?? '');
    return isOnThisMachine && isLocalOnly(requested.host) ? adminAddress : undefined;
  }
}

/**
 * What is known about one node instance (a node id and an epoch). Times are monotonic milliseconds.
 */
interface KnownNode {
  node: NodeInfo;
  /** The address of the node's admin port. Empty if the node has none, and undefined if unknown. */
  adminAddress?: string | undefined;
  lastActiveAt: number;
  nextQueryAt: number;
  readonly firstSeenAt: number;
}

function taggedPort({ tags: { adminPort = '' } }: NodeInfo): number | undefined {
  return parseAddress(`host:${adminPort}`)?.port || undefined;
}

function hostOf(address: string): string {
  return parseAddress(address)?.host ?? '';
}

/**
 * Whether a host name or address is useless to other machines: localhost, loopback or a wildcard.
 */
function isLocalOnly(host: string): boolean {
  return host === 'localhost' || isLoopback(host) || isWildcard(host);
}

function isLoopback(host: string): boolean {
  return host === '::1' || /^(?:::ffff:)?127(?:\.\d+){3}$/.test(host);
}

const FAILED_NODE_RETENTION_MS = 3_600_000;
const MAX_CONCURRENT_QUERIES = 4;
const REFRESH_TIMEOUT_MS = 1_000;
const MIN_PAUSE_MS = 10_000;
const MAX_PAUSE_MS = 600_000;
