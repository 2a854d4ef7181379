import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';
import type { JoinRefusal, JoinReply, JoinRequest, MemberRecord } from './exchange.ts';
import type { Gossip } from './gossip.ts';
import type { LocalNode } from './local-node.ts';
import { type Member, recordGossipFrom, toRecord } from './member.ts';
import { GOSSIP_VERSION } from './messages.ts';
import type { NameGuard } from './name-guard.ts';
import { compareVersions, isActive } from './node-info.ts';
import { fitRecords, isWorthSending } from './sync.ts';

/**
 * Implements both sides of the join handshake. The seed adds the joining node to its view, and
 * gossips the node's announcement to the other members.
 *
 * If the node id belongs to a live node at another address, the seed refuses the join. To find out
 * whether that node is still alive, the seed pings it first, so the reply can take as long as a
 * probe.
 */
export class Join {
  readonly #context: SwimContext;
  readonly #components: JoinComponents;
  #hasJoined = false;

  constructor(context: SwimContext, parts: JoinComponents) {
    this.#context = context;
    this.#components = parts;
  }

  createRequest(): JoinRequest {
    const { clusterName, self } = this.#context;
    return { clusterName, minVersion: GOSSIP_VERSION, maxVersion: GOSSIP_VERSION, self: toRecord(self) };
  }

