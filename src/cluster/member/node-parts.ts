import { createHash } from 'node:crypto';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, DatagramNetwork, DatagramSocket } from '../../base/interfaces/environment.ts';
import { PartitionDetector } from '../../gossip/failure-detector/partition.ts';
import { PhiDetector } from '../../gossip/failure-detector/phi.ts';
import { isActive } from '../../gossip/swim/node-info.ts';
import { withClosing, withServices } from '../../gossip/swim/services.ts';
import { Swim, type SwimOptions } from '../../gossip/swim/swim.ts';
import { expectTags, HASH_BYTES } from '../../gossip/swim/tags.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';
import { EventHub } from '../events/event-hub.ts';
import { NodeLink } from '../links/node-link.ts';
import { SwimDriver } from '../links/swim-driver.ts';
import { ClusterSecurity } from '../security/cluster-security.ts';
import { GossipCipher } from '../security/gossip-cipher.ts';
import { OwnCertificate } from '../security/own-certificate.ts';
import { TrustStore } from '../security/trust-store.ts';
import type { SeedJoiner } from '../seeds/seed-joiner.ts';
import type { HostServer } from '../settings/host-server.ts';
import type { ClusterSettings } from '../settings/options.ts';
import { LoadFollowing } from './load-following.ts';
import { NodeReactions } from './node-reactions.ts';
import { ReadOnlyMode } from './read-only-mode.ts';
import { Readiness } from './readiness.ts';

/** The inputs from which {@link NodeParts} builds a node. */
export interface NodePartsOptions {
  readonly server: HostServer;
  readonly settings: ClusterSettings;
  readonly network: DatagramNetwork;
  /** Where other nodes reach the gossip socket. */
  readonly gossipAddress: string;
}

/**
 * Builds the components of a cluster node, and starts and stops them. {@link NodeReactions} decides
 * what the node does when something happens.
 */
export class NodeParts {
  readonly swim: Swim;
  readonly driver: SwimDriver;
  readonly link: NodeLink;
  readonly joiner: SeedJoiner;
  readonly hub: EventHub;
  readonly loads: LoadFollowing;
  readonly contacts: NodeContacts;
  readonly readiness: Readiness;
  readonly readOnly: ReadOnlyMode;
  readonly security: ClusterSecurity;
  readonly certificate: OwnCertificate;
  readonly expulsionListeners: Set<(nodeId: string) => void> = new Set();
  readonly #trustStore: TrustStore;
  readonly #server: HostServer;
  readonly #nodeId: string;
  #withdrawal: Promise<void> | undefined;

  constructor({ server, settings, network, gossipAddress }: NodePartsOptions) {
    const { runtime } = server;
    const { nodeId, clusterName, swim: intervals } = settings;
    this.#server = server;
    this.#nodeId = nodeId;
    const ownCertificate = new OwnCertificate(server, settings);
    expectTags(settings.tags);
    const tags = withServices(withClosing(settings.tags, false), server.registry.names);
    const swim = createSwim(settings, runtime, { gossipAddress, tags });
    this.swim = swim;
    const cipher = new GossipCipher(clusterName);
    this.driver = new SwimDriver(swim, { runtime, cipher, server });
    const keyOverlapMs = Math.max(MIN_OVERLAP_MS, KEY_OVERLAP_ROUNDS * intervals.gossipIntervalMs);
    const { gossipKeys: configured, keyRotationIntervalMs } = settings;
    ownCertificate.check();
    this.certificate = ownCertificate;
    this.#trustStore = new TrustStore({
      nodeId,
      clock: runtime.clock,
      cipher,
      ownFingerprint: () => ownCertificate.fingerprint,
      isMember: (id) => isActive(swim.node(id)?.state ?? 'left'),
      configured,
      overlapMs: keyOverlapMs,
    });
    this.link = new NodeLink({
      server,
      settings,
      swim,
      own: ownCertificate,
      driver: this.driver,
      trust: this.#trustStore,
      names: network.names,
    });
    this.joiner = this.link.joiner;
    this.security = new ClusterSecurity({
      runtime,
      nodeId,
      trust: this.#trustStore,
      cipher,
      members: () => swim.nodes().filter(({ state }) => isActive(state)),
      push: (node) => this.link.pushKeys(node),
      overlapMs: keyOverlapMs,
      keyRotationIntervalMs,
    });
    this.loads = new LoadFollowing(runtime, (nodeIds) =>
      this.driver.run(() => swim.followLoads(nodeIds, runtime.clock.now())),
    );
    this.contacts = new NodeContacts(swim, runtime.clock);
    this.hub = new EventHub(runtime, () => ({ nodes: swim.nodes(), version: swim.version }), settings.eventCoalesceMs);
    this.readiness = new Readiness({
      clock: runtime.clock,
      hub: this.hub,
      countAlive: () => swim.stats().alive,
      seedFailures: () => this.joiner.failures,
    });
    this.readOnly = new ReadOnlyMode({ server, swim, joiner: this.joiner, isEnabled: settings.readOnlyWithoutQuorum });
  }

  /**
   * Starts taking part in gossip. A node without seeds starts a new cluster. `stop` is called to
   * end the membership if the node is expelled, or if a newer process takes its name.
   */
  start(
    socket: DatagramSocket,
    options: {
      readonly hasSeeds: boolean;
      readonly stop: () => void;
      readonly respondToStatus: Parameters<NodeLink['serve']>[0];
    },
  ): void {
    const { swim, driver, link, joiner, hub, loads, readiness } = this;
    const { runtime } = this.#server;
    const parts = { swim, driver, link, joiner, hub, loads, readiness, readOnly: this.readOnly };
    const reactions = new NodeReactions({ runtime, nodeId: this.#nodeId, stop: options.stop, ...parts });
    this.#trustStore.subscribe((change) => reactions.onTrustChange(change));
    this.#trustStore.subscribe((change) => {
      if (change.kind !== 'expelled') return;
      for (const listener of this.expulsionListeners) listener(change.expulsion.nodeId);
      this.#server.refuseExpelled((peer) => link.guard.isExpelled(peer));
    });
    link.serve(options.respondToStatus);
    if (options.hasSeeds) this.readOnly.recordJoining();
    else this.ensureKeys();
    driver.start(socket, reactions);
    this.security.start();
  }

  /** Creates the gossip key of a new cluster, unless the node already has a key. */
  ensureKeys(): void {
    this.#trustStore.ensureKeys();
  }

  /** Sends the leave message, but keeps the member list up to date until {@link end}. */
  leaveAndWatch(): Promise<void> {
    this.#withdrawal ??= this.#withdrawFromCluster('watch');
    return this.#withdrawal;
  }

  /** Stops all components, after sending the leave message if `isGraceful`. Call this only once. */
  async end(isGraceful: boolean): Promise<void> {
    this.#withdrawal ??= this.#withdrawFromCluster(isGraceful ? 'leave' : 'stop');
    await this.#withdrawal;
    await this.driver.close();
    this.link.close();
    this.hub.close();
    this.loads.close();
  }

  /** Stops taking part. Pending joins and calls of `ready` fail with `CANCELLED`. */
  async #withdrawFromCluster(how: 'stop' | 'leave' | 'watch'): Promise<void> {
    this.joiner.close(new RpcError('CANCELLED', `Node ${this.#nodeId} left while it was joining`));
    this.readiness.close(new RpcError('CANCELLED', `Node ${this.#nodeId} left while it waited for other nodes`));
    this.security.close();
    this.readOnly.freeze();
    if (how !== 'stop') await this.driver.leave().then(() => this.link.fallback.flush());
    await (how === 'watch' ? this.driver.watch() : this.driver.close());
    this.readOnly.close();
    this.link.stopServing();
    this.hub.endIterators();
  }
}

