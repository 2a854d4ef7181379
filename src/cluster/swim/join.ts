import type { ClusterView } from './cluster-view.ts';
import type { SwimContext } from './context.ts';
import type { JoinRefusal, JoinReply, JoinRequest, MemberRecord } from './exchange.ts';
import type { Gossip } from './gossip.ts';
import type { LocalNode } from './local-node.ts';
import { type Member, toRecord } from './member.ts';
import { GOSSIP_VERSION } from './messages.ts';
import type { NameGuard } from './name-guard.ts';
import { compareVersions, isActive } from './node-info.ts';
import { fit, isWorthTelling } from './sync.ts';

/**
 * Both sides of a join. The seed adds the newcomer to its view and tells the others. If the
 * newcomer's name belongs to a live node at another address, the join is refused. The seed asks
 * that node first, so its answer may take as long as a probe.
 */
export class Join {
  readonly #context: SwimContext;
  readonly #parts: JoinParts;
  #hasJoined = false;

  constructor(context: SwimContext, parts: JoinParts) {
    this.#context = context;
    this.#parts = parts;
  }

  createRequest(): JoinRequest {
    const { clusterName, self } = this.#context;
    return { clusterName, minVersion: GOSSIP_VERSION, maxVersion: GOSSIP_VERSION, self: toRecord(self) };
  }

  /** Answers with a `replyJoin` effect, at once or after asking the owner of the name. */
  handleRequest(request: JoinRequest, token: number, now: number): void {
    const { self, table } = this.#context;
    const { nameGuard, view } = this.#parts;
    const held = table.get(request.self.nodeId);
    const reason = this.#refusal(request, held);
    if (reason === 'nameConflict') {
      nameGuard.noteRival(request.self.address, now);
      return this.#refuseName(token, request, self);
    }
    if (reason === 'full' && view.makeRoom(now)) return this.#accept(request, token, now);
    if (reason !== undefined)
      return this.#reply(token, { kind: 'refused', reason, message: this.#explain(reason, request) });
    if (held === undefined || !isActive(held.state) || held.address === request.self.address)
      return this.#accept(request, token, now);
    // The same epoch is the same life. A bad member may have put it on record with another spelling
    // of its address, where the newcomer itself would answer.
    if (held.epoch === request.self.epoch) return this.#accept(request, token, now);
    const owner = { ...held };
    nameGuard.ask(held, (isAnswered) => {
      if (!isAnswered) return this.#accept(request, token, now);
      nameGuard.noteRefused(owner, request.self.address);
      this.#refuseName(token, request, owner);
    });
  }

  /**
   * Takes a seed's answer. A refusal changes nothing here, except that subscribers hear of a name
   * that is taken.
   */
  handleReply(reply: JoinReply, request: JoinRequest, now: number): void {
    const { phase, table, queue, self, epochs } = this.#context;
    const { view, nameGuard, greeter } = this.#parts;
    if (phase !== 'running') return;
    if (reply.kind === 'refused') {
      if (reply.reason === 'nameConflict' && reply.ownerAddress !== undefined) nameGuard.noteOwner(reply.ownerAddress);
      return;
    }
    const isFirst = !this.#hasJoined;
    this.#hasJoined = true;
    if (isFirst) epochs.heed(reply.presentEpoch);
    if (reply.epochFloor !== undefined && epochs.isPossible(reply.epochFloor, self.epoch))
      this.#heed(reply.epochFloor, request);
    for (const record of [reply.sender, ...reply.members]) {
      view.hearRecord(record, reply.sender.nodeId, now);
      // The cluster knows its members, so this is no news to pass on.
      if (isFirst && record.nodeId !== self.nodeId) queue.forget(record.nodeId);
    }
    const seed = table.get(reply.sender.nodeId);
    if (isFirst) greeter.begin(now, reply.hasMore);
    const isUnsettled = reply.epochFloor !== undefined || (seed !== undefined && !isActive(seed.state));
    if (seed !== undefined && isUnsettled) this.#context.requestSync(seed, 'joined');
    else if (seed !== undefined && reply.hasMore) this.#askForRest(seed, isFirst);
    if (seed !== undefined && seed.epoch === reply.sender.epoch) seed.lastContactMs = now;
  }

