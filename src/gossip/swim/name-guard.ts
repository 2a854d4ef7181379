import type { SwimContext } from './context.ts';
import type { ReliablePingResult } from './exchange.ts';
import type { Gossip } from './gossip.ts';
import type { Member } from './member.ts';

/**
 * Resolves name conflicts, in which one node id appears at two addresses. The local node pings the
 * presumed owner of the id, both by datagram and over the reliable transport.
 *
 * If the owner responds over the reliable transport, where it shows its certificate, two running
 * processes share the id. If the owner does not respond within the probe timeout, it was an earlier
 * instance that has ended. Any member could forge an ack to the datagram, so an ack only gives the
 * owner more time to complete the handshake.
 */
export class NameGuard {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #pendingChecks = new Map<number, OwnerCheck>();
  #duplicateReportedAtMs = Number.NEGATIVE_INFINITY;
  #reportedOwnerAddress: string | undefined;

  constructor(context: SwimContext, gossip: Gossip) {
    this.#context = context;
    this.#gossip = gossip;
  }

  /**
   * Pings `owner` to check whether it is still running, and later calls `decide` once with the
   * result. Concurrent checks of the same owner share one ping.
   */
  ask(owner: Member, decide: (hasResponded: boolean) => void): void {
    const { nodeId, epoch, address, gossipAddress } = owner;
    for (const pendingCheck of this.#pendingChecks.values())
      if (
        pendingCheck.nodeId === nodeId &&
        pendingCheck.epoch === epoch &&
        pendingCheck.gossipAddress === gossipAddress
      )
        return void pendingCheck.decide.push(decide);
    this.#startCheck({ nodeId, epoch, address, gossipAddress, decide: [decide] });
  }

  /**
   * Checks a claim that a newer instance with the local node's id runs at another address. If that
   * instance responds, the local node stops. Otherwise `onDuplicateGone` is called.
   *
   * Only a few claims are checked at a time, because claims can be forged and each check costs the
   * local node a datagram and a connection. If a true claim is dropped, it will arrive again.
   */
  checkDuplicate(claim: Pick<OwnerCheck, 'epoch' | 'address' | 'gossipAddress'>, onDuplicateGone: () => void): void {
    const { self } = this.#context;
    const { epoch, address, gossipAddress } = claim;
    const duplicateChecks = [...this.#pendingChecks.values()].filter(({ nodeId }) => nodeId === self.nodeId);
    if (duplicateChecks.some((check) => check.epoch === epoch)) return;
    if (duplicateChecks.length >= MAX_DUPLICATE_CHECKS) return this.#context.drop('overloaded', gossipAddress);
    const decide = (hasResponded: boolean): void => {
      // Stop only if the duplicate responded and its epoch is still higher than the local one.
      // Forged claims can raise the local epoch during the check. If the claimed address leads back
      // to this node, the node could then mistake its own response for that of a duplicate.
      if (!hasResponded || self.epoch >= epoch) return onDuplicateGone();
      this.#reportConflict({ ownerAddress: address, rivalAddress: self.address, hasStopped: true });
      this.#context.stop();
    };
    this.#startCheck({ nodeId: self.nodeId, epoch, address, gossipAddress, decide: [decide] });
  }

  /**
   * Ends all pending checks that {@link checkDuplicate} has started, as if the duplicates had not
   * responded. Call this method before lowering the local epoch. With a lower epoch, the local node
   * could respond to its own ping and mistake itself for a duplicate.
   */
  cancelDuplicateChecks(): void {
    for (const [sequence, { nodeId }] of this.#pendingChecks)
      if (nodeId === this.#context.self.nodeId) this.#finishCheck(sequence, false);
  }

  /**
   * Reports a name conflict: a process at `duplicateAddress` tried to join with the node id of the
   * given live member, and was refused. That member is notified too.
   */
  reportRefusedJoin({ nodeId, address, gossipAddress }: Member, duplicateAddress: string): void {
    this.#reportConflict({ nodeId, ownerAddress: address, rivalAddress: duplicateAddress, hasStopped: false });
    this.#gossip.send(gossipAddress, { kind: 'rival', nodeId, address: duplicateAddress });
  }

  /**
   * Reports that another process tried to use the local node's id and was refused. The conflict is
   * reported at most once a second, because that process may keep trying.
   */
  reportDuplicate(duplicateAddress: string, now: number): void {
    const { address } = this.#context.self;
    if (duplicateAddress === address || now - this.#duplicateReportedAtMs < MIN_REPORT_INTERVAL_MS) return;
    this.#duplicateReportedAtMs = now;
    this.#reportConflict({ ownerAddress: address, rivalAddress: duplicateAddress, hasStopped: false });
  }

  /**
   * Reports that a seed has refused the local node, because the node at `ownerAddress` has the same
   * id. Repeated refusals for the same owner are reported only once.
   */
  reportNameTaken(ownerAddress: string): void {
    const { nodeId, address } = this.#context.self;
    if (ownerAddress === this.#reportedOwnerAddress) return;
    this.#reportedOwnerAddress = ownerAddress;
    this.#context.emit({ kind: 'nameConflict', nodeId, ownerAddress, rivalAddress: address, hasStopped: false });
  }

  /**
   * Records an ack from the node that is being checked. Returns false if the ack matches no pending
   * check. `sender` is taken from the header of the ack's datagram.
   */
  handleAck(sender: NodeInstance, sequence: number): boolean {
    const pendingCheck = this.#pendingChecks.get(sequence);
    if (pendingCheck === undefined || !isSameInstance(pendingCheck, sender)) return false;
    pendingCheck.isAcked = true;
    return true;
  }

  /**
   * Handles the result of a reliable ping. Returns false if the ping belongs to no pending check.
   */
  handleReliable(sequence: number, result: ReliablePingResult): boolean {
    const pendingCheck = this.#pendingChecks.get(sequence);
    if (pendingCheck === undefined) return false;
    if (result.kind === 'answered' && isSameInstance(pendingCheck, result)) this.#finishCheck(sequence, true);
    else if (this.#context.timers.isSet('nameCheck', sequence)) pendingCheck.hasPingFailed = true;
    else this.#finishCheck(sequence, false);
    return true;
  }

  /**
   * Handles the timeout of a check, and concludes that the node is gone. If the node has sent an
   * ack and its reliable ping is still pending, the result of that ping decides instead.
   */
  handleTimer(sequence: number): void {
    const pendingCheck = this.#pendingChecks.get(sequence);
    if (!pendingCheck?.isAcked || pendingCheck.hasPingFailed) this.#finishCheck(sequence, false);
  }

  /**
   * Emits `nameConflict` both as an event for subscribers and as an effect for the engine's caller.
   * `nodeId` defaults to the local node's id.
   */
  #reportConflict(conflict: {
    readonly nodeId?: string;
    readonly ownerAddress: string;
    readonly rivalAddress: string;
    readonly hasStopped: boolean;
  }): void {
    const { nodeId = this.#context.self.nodeId, ownerAddress, rivalAddress, hasStopped } = conflict;
    this.#context.emit({ kind: 'nameConflict', nodeId, ownerAddress, rivalAddress, hasStopped });
    const [address, otherAddress] = hasStopped ? [rivalAddress, ownerAddress] : [ownerAddress, rivalAddress];
    this.#context.push({ kind: 'nameConflict', nodeId, address, otherAddress, isLocal: hasStopped });
  }

  #startCheck(pendingCheck: OwnerCheck): void {
    const { settings, timers } = this.#context;
    const sequence = this.#context.nextSequence();
    const timeoutMs = Math.max(settings.probeTimeoutMs, HANDSHAKE_TIMEOUT_MS);
    this.#pendingChecks.set(sequence, pendingCheck);
    timers.set('nameCheck', sequence, settings.probeTimeoutMs);
    const { nodeId, epoch, address, gossipAddress } = pendingCheck;
    // Include the local node's announcement, because the pinged node may not know the local node,
    // and nodes do not respond to unknown senders.
    this.#gossip.send(
      gossipAddress,
      { kind: 'ping', sequence, targetId: nodeId, targetEpoch: epoch },
      this.#gossip.selfPart(),
    );
    this.#context.push({ kind: 'sendReliablePing', token: sequence, nodeId, address, timeoutMs });
  }

  #finishCheck(sequence: number, hasResponded: boolean): void {
    const pendingCheck = this.#pendingChecks.get(sequence);
    if (pendingCheck === undefined) return;
    this.#pendingChecks.delete(sequence);
    this.#context.timers.cancel('nameCheck', sequence);
    for (const decide of pendingCheck.decide) decide(hasResponded);
  }
}

/** A pending check of whether a node instance is still running at an address. */
interface OwnerCheck extends NodeInstance {
  readonly address: string;
  readonly gossipAddress: string;
  /** The callbacks that are waiting for the result of the check. */
  readonly decide: ((hasResponded: boolean) => void)[];
  isAcked?: boolean;
  hasPingFailed?: boolean;
}

type NodeInstance = Pick<Member, 'nodeId' | 'epoch'>;

function isSameInstance(a: NodeInstance, b: NodeInstance): boolean {
  return a.nodeId === b.nodeId && a.epoch === b.epoch;
}

/**
 * The minimum timeout of the reliable ping. It is long enough for a busy node to complete a
 * handshake, and well below the timeout of one join attempt.
 */
const HANDSHAKE_TIMEOUT_MS = 2000;
const MIN_REPORT_INTERVAL_MS = 1000;
/**
 * The maximum number of duplicates of the local node that are checked at the same time. Each check
 * can take as long as a probe.
 */
const MAX_DUPLICATE_CHECKS = 4;
