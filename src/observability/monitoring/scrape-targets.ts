import { formatAddress, type HostPort, isWildcard, parseAddress } from '../../base/util/address.ts';
import { waitFor } from '../../base/util/wait.ts';
import type { NodeInspector } from '../../cluster/admin/admin-service.ts';
import { SERVER_TAG } from '../../cluster/admin/model-tags.ts';
import { isActive, type NodeInfo } from '../../cluster/swim/node-info.ts';
import type { MonitoredServer } from './metrics.ts';
import { roleOf } from './overview.ts';

/** One entry of Prometheus' `http_sd_configs`. */
export interface ScrapeTarget {
  readonly targets: readonly [string];
  readonly labels: Readonly<Record<string, string>>;
}

/**
 * Finds the admin ports that `/sd` lists. It asks each node where its port listens, because tags
 * show neither a port of `enableAdmin` nor that a port is on loopback.
 */
export class ScrapeTargets {
  readonly #server: MonitoredServer;
  readonly #own: HostPort;
  /** By node id. */
  #known = new Map<string, KnownNode>();
  #asking: Promise<unknown> | undefined;

  constructor(server: MonitoredServer, adminAddress: string) {
    this.#server = server;
    this.#own = parseAddress(adminAddress) as HostPort;
  }

  /**
   * Asks the nodes whose ports are unknown. Responses that take over a second count for later
   * lists. Never rejects.
   */
  async refresh(): Promise<void> {
    const { cluster, runtime } = this.#server;
    if (cluster === undefined) return;
    const now = runtime.clock.now();
    this.#known = new Map(cluster.nodes().map((node) => [node.nodeId, this.#note(node, now)]));
    const due = [...this.#known.values()].filter(
      ({ node, adminAddress, askAt }) => isActive(node.state) && !adminAddress && askAt <= now,
    );
    this.#asking ??= Promise.all(
      Array.from({ length: ASKED_AT_ONCE }, () => this.#askEach(due, cluster.inspector)),
    ).finally(() => {
      this.#asking = undefined;
    });
    await waitFor(this.#asking, { clock: runtime.clock, ms: PATIENCE_MS });
  }

  /**
   * The targets as of the last {@link refresh}, for a Prometheus that has reached this node with
   * the header `host`.
   */
  list(host = ''): readonly ScrapeTarget[] {
    const { cluster, address = '', runtime } = this.#server;
    const asked = parseAddress(host) ?? parseAddress(`${host}:80`) ?? this.#own;
    if (cluster === undefined) return [{ targets: [this.#ownTarget(address, asked)], labels: {} }];
    const known = [...this.#known.values()];
    const active = known.filter(({ node }) => isActive(node.state));
    // A node beyond a partition counts as failed, and Prometheus may still reach it.
    const failed = known.filter(
      ({ node, activeAt }) => node.state === 'failed' && runtime.clock.now() - activeAt < KEPT_MS,
    );
    // A successor may have the port of a failed node, and its metrics must not count twice.
    const byTarget = new Map<string, ScrapeTarget>();
    for (const each of [...active, ...failed]) {
      const { node } = each;
      const target = node.isLocal
        ? this.#ownTarget(node.address, asked, taggedPort(node))
        : this.#targetOf(each, asked);
      if (target === undefined || byTarget.has(target)) continue;
      const role = roleOf(node.tags);
      byTarget.set(target, {
        targets: [target],
        labels: { node: node.nodeId, ...(role === undefined ? {} : { role }) },
      });
    }
    return [...byTarget.values()];
  }

  #note(node: NodeInfo, now: number): KnownNode {
    const earlier = this.#known.get(node.nodeId);
    const known =
      earlier?.node.epoch === node.epoch
        ? earlier
        : { node, activeAt: node.lastContactMs ?? now, foundAt: now, askAt: now };
    known.node = node;
    known.activeAt = isActive(node.state) ? now : Math.max(known.activeAt, node.lastContactMs ?? known.activeAt);
    return known;
  }

  async #askEach(queue: KnownNode[], inspector: NodeInspector): Promise<void> {
    for (let known = queue.shift(); known !== undefined; known = queue.shift()) {
      const now = this.#server.runtime.clock.now();
      // A node may open its port later, usually soon after it has joined. So the pauses double.
      known.askAt = now + Math.min(Math.max(now - known.foundAt, MIN_PAUSE_MS), MAX_PAUSE_MS);
      try {
        known.adminAddress = await inspector.adminAddress(known.node.nodeId);
      } catch {
        // The node is listed by its tags until it responds.
      }
    }
  }

  /**
   * The name that was asked may stand for many nodes, so it is used only if the node's own address
   * is of no use.
   */
  #ownTarget(address: string, asked: HostPort, port = this.#own.port): string {
    const host = port === this.#own.port && !isLocalOnly(this.#own.host) ? this.#own.host : hostOf(address);
    if (port !== this.#own.port) return formatAddress(isLocalOnly(host) ? asked.host : host, port);
    return isLocalOnly(host) || isLoopback(this.#own.host)
      ? formatAddress(asked.host, asked.port)
      : formatAddress(host, port);
  }

  #targetOf({ node, adminAddress }: KnownNode, asked: HostPort): string | undefined {
    const bound = parseAddress(adminAddress ?? '');
    // A node that has not said may have called `enableAdmin`, which sets no tag. A sidecar with a
    // port has the tag.
    const mayHavePort = adminAddress === undefined && isActive(node.state) && !(SERVER_TAG in node.tags);
    const port = taggedPort(node) ?? bound?.port ?? (mayHavePort ? this.#own.port : undefined);
    if (port === undefined) return undefined;
    const host = bound?.port === port && !isLocalOnly(bound.host) ? bound.host : hostOf(node.address);
    if (bound?.port !== port || !isLoopback(bound.host))
      return formatAddress(isLocalOnly(host) && !isLocalOnly(asked.host) ? asked.host : host, port);
    const { cluster } = this.#server;
    const isOnThisMachine = isLocalOnly(host) || host === hostOf(cluster?.node(cluster.localNodeId())?.address ?? '');
    return isOnThisMachine && isLocalOnly(asked.host) ? adminAddress : undefined;
  }
}

/** One life of a node. Times are monotonic milliseconds. */
interface KnownNode {
  node: NodeInfo;
  /** As `NodeInspector.adminAddress` returns it. */
  adminAddress?: string | undefined;
  /** When it was last known to be active. */
  activeAt: number;
  askAt: number;
  readonly foundAt: number;
}

function taggedPort({ tags: { adminPort = '' } }: NodeInfo): number | undefined {
  return parseAddress(`host:${adminPort}`)?.port || undefined;
}

function hostOf(address: string): string {
  return parseAddress(address)?.host ?? '';
}

/** Whether a host leads only to the machine that dials it. */
function isLocalOnly(host: string): boolean {
  return host === 'localhost' || isLoopback(host) || isWildcard(host);
}

function isLoopback(host: string): boolean {
  return host === '::1' || /^(?:::ffff:)?127(?:\.\d+){3}$/.test(host);
}

const KEPT_MS = 3_600_000;
const ASKED_AT_ONCE = 4;
const PATIENCE_MS = 1_000;
const MIN_PAUSE_MS = 10_000;
const MAX_PAUSE_MS = 600_000;