  /**
   * Goes above the epoch of another life. But a newer announcement may have overtaken this request.
   * Then the epoch that the seed knows is that of this very life, which goes on and announces
   * itself once more, in case it was another one after all. A floor below the epoch says that the
   * cluster does not believe it.
   */
  #heed(epochFloor: number, request: JoinRequest): void {
    const { self } = this.#context;
    const { localNode } = this.#parts;
    if (epochFloor < request.self.epoch) {
      if (self.epoch === request.self.epoch) localNode.goBackTo(epochFloor);
    } else if (epochFloor > self.epoch || compareVersions(self, request.self) === 0) localNode.goAbove(epochFloor);
    else if (epochFloor === self.epoch) localNode.insist();
  }

  /**
   * At first any member can tell the rest, which spares the busy seeds. Later the seed may belong
   * to another part of a split cluster.
   */
  #askForRest(seed: Member, isFirst: boolean): void {
    const { table, random, toGreet } = this.#context;
    if (isFirst)
      this.#context.requestSync(table.sampleActive(1, random, (member) => member !== seed)[0] ?? seed, 'joined');
    else if (toGreet === undefined) this.#context.requestSync(seed, 'joined');
  }

  #refusal(request: JoinRequest, held: Member | undefined): JoinRefusal | undefined {
    const { clusterName, self, phase, isFull } = this.#context;
    if (phase !== 'running') return 'leaving';
    if (request.clusterName !== clusterName) return 'clusterName';
    if (request.minVersion > GOSSIP_VERSION || request.maxVersion < GOSSIP_VERSION) return 'protocolVersion';
    if (request.self.nodeId !== self.nodeId)
      return isFull && !(held !== undefined && isActive(held.state)) ? 'full' : undefined;
    return request.self.epoch === self.epoch && request.self.address === self.address ? 'self' : 'nameConflict';
  }

  #accept(request: JoinRequest, token: number, now: number): void {
    const { self, table, epochs } = this.#context;
    const { nodeId } = request.self;
    const epochFloor = this.#epochFloor(request.self, table.get(nodeId));
    // Below the floor the newcomer still has to choose its epoch, and announces that when it has
    // this answer.
    if (epochFloor === undefined) this.#parts.view.hearRecord(request.self, nodeId, now);
    // The newcomer's own entry is sent only if it has to refute it.
    const told = [...table.all()].filter((member) =>
      member.nodeId === nodeId ? member.state !== 'alive' : isWorthTelling(member, now),
    );
    const { records, hasMore } = fit(this.#some(told, nodeId));
    const members = { members: records, hasMore: hasMore || told.length > MAX_TOLD };
    this.#reply(token, {
      kind: 'accepted',
      version: GOSSIP_VERSION,
      sender: toRecord(self),
      epochFloor,
      presentEpoch: epochs.own,
      ...members,
    });
  }

  #epochFloor(newcomer: MemberRecord, held: Member | undefined): number | undefined {
    const { epochs } = this.#context;
    if (!epochs.isPossible(newcomer.epoch, held?.epoch)) return Math.max(held?.epoch ?? 0, epochs.present);
    // Only a new life replaces the address. And should two processes have started in the same
    // millisecond, the other one then gives way.
    if (held?.epoch === newcomer.epoch && held.address !== newcomer.address && isActive(held.state)) return held.epoch;
    // An equal epoch with a lower incarnation may be another life, or a request that was overtaken.
    // Only the newcomer can tell.
    return held !== undefined && compareVersions(newcomer, held) < 0 ? held.epoch : undefined;
  }

  /**
   * All members of a small cluster, random ones of a large cluster: a busy seed cannot list
   * thousands of members to each newcomer.
   */
  #some(told: readonly Member[], newcomerId: string): readonly Member[] {
    if (told.length <= MAX_TOLD) return told;
    const { table, random } = this.#context;
    const own = told.filter((member) => member.nodeId === newcomerId);
    return [...own, ...table.sampleActive(MAX_TOLD - own.length, random, (member) => member.nodeId !== newcomerId)];
  }

  #refuseName(token: number, request: JoinRequest, owner: Member): void {
    const { nodeId, address } = request.self;
    const message = `A live node named ${JSON.stringify(nodeId)} answers at ${owner.address}: give the node at ${address} another nodeId`;
    this.#reply(token, { kind: 'refused', reason: 'nameConflict', message, ownerAddress: owner.address });
  }

  #reply(token: number, reply: JoinReply): void {
    this.#context.push({ kind: 'replyJoin', token, reply });
  }

  #explain(reason: Exclude<JoinRefusal, 'nameConflict'>, request: JoinRequest): string {
    const { clusterName, self, settings } = this.#context;
    switch (reason) {
      case 'clusterName':
        return `This is cluster ${JSON.stringify(clusterName)}, not ${JSON.stringify(request.clusterName.slice(0, MAX_QUOTED))}: set the same clusterName on all nodes`;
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

interface JoinParts {
  readonly view: ClusterView;
  readonly localNode: LocalNode;
  readonly nameGuard: NameGuard;
  readonly greeter: Greeter;
}

/**
 * Members that one answer to a join lists. The newcomer learns of the others by an exchange of
 * views.
 */
const MAX_TOLD = 64;
/** A refusal is logged, and the name in it comes from the peer. */
const MAX_QUOTED = 256;

/**
 * Introduces a newcomer: it announces itself directly to some members, and gossip reaches the rest.
 * Gossip misses a pair of nodes now and then, above all when a whole cluster starts at once. So a
 * newcomer also exchanges views with a random member after 1, 2, 4 seconds and so on, until it
 * learns of no one new.
 */
export class Greeter {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  #greeted = 0;
  /** Members known at the last exchange. */
  #known = 0;
  #settleMs = 0;
  #settleAfterMs = FIRST_SETTLE_MS;

  constructor(context: SwimContext, gossip: Gossip) {
    this.#context = context;
    this.#gossip = gossip;
  }

  /**
   * This node has joined. `hasMore`: the seed did not list all members, so at least one exchange of
   * views is needed.
   */
  begin(now: number, hasMore: boolean): void {
    const { table } = this.#context;
    this.#greeted = 0;
    this.#known = hasMore ? 0 : table.active.length;
    this.#settleAfterMs = FIRST_SETTLE_MS;
    this.#settleMs = now + this.#settleAfterMs;
    this.#context.toGreet = table.active.map((member) => member.nodeId);
    this.tick(now);
  }

  /** Greets the next few members, or finds that there is nothing left to do. */
  tick(now: number): void {
    const { toGreet, timers, settings } = this.#context;
    if (toGreet === undefined) return;
    this.#greet(toGreet);
    if (now >= this.#settleMs && !this.#settle(now)) this.#context.toGreet = undefined;
    else timers.set('greeting', 0, settings.gossipIntervalMs);
  }

  #greet(toGreet: string[]): void {
    const { table } = this.#context;
    for (const nodeId of toGreet.splice(0)) {
      const member = table.get(nodeId);
      if (member === undefined || !isActive(member.state) || this.#greeted >= DIRECT_GREETINGS) continue;
      this.#greeted += 1;
      this.#gossip.send(member.gossipAddress, this.#gossip.selfPart());
    }
  }

  /**
   * True if the cluster has grown since the last exchange, so there may be more nodes to learn of.
   */
  #settle(now: number): boolean {
    const { table, random } = this.#context;
    const hasGrown = table.active.length > this.#known;
    this.#known = table.active.length;
    this.#settleAfterMs = Math.min(2 * this.#settleAfterMs, LAST_SETTLE_MS);
    this.#settleMs = now + this.#settleAfterMs * (0.75 + random.next() / 2);
    const [partner] = hasGrown ? table.sampleActive(1, random) : [];
    if (partner !== undefined) this.#context.requestSync(partner, 'joined');
    return hasGrown;
  }
}

/** How many members a newcomer greets directly: all of a small cluster. */
export const DIRECT_GREETINGS = 64;

/**
 * When a newcomer exchanges views for the first time. The delay doubles each time, up to the last
 * one.
 */
const FIRST_SETTLE_MS = 1000;
const LAST_SETTLE_MS = 8000;