  /**
   * Handles a join request on the seed. The `replyJoin` effect is added immediately, or, if the
   * node id is in use at another address, after the node at that address has been pinged.
   */
  handleRequest(request: JoinRequest, token: number, now: number): void {
    const { self, table } = this.#context;
    const { nameGuard, view } = this.#components;
    const storedMember = table.get(request.self.nodeId);
    const refusalReason = this.#findRefusal(request, storedMember);
    if (refusalReason === 'nameConflict') {
      nameGuard.reportDuplicate(request.self.address, now);
      return this.#refuseName(token, request, self);
    }
    if (refusalReason === 'full' && view.evictSilentSuspect(now)) return this.#acceptJoin(request, token, now);
    if (refusalReason !== undefined)
      return this.#sendReply(token, {
        kind: 'refused',
        reason: refusalReason,
        message: this.#refusalMessage(refusalReason, request),
      });
    if (storedMember === undefined || !isActive(storedMember.state) || storedMember.address === request.self.address)
      return this.#acceptJoin(request, token, now);
    // If the epochs are equal, the stored member is the joining node itself, so accept the join
    // without a ping. The addresses can still differ, because a malicious member may have announced
    // another spelling of the same address. A ping would then reach the joining node, and report a
    // false conflict.
    if (storedMember.epoch === request.self.epoch) return this.#acceptJoin(request, token, now);
    const nameOwner = { ...storedMember };
    nameGuard.ask(storedMember, (hasResponded) => {
      if (!hasResponded) return this.#acceptJoin(request, token, now);
      nameGuard.reportRefusedJoin(nameOwner, request.self.address);
      this.#refuseName(token, request, nameOwner);
    });
  }

  /**
   * Handles a seed's reply on the joining node. A refusal changes no state, but emits
   * `nameConflict` if another node has the local node's id.
   */
  handleReply(reply: JoinReply, request: JoinRequest, now: number): void {
    const { phase, table, queue, self, epochs } = this.#context;
    const { view, nameGuard, greeter } = this.#components;
    if (phase !== 'running') return;
    if (reply.kind === 'refused') {
      if (reply.reason === 'nameConflict' && reply.ownerAddress !== undefined)
        nameGuard.reportNameTaken(reply.ownerAddress);
      return;
    }
    const isFirstJoin = !this.#hasJoined;
    this.#hasJoined = true;
    if (isFirstJoin) epochs.heed(reply.presentEpoch);
    if (reply.epochFloor !== undefined && epochs.isPossible(reply.epochFloor, self.epoch))
      this.#applyEpochFloor(reply.epochFloor, request);
    for (const record of [reply.sender, ...reply.members]) {
      view.hearRecord(record, reply.sender.nodeId, now);
      // The other nodes already know these members, so do not gossip what the first join returns.
      if (isFirstJoin && record.nodeId !== self.nodeId) queue.forget(record.nodeId);
    }
    const seed = table.get(reply.sender.nodeId);
    if (isFirstJoin) greeter.begin(now, reply.hasMore);
    const needsSync = reply.epochFloor !== undefined || (seed !== undefined && !isActive(seed.state));
    if (seed !== undefined && needsSync) this.#context.requestSync(seed, 'joined');
    else if (seed !== undefined && reply.hasMore) this.#fetchRemainingMembers(seed, isFirstJoin);
    if (seed !== undefined && seed.epoch === reply.sender.epoch) recordGossipFrom(seed, now);
  }

  /**
   * Adjusts the local epoch to the `epochFloor` in a seed's reply. There are three cases:
   *
   * - The floor is below the requested epoch. The cluster rejects that epoch as too far in the
   *   future, so the local node lowers its epoch.
   * - The floor belongs to another instance of the local node, so the local node exceeds it.
   * - The floor is the local epoch, and the local node has announced a newer version since it sent
   *   the request. That announcement may have reached the seed first, so the node keeps its epoch.
   *   It announces itself once more, in case the floor belonged to another instance after all.
   */
  #applyEpochFloor(epochFloor: number, request: JoinRequest): void {
    const { self } = this.#context;
    const { localNode } = this.#components;
    if (epochFloor < request.self.epoch) {
      if (self.epoch === request.self.epoch) localNode.goBackTo(epochFloor);
    } else if (epochFloor > self.epoch || compareVersions(self, request.self) === 0) localNode.goAbove(epochFloor);
    else if (epochFloor === self.epoch) localNode.insist();
  }

  /**
   * Requests a sync to fetch the members that did not fit into the seed's reply. After the first
   * join, a random member is asked, which takes load off the busy seeds. After a later join the
   * seed itself is asked, because it may belong to the other side of a partition.
   */
  #fetchRemainingMembers(seed: Member, isFirst: boolean): void {
    const { table, random, toGreet } = this.#context;
    if (isFirst) this.#components.greeter.sync(table.sampleActive(1, random, (member) => member !== seed)[0] ?? seed);
    else if (toGreet === undefined) this.#context.requestSync(seed, 'joined');
  }

  #findRefusal(request: JoinRequest, stored: Member | undefined): JoinRefusal | undefined {
    const { clusterName, self, phase, isFull } = this.#context;
    if (phase !== 'running') return 'leaving';
    if (request.clusterName !== clusterName) return 'clusterName';
    if (request.minVersion > GOSSIP_VERSION || request.maxVersion < GOSSIP_VERSION) return 'protocolVersion';
    if (request.self.nodeId !== self.nodeId)
      return isFull && !(stored !== undefined && isActive(stored.state)) ? 'full' : undefined;
    return request.self.epoch === self.epoch && request.self.address === self.address ? 'self' : 'nameConflict';
  }

  #acceptJoin(request: JoinRequest, token: number, now: number): void {
    const { self, table, epochs } = this.#context;
    const { nodeId } = request.self;
    const epochFloor = this.#epochFloor(request.self, table.get(nodeId));
    // If there is an epoch floor, the joining node may still have to change its epoch. Do not store
    // its record yet: the node will announce itself when it has received this reply.
    if (epochFloor === undefined) this.#components.view.hearRecord(request.self, nodeId, now);
    // Include the joining node's own entry only if it is not alive, so that the node can refute it.
    const candidates = [...table.all()].filter((member) =>
      member.nodeId === nodeId ? member.state !== 'alive' : isWorthSending(member, now),
    );
    const { records, hasMore } = fitRecords(this.#selectMembers(candidates, nodeId));
    const memberFields = { members: records, hasMore: hasMore || candidates.length > MAX_REPLY_MEMBERS };
    this.#sendReply(token, {
      kind: 'accepted',
      version: GOSSIP_VERSION,
      sender: toRecord(self),
      epochFloor,
      presentEpoch: epochs.own,
      ...memberFields,
    });
  }

  #epochFloor(joining: MemberRecord, stored: Member | undefined): number | undefined {
    const { epochs } = this.#context;
    if (!epochs.isPossible(joining.epoch, stored?.epoch)) return Math.max(stored?.epoch ?? 0, epochs.present);
    // The cluster has stored this epoch with another address. Only a higher epoch replaces an
    // address, so make the joining node raise its epoch. If two processes really did start in the
    // same millisecond, the higher epoch also makes the other process give up the node id.
    if (stored?.epoch === joining.epoch && stored.address !== joining.address && isActive(stored.state))
      return stored.epoch;
    // A request with the stored epoch but a lower incarnation may come from another instance, or
    // may have been overtaken by a newer announcement. Only the joining node can tell which.
    return stored !== undefined && compareVersions(joining, stored) < 0 ? stored.epoch : undefined;
  }

  /**
   * Selects the members to list in a join reply: all of them in a small cluster, and a random
   * sample in a large one. A busy seed cannot afford to send thousands of records to each joining
   * node.
   */
  #selectMembers(candidates: readonly Member[], joiningId: string): readonly Member[] {
    if (candidates.length <= MAX_REPLY_MEMBERS) return candidates;
    const { table, random } = this.#context;
    const ownEntry = candidates.filter((member) => member.nodeId === joiningId);
    return [
      ...ownEntry,
      ...table.sampleActive(MAX_REPLY_MEMBERS - ownEntry.length, random, (member) => member.nodeId !== joiningId),
    ];
  }

  #refuseName(token: number, request: JoinRequest, owner: Member): void {
    const { nodeId, address } = request.self;
    const message = `A live node named ${JSON.stringify(nodeId)} answers at ${owner.address}: give the node at ${address} another nodeId`;
    this.#sendReply(token, { kind: 'refused', reason: 'nameConflict', message, ownerAddress: owner.address });
  }

  #sendReply(token: number, reply: JoinReply): void {
    this.#context.push({ kind: 'replyJoin', token, reply });
  }

  #refusalMessage(reason: Exclude<JoinRefusal, 'nameConflict'>, request: JoinRequest): string {
    const { clusterName, self, settings } = this.#context;
    switch (reason) {
      case 'clusterName':
        return `This is cluster ${JSON.stringify(clusterName)}, not ${JSON.stringify(request.clusterName.slice(0, MAX_QUOTED_LENGTH))}: set the same clusterName on all nodes`;
      case 'protocolVersion':
        return `Expected membership protocol version ${GOSSIP_VERSION}, got ${request.minVersion} to ${request.maxVersion}: update the older side`;
      case 'full':
        return `The cluster is full, with ${settings.maxMembers} members: raise maxMembers on all nodes, or let nodes leave`;
      case 'leaving':
        return `Node ${JSON.stringify(self.nodeId)} is leaving: join through another seed`;
      case 'self':
        return `Node ${JSON.stringify(request.self.nodeId)} asked itself to join`;
    }
  }
}