/**
 * During a key rotation, the old and the new gossip key are both valid for this many rounds of
 * gossip. That covers datagrams in flight, and joining nodes that got only the old key.
 */
const KEY_OVERLAP_ROUNDS = 5;
const MIN_OVERLAP_MS = 1_000;

/**
 * Passes what application calls find out to the failure detector: that a node has responded, and
 * whether there is a connection to it. This is cheap enough to do for every item of a stream.
 */
export class NodeContacts {
  readonly #swim: Pick<Swim, 'node' | 'noteContact' | 'setConnected'>;
  readonly #clock: Clock;
  readonly #lastContacts = new Map<string, { readonly epoch: number | undefined; readonly at: number }>();
  readonly #connectionCounts = new Map<string, number>();

  constructor(swim: Pick<Swim, 'node' | 'noteContact' | 'setConnected'>, clock: Clock) {
    this.#swim = swim;
    this.#clock = clock;
  }

  /**
   * Records that a node has just responded. If `epoch` is given, the response counts only if it
   * came from the node's current instance.
   */
  recordContact(nodeId: string, epoch: number | undefined, at: number = this.#clock.now()): void {
    const lastContact = this.#lastContacts.get(nodeId);
    if (lastContact && lastContact.epoch === epoch && at - lastContact.at < CONTACT_INTERVAL_MS) return;
    const node = this.#swim.node(nodeId);
    if (!node || (epoch !== undefined && node.epoch !== epoch)) return;
    if (this.#lastContacts.size >= MAX_TRACKED_CONTACTS) this.#lastContacts.clear();
    this.#lastContacts.set(nodeId, { epoch, at });
    this.#swim.noteContact(nodeId, at);
  }

  /**
   * Records that a connection to a node was opened or closed. The node counts as connected until
   * its last connection is closed.
   */
  recordConnection(nodeId: string, isOpen: boolean): void {
    const previousCount = this.#connectionCounts.get(nodeId) ?? 0;
    const newCount = Math.max(0, previousCount + (isOpen ? 1 : -1));
    if (newCount === 0) this.#connectionCounts.delete(nodeId);
    else this.#connectionCounts.set(nodeId, newCount);
    if ((previousCount === 0) !== (newCount === 0)) this.#swim.setConnected(nodeId, isOpen);
  }
}

/**
 * Responses of one node are passed to the failure detector at most this often. The value must be
 * well below the probe interval, because only a response within that interval overrules a failed
 * probe.
 */
const CONTACT_INTERVAL_MS = 200;
/** Limits the memory that is used for the contact times of nodes that no longer exist. */
const MAX_TRACKED_CONTACTS = 4_096;

/** Creates the SWIM state machine of a node. The node's epoch is the current wall-clock time. */
function createSwim(
  settings: ClusterSettings,
  runtime: Runtime,
  own: Pick<SwimOptions, 'gossipAddress' | 'tags'>,
): Swim {
  const { nodeId, address, clusterName, swim, phi, partition } = settings;
  return new Swim({
    nodeId,
    epoch: runtime.clock.wallNow(),
    wallNow: () => runtime.clock.wallNow(),
    address,
    ...own,
    clusterName,
    // Always true, because the program may pass seeds to `join` later.
    hasSeeds: true,
    settings: swim,
    random: runtime.random,
    phi: new PhiDetector(nodeId, phi, swim.heartbeatIntervalMs),
    partition: new PartitionDetector(nodeId, partition),
    hashTags: (encoded) =>
      createHash('sha256')
        .update(encoded)
        .digest('hex')
        .slice(0, 2 * HASH_BYTES),
  });
}
