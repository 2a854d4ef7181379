import type { SwimContext } from './context.ts';
import type { Gossip } from './gossip.ts';
import type { Member } from './member.ts';
import type { ReliablePingResult } from './prober.ts';

/**
 * Settles who owns a name that turns up at two addresses. It asks the known owner at once, by
 * datagram and over the reliable transport. If the owner answers there, with its certificate, two
 * live processes share the name. If it does not within the probe timeout, it was an earlier life.
 * Any member can forge an ack, so that only gives the owner more time for its handshake.
 */
export class NameGuard {
  readonly #context: SwimContext;
  readonly #gossip: Gossip;
  readonly #questions = new Map<number, Question>();
  #rivalToldMs = Number.NEGATIVE_INFINITY;
  #toldOwner: string | undefined;

  constructor(context: SwimContext, gossip: Gossip) {
    this.#context = context;
    this.#gossip = gossip;
  }

  /**
   * Asks whether `owner` still answers, and calls `decide` once, later. Several callers share one
   * question to the same owner.
   */
  ask(owner: Member, decide: (isAnswered: boolean) => void): void {
    const { nodeId, epoch, address, gossipAddress } = owner;
    for (const question of this.#questions.values())
      if (question.nodeId === nodeId && question.epoch === epoch && question.gossipAddress === gossipAddress)
        return void question.decide.push(decide);
    this.#ask({ nodeId, epoch, address, gossipAddress, decide: [decide] });
  }

  /**
   * A newer life elsewhere has this node's own name. If it answers, this node stops; if not,
   * `outlive` is called. Only a few are asked at a time, because claims can be made up and each
   * question costs the accused a datagram and a connection. A true claim that is dropped will be
   * heard again.
   */
  checkRival(claim: Pick<Question, 'epoch' | 'address' | 'gossipAddress'>, outlive: () => void): void {
    const { self } = this.#context;
    const { epoch, address, gossipAddress } = claim;
    const rivals = [...this.#questions.values()].filter(({ nodeId }) => nodeId === self.nodeId);
    if (rivals.some((rival) => rival.epoch === epoch)) return;
    if (rivals.length >= MAX_RIVALS_ASKED) return this.#context.drop('overloaded', gossipAddress);
    const decide = (isAnswered: boolean): void => {
      // The address may lead to this very node, and other false claims may have taken it to that
      // epoch in the meantime.
      if (!isAnswered || self.epoch >= epoch) return outlive();
      this.#report({ ownerAddress: address, rivalAddress: self.address, hasStopped: true });
      this.#context.stop();
    };
    this.#ask({ nodeId: self.nodeId, epoch, address, gossipAddress, decide: [decide] });
  }

  /**
   * Takes all rivals for unanswered. Call it before this node lowers its epoch: it could no longer
   * tell its own answer from theirs.
   */
  dropRivals(): void {
    for (const [sequence, { nodeId }] of this.#questions)
      if (nodeId === this.#context.self.nodeId) this.#settle(sequence, false);
  }

  /** A process at `rivalAddress` was refused the name of this live member, which is told too. */
  noteRefused({ nodeId, address, gossipAddress }: Member, rivalAddress: string): void {
    this.#report({ nodeId, ownerAddress: address, rivalAddress, hasStopped: false });
    this.#gossip.send(gossipAddress, { kind: 'rival', nodeId, address: rivalAddress });
  }

  /**
   * Another process wanted this node's own name and was refused. Reported at most once a second,
   * because it may keep trying.
   */
  noteRival(rivalAddress: string, now: number): void {
    const { address } = this.#context.self;
    if (rivalAddress === address || now - this.#rivalToldMs < TELL_EVERY_MS) return;
    this.#rivalToldMs = now;
    this.#report({ ownerAddress: address, rivalAddress, hasStopped: false });
  }

  /**
   * This node was refused because a node at `ownerAddress` has its name. Reported once for each
   * owner.
   */
  noteOwner(ownerAddress: string): void {
    const { nodeId, address } = this.#context.self;
    if (ownerAddress === this.#toldOwner) return;
    this.#toldOwner = ownerAddress;
    this.#context.emit({ kind: 'nameConflict', nodeId, ownerAddress, rivalAddress: address, hasStopped: false });
  }

  /** True if the ack answered a question. `sender` is from the header of its datagram. */
  handleAck(sender: Life, sequence: number): boolean {
    const question = this.#questions.get(sequence);
    if (question === undefined || !isSameLife(question, sender)) return false;
    question.isAcked = true;
    return true;
  }

  /** True if the reliable ping belonged to a question. */
  handleReliable(sequence: number, result: ReliablePingResult): boolean {
    const question = this.#questions.get(sequence);
    if (question === undefined) return false;
    if (result.kind === 'answered' && isSameLife(question, result)) this.#settle(sequence, true);
    else if (this.#context.timers.isSet('nameCheck', sequence)) question.hasPingFailed = true;
    else this.#settle(sequence, false);
    return true;
  }

  /** The probe timeout is over. After an ack, the end of the reliable ping decides. */
  handleTimer(sequence: number): void {
    const question = this.#questions.get(sequence);
    if (!question?.isAcked || question.hasPingFailed) this.#settle(sequence, false);
  }

  /** Tells the subscribers and the shell. The name is this node's own unless given. */
  #report(conflict: {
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

  #ask(question: Question): void {
    const { settings, timers } = this.#context;
    const sequence = this.#context.nextSequence();
    const timeoutMs = Math.max(settings.probeTimeoutMs, HANDSHAKE_MS);
    this.#questions.set(sequence, question);
    timers.set('nameCheck', sequence, settings.probeTimeoutMs);
    const { nodeId, epoch, address, gossipAddress } = question;
    // The announcement goes along because nodes do not answer strangers, and the owner may not know
    // this node.
    this.#gossip.send(
      gossipAddress,
      { kind: 'ping', sequence, targetId: nodeId, targetEpoch: epoch },
      this.#gossip.selfPart(),
    );
    this.#context.push({ kind: 'sendReliablePing', token: sequence, nodeId, address, timeoutMs });
  }

  #settle(sequence: number, isAnswered: boolean): void {
    const question = this.#questions.get(sequence);
    if (question === undefined) return;
    this.#questions.delete(sequence);
    this.#context.timers.cancel('nameCheck', sequence);
    for (const decide of question.decide) decide(isAnswered);
  }
}

/** Asks a node whether it is still alive under a name. */
interface Question extends Life {
  readonly address: string;
  readonly gossipAddress: string;
  /** Everything that waits for the answer. */
  readonly decide: ((isAnswered: boolean) => void)[];
  isAcked?: boolean;
  hasPingFailed?: boolean;
}

type Life = Pick<Member, 'nodeId' | 'epoch'>;

function isSameLife(a: Life, b: Life): boolean {
  return a.nodeId === b.nodeId && a.epoch === b.epoch;
}

/** Enough for a busy owner, and well within one attempt to join. */
const HANDSHAKE_MS = 2000;
const TELL_EVERY_MS = 1000;
/** At the same time, each for as long as a probe may take. */
const MAX_RIVALS_ASKED = 4;