interface JoinComponents {
  readonly view: ClusterView;
  readonly localNode: LocalNode;
  readonly nameGuard: NameGuard;
  readonly greeter: Greeter;
}

/**
 * The maximum number of members in a join reply. The joining node learns of the others by a sync.
 */
const MAX_REPLY_MEMBERS = 64;
/**
 * The maximum length of a peer's cluster name in a refusal message. The message is logged, and the
 * name is untrusted input.
 */
const MAX_QUOTED_LENGTH = 256;

/**
 * Speeds up the introduction of the local node after it has joined. The node sends its announcement
 * directly to some members ("greets" them), and gossip reaches the rest.
 *
 * Gossip occasionally fails to introduce two nodes, especially when a whole cluster starts at once.
 * So the node also syncs with a random member after 1 s, 2 s, 4 s and so on, until its view has
 * stopped growing.
 */
export class Greeter {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  #greetedCount = 0;
  /** The member of the last sync, to which a connection is probably still open. */
  #syncPartner: Member | undefined;
  #activeCountAtLastCheck = 0;
  #growthCheckAtMs = 0;
  #growthCheckDelayMs = FIRST_GROWTH_CHECK_MS;

  constructor(context: SwimContext, gossip: Gossip) {
    this.#context = context;
    this.#gossip = gossip;
  }

  /**
   * Starts greeting members after the local node has joined. `hasMore` is true if the seed did not
   * list all members, in which case at least one more sync is made.
   */
  begin(now: number, hasMore: boolean): void {
    const { table } = this.#context;
    this.#greetedCount = 0;
    this.#activeCountAtLastCheck = hasMore ? 0 : table.active.length;
    this.#growthCheckDelayMs = FIRST_GROWTH_CHECK_MS;
    this.#growthCheckAtMs = now + this.#growthCheckDelayMs;
    this.#context.toGreet = table.active.map((member) => member.nodeId);
    this.tick(now);
  }

  /**
   * Greets the members that have appeared since the last tick. Schedules the next tick, unless the
   * view has stopped growing.
   */
  tick(now: number): void {
    const { toGreet, timers, settings } = this.#context;
    if (toGreet === undefined) return;
    this.#greet(toGreet);
    if (now >= this.#growthCheckAtMs && !this.#syncIfGrown(now)) this.#context.toGreet = undefined;
    else timers.set('greeting', 0, settings.gossipIntervalMs);
  }

  #greet(toGreet: string[]): void {
    const { table } = this.#context;
    for (const nodeId of toGreet.splice(0)) {
      const member = table.get(nodeId);
      if (member === undefined || !isActive(member.state) || this.#greetedCount >= MAX_DIRECT_GREETINGS) continue;
      this.#greetedCount += 1;
      this.#gossip.send(member.gossipAddress, this.#gossip.selfPart());
    }
  }

  /**
   * Requests a sync with a random member if the view has grown since the last check, because there
   * may be more nodes to discover. Returns whether the view has grown.
   */
  #syncIfGrown(now: number): boolean {
    const { table, random } = this.#context;
    const hasGrown = table.active.length > this.#activeCountAtLastCheck;
    this.#activeCountAtLastCheck = table.active.length;
    this.#growthCheckDelayMs = Math.min(2 * this.#growthCheckDelayMs, MAX_GROWTH_CHECK_MS);
    this.#growthCheckAtMs = now + this.#growthCheckDelayMs * (0.75 + random.next() / 2);
    if (!hasGrown) return false;
    const syncPartner = this.#syncPartner?.state === 'alive' ? this.#syncPartner : table.sampleActive(1, random)[0];
    if (syncPartner !== undefined) this.sync(syncPartner);
    return true;
  }

  /**
   * Requests a sync with a member. Later syncs use the same member, which saves a handshake each.
   */
  sync(partner: Member): void {
    this.#syncPartner = partner;
    this.#context.requestSync(partner, 'joined');
  }
}

/** The maximum number of members to which a node announces itself directly after joining. */
export const MAX_DIRECT_GREETINGS = 64;

/**
 * The delay between joining and the first check whether the view has grown. The delay doubles after
 * each check, up to `MAX_GROWTH_CHECK_MS`.
 */
const FIRST_GROWTH_CHECK_MS = 1000;
const MAX_GROWTH_CHECK_MS = 8000;
