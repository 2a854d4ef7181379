import { invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { ScheduledTask } from '../../base/interfaces/environment.ts';
import { ANY_NODE } from '../../base/util/node-names.ts';
import { waitFor } from '../../base/util/wait.ts';
import type { Runtime } from '../../rpc/runtime.ts';
import type { NodeInfo } from '../swim/node-info.ts';
import { expectNodeId } from '../swim/wire-fields.ts';
import { type Expulsion, isFollowed, MAX_EXPELLED, MAX_REASON_CHARACTERS } from './expulsions.ts';
import type { CipherRefusal, GossipCipher } from './gossip-cipher.ts';
import { compareKeyrings, type KeyPhase, type Keyring, PHASES, validKeys } from './keyring.ts';
import type { KeysAndExpulsions } from './keys-and-expulsions.ts';
import type { TrustStore } from './trust-store.ts';

/** Which nodes a change of the keys, or of the expelled nodes, has reached. */
export interface SecurityChange {
  /** How many other nodes have it. */
  readonly confirmed: number;
  /**
   * Names of active nodes that did not answer, in order. They get it when they next exchange views
   * with any node. Also those that do not follow an expulsion yet: see `expel()`.
   */
  readonly unreached: readonly string[];
}

/** The keys and expulsions that a node knows of; no secrets. */
export interface SecurityStatus {
  /** Rotations of the gossip key so far. */
  readonly generation: number;
  /** `settled`, or how far a rotation is; `none` while this node has no key yet. */
  readonly phase: KeyPhase | 'none';
  /** The ids of the valid keys, one byte each; the first encrypts. */
  readonly keyIds: readonly number[];
  /** Milliseconds since the newest key was made. */
  readonly keyAgeMs: number;
  /** Whether the keys come from the options of the nodes. */
  readonly isConfigured: boolean;
  readonly expelled: readonly { readonly nodeId: string; readonly reason: string }[];
  /** Datagrams that this node could not decrypt so far, by reason. */
  readonly refusedDatagrams: Readonly<Partial<Record<CipherRefusal, number>>>;
}

/** What a {@link ClusterSecurity} needs. */
interface ClusterSecurityOptions {
  readonly runtime: Runtime;
  readonly nodeId: string;
  readonly trust: TrustStore;
  readonly cipher: Pick<GossipCipher, 'refusals'>;
  /** The active nodes, this one included. */
  readonly members: () => readonly NodeInfo[];
  /** Sends this node's keys and expulsions to another, adopts the answer and returns it. */
  readonly push: (node: NodeInfo) => Promise<KeysAndExpulsions>;
  /**
   * How long datagrams and newcomers may be under way, in milliseconds: the shortest phase of a
   * rotation.
   */
  readonly overlapMs: number;
  /** Age at which a key is replaced, in milliseconds; 0 is never. */
  readonly keyRotationIntervalMs: number;
}

/**
 * Replaces the gossip key and keeps nodes out. Call it on any node: it tells the others.
 *
 * A rotation gives every node the new key, then lets all use it, then lets all forget the old one,
 * and waits in between, so that no datagram is lost. Two rotations that begin at once end with one
 * key, because all nodes keep the greater keyring. If the node that began a rotation stops, the
 * node with the lowest name finishes it, and if that does nothing either, any other.
 *
 * @example
 * await cluster.security.expel('worker-7', 'its disk was stolen');
 */
export class ClusterSecurity {
  readonly #options: ClusterSecurityOptions;
  readonly #closing = new AbortController();
  readonly #broadcast: Broadcast;
  /** Changes run one after the other. */
  #last: Promise<unknown> = Promise.resolve();
  #isBusy = false;
  #timer: ScheduledTask | undefined;

  /** @internal */
  constructor(options: ClusterSecurityOptions) {
    this.#options = options;
    this.#broadcast = new Broadcast(options, this.#closing.signal);
  }

  /**
   * Replaces the gossip key. Resolves when every node that answers uses the new one; the old one is
   * forgotten a little later.
   * @throws RpcError `FAILED_PRECONDITION` when the keys come from the options of the nodes or
   * another node keeps replacing them, `CANCELLED` when this node leaves in the meantime.
   */
  async rotateKey(): Promise<SecurityChange> {
    this.#expectPresent();
    if (this.#options.trust.keys?.isConfigured) {
      const message =
        'The gossip key is in the options of the nodes (gossipKey): replace it there, as docs/membership.md describes';
      throw new RpcError('FAILED_PRECONDITION', message);
    }
    return this.#rotate();
  }

  /**
   * Expels a node: all others refuse its name and its certificate, drop its datagrams, and use a
   * new gossip key that it does not get. Resolves when they do. The node need not be known yet. It
   * keeps a configured key, so replace that too.
   *
   * Each node follows two expulsions an hour on the word of a single node. To expel more, make the
   * call on two nodes.
   * @throws RpcError `INVALID_ARGUMENT` for this node's own name and `*`, `RESOURCE_EXHAUSTED` when
   * this node has confirmed 128 expulsions, `FAILED_PRECONDITION` when the node is readmitted in
   * the meantime or another node keeps replacing the key (the expulsion stays), `CANCELLED` when
   * this node leaves in the meantime.
   */
  async expel(nodeId: string, reason = ''): Promise<SecurityChange> {
    this.#expectPresent();
    expectNodeId(nodeId);
    if (nodeId === this.#options.nodeId)
      throw invalidArgument('nodeId', 'the name of another node: call leave() for this one', nodeId);
    if (nodeId === ANY_NODE) throw invalidArgument('nodeId', 'the name of one node', nodeId);
    if (typeof reason !== 'string' || reason.length > MAX_REASON_CHARACTERS)
      throw invalidArgument('reason', `a text of at most ${MAX_REASON_CHARACTERS} characters`, reason);
    const { trust } = this.#options;
    const asked = this.#broadcast.askAll();
    let change = await this.#expelOnce(nodeId, reason);
    const held = trust.expulsions.find((expulsion) => expulsion.nodeId === nodeId);
    // Another node held a readmission with a higher version, which may have been planted there. Now
    // this node can go above it.
    if (!held?.isExpelled && !held?.isVouchedFor) change = await this.#expelOnce(nodeId, reason);
    if (!trust.isExpelled(nodeId)) throw readmittedMeanwhile(nodeId);
    // Include nodes that have left in the meantime, because the expelled node can forge leave
    // messages.
    const unconfirmed = asked.filter((other) => this.#broadcast.mayDoubt(other));
    return { ...change, unreached: [...new Set([...change.unreached, ...unconfirmed])].sort() };
  }

  /**
   * Lets an expelled node join again, after it was restarted. Resolves when the other nodes know,
   * and use a new gossip key.
   * @throws RpcError `NOT_FOUND` when it is not expelled, `FAILED_PRECONDITION` when it is expelled
   * again in the meantime or another node keeps replacing the key (the readmission stays),
   * `CANCELLED` when this node leaves in the meantime.
   */
  async readmit(nodeId: string): Promise<SecurityChange> {
    this.#expectPresent();
    expectNodeId(nodeId);
    if (!this.#options.trust.readmit(nodeId))
      throw new RpcError('NOT_FOUND', `Node ${JSON.stringify(nodeId)} is not expelled`);
    const change = await this.#spreadExpulsions(false);
    if (!this.#options.trust.isExpelled(nodeId)) return change;
    const message = `Node ${JSON.stringify(nodeId)} was expelled again while it was being readmitted: readmit it once more, and if that fails too, find the node that expels it`;
    throw new RpcError('FAILED_PRECONDITION', message);
  }

  /** What this node knows now. */
  status(): SecurityStatus {
    const { trust, cipher } = this.#options;
    const { keys } = trust;
    return {
      generation: keys?.generation ?? 0,
      phase: keys?.phase ?? 'none',
      keyIds: keys ? validKeys(keys).map(({ id }) => id) : [],
      keyAgeMs: trust.keyAgeMs,
      isConfigured: keys?.isConfigured ?? false,
      expelled: trust.expulsions.flatMap(({ isExpelled, nodeId, reason }) => (isExpelled ? [{ nodeId, reason }] : [])),
      refusedDatagrams: { ...cipher.refusals },
    };
  }

  /**
   * Looks every few seconds for a rotation that was not finished, and for a key that must be
   * replaced. @internal
   */
  start(): void {
    const { clock, random } = this.#options.runtime;
    const check = (): void => {
      this.#check();
      if (!this.#closing.signal.aborted) this.start();
    };
    this.#timer = clock.schedule(CHECK_EVERY_MS * (0.75 + random.next() / 2), check, { unref: true });
  }

  /** Changes under way fail with `CANCELLED`. Idempotent. @internal */
  close(): void {
    this.#timer?.cancel();
    this.#closing.abort();
  }

  #expelOnce(nodeId: string, reason: string): Promise<SecurityChange> {
    const { trust } = this.#options;
    const isNew = !trust.isExpelled(nodeId);
    // Those that one other node has decided do not count, or a bad member could fill the list.
    if (
      isNew &&
      trust.expulsions.filter(({ isExpelled, isVouchedFor }) => isExpelled && isVouchedFor).length >= MAX_EXPELLED
    )
      throw tooManyExpelled();
    trust.expel(nodeId, reason);
    return this.#spreadExpulsions(isNew);
  }

  /**
   * A new list of expelled nodes needs a new key, unless the keys are configured. Until every node
   * refuses it, an expelled node can pass off its own key as the new one.
   */
  async #spreadExpulsions(isNewlyExpelled: boolean): Promise<SecurityChange> {
    const { trust } = this.#options;
    if (trust.keys?.isConfigured || (trust.exposedMs === 0 && !isNewlyExpelled))
      return this.#next(() => this.#broadcast.send());
    let change = await this.#rotate();
    if (isNewlyExpelled && !trust.hasOwnKey) change = await this.#rotate();
    // Another node's rotation may have won whose key the expelled node got.
    for (let i = 1; i < MAX_ROTATIONS && trust.exposedMs > 0; i++) change = await this.#rotate();
    return change;
  }

  #rotate(): Promise<SecurityChange> {
    return this.#next(async () => {
      await this.#driveTo('settled');
      this.#options.trust.beginRotation();
      await this.#driveTo('using');
      return this.#broadcast.send();
    });
  }

  /** Runs a change after those before it, and settles it in the background. */
  #next<T>(change: () => Promise<T>): Promise<T> {
    const result = this.#last.then(() => {
      this.#expectOpen();
      this.#isBusy = true;
      return change();
    });
    this.#last = result
      .then(() => this.#driveTo('settled'))
      .catch((thrown: unknown) => {
        const { code, message } = RpcError.from(thrown);
        if (code !== 'CANCELLED') this.#options.runtime.logger.warn('gossip key rotation failed', { reason: message });
      })
      .finally(() => {
        this.#isBusy = false;
      });
    return result;
  }

  /**
   * Takes the rotation under way to this phase. Every node that answers must have taken a step
   * before the next one begins.
   */
  async #driveTo(phase: KeyPhase): Promise<void> {
    const { trust, overlapMs, runtime } = this.#options;
    let isChanged = false;
    for (let rounds = 0; this.#isBefore(phase); rounds++) {
      if (rounds === MAX_ROUNDS) throw keptChanging(await this.#broadcast.send());
      isChanged = true;
      const { keys } = trust;
      await this.#broadcast.send();
      await waitFor(undefined, { clock: runtime.clock, ms: overlapMs, signal: this.#closing.signal });
      // New nodes may have joined through a node that did not know yet.
      await this.#broadcast.send();
      if (trust.keys === keys) trust.advance();
    }
    if (isChanged && phase === 'settled') await this.#broadcast.send();
  }

  #isBefore(phase: KeyPhase): boolean {
    const { keys } = this.#options.trust;
    return keys !== undefined && !keys.isConfigured && PHASES.indexOf(keys.phase) < PHASES.indexOf(phase);
  }

  #check(): void {
    const { trust, keyRotationIntervalMs, runtime } = this.#options;
    if (this.#isBusy || trust.keys === undefined || trust.keys.isConfigured) return;
    // The node with the lowest name acts first; if it does not, the others follow one by one.
    const patience = this.#isFirst() ? 1 : 3 + runtime.random.next();
    const isStuck = trust.unsettledMs > STUCK_MS * patience;
    // Where nodes disagree on who is expelled, no key is right for all. Each would replace that of
    // another one for ever.
    const isExposed = trust.exposedMs > EXPOSED_MS * patience * 2 ** trust.vainRotations;
    const isOld = keyRotationIntervalMs > 0 && trust.keyAgeMs >= keyRotationIntervalMs * (1 + (patience - 1) / 10);
    const change = isStuck
      ? this.#next(() => this.#driveTo('settled'))
      : isExposed || isOld
        ? this.#rotate()
        : undefined;
    // `#next` has logged it.
    change?.catch(() => undefined);
  }

  #isFirst(): boolean {
    const { members, nodeId } = this.#options;
    return !members().some((member) => member.nodeId < nodeId && member.state === 'alive');
  }

  #expectPresent(): void {
    if (!this.#closing.signal.aborted) return;
    throw new RpcError('FAILED_PRECONDITION', `Node ${this.#options.nodeId} is not in a cluster: it left`);
  }

  #expectOpen(): void {
    if (this.#closing.signal.aborted) throw leftMeanwhile(this.#options.nodeId);
  }
}

/** Sends this node's keys and expulsions to all active nodes, and remembers which have them. */
class Broadcast {
  readonly #options: ClusterSecurityOptions;
  readonly #signal: AbortSignal;
  /** What was sent last, and the lives of nodes that have it. */
  #sent: {
    readonly keys: Keyring | undefined;
    readonly expulsions: readonly Expulsion[];
    readonly lives: Set<string>;
  } = {
    keys: undefined,
    expulsions: [],
    lives: new Set(),
  };
  /** Names of nodes that are not known to follow all expulsions for which this one vouches. */
  readonly #doubting = new Set<string>();

  constructor(options: ClusterSecurityOptions, signal: AbortSignal) {
    this.#options = options;
    this.#signal = signal;
  }

  /** Requires all active nodes to confirm the expulsions again, and returns their names. */
  askAll(): readonly string[] {
    const nodeIds = this.#others().map(({ nodeId }) => nodeId);
    this.#sent = { ...this.#sent, lives: new Set() };
    for (const nodeId of nodeIds) this.#doubting.add(nodeId);
    return nodeIds;
  }

  /** Whether a node has yet to confirm the expulsions. */
  mayDoubt(nodeId: string): boolean {
    return this.#doubting.has(nodeId) && !this.#options.trust.isExpelled(nodeId);
  }

  /**
   * Tries each node that does not have it yet up to three times. The total time is limited, because
   * a holder of the old key can invent nodes that never answer.
   * @throws RpcError `CANCELLED` when this node leaves.
   */
  async send(): Promise<SecurityChange> {
    const { trust, runtime, nodeId } = this.#options;
    const { clock } = runtime;
    const endMs = clock.now() + SEND_MS + SEND_MS_PER_NODE * this.#others().length;
    const tries = new Map<string, number>();
    for (;;) {
      if (this.#signal.aborted) throw leftMeanwhile(nodeId);
      // An answer may have brought something newer, which the others need too.
      if (this.#sent.keys !== trust.keys || this.#sent.expulsions !== trust.expulsions) {
        this.#sent = { keys: trust.keys, expulsions: trust.expulsions, lives: new Set() };
        tries.clear();
      }
      const { lives, keys } = this.#sent;
      const missing = this.#others().filter((member) => !lives.has(lifeOf(member)));
      const due = missing.filter((member) => (tries.get(lifeOf(member)) ?? 0) < MAX_TRIES);
      if (due.length === 0 || clock.now() >= endMs) return this.#outcome(lives);
      for (const member of due) tries.set(lifeOf(member), (tries.get(lifeOf(member)) ?? 0) + 1);
      for (const member of await this.#push(due, keys, endMs)) lives.add(lifeOf(member));
      if (due.some((member) => !lives.has(lifeOf(member))))
        await waitFor(undefined, { clock, ms: RETRY_MS, signal: this.#signal });
    }
  }

  #outcome(lives: ReadonlySet<string>): SecurityChange {
    const others = this.#others();
    const unreached = others.filter((member) => !lives.has(lifeOf(member)) || this.#doubting.has(member.nodeId));
    return { confirmed: others.length - unreached.length, unreached: unreached.map(({ nodeId }) => nodeId).sort() };
  }

  #others(): readonly NodeInfo[] {
    const { trust, members, nodeId } = this.#options;
    return members().filter((member) => member.nodeId !== nodeId && !trust.isExpelled(member.nodeId));
  }

  /** Returns the members that now have these keys, or newer ones. */
  async #push(members: readonly NodeInfo[], keys: Keyring | undefined, endMs: number): Promise<readonly NodeInfo[]> {
    const { push, runtime } = this.#options;
    const queue = [...members];
    const reached: NodeInfo[] = [];
    const worker = async (): Promise<void> => {
      for (
        let member = queue.shift();
        member && !this.#signal.aborted && runtime.clock.now() < endMs;
        member = queue.shift()
      ) {
        try {
          const answer = await push(member);
          if (!keys || (answer.keys && (answer.keys.isConfigured || compareKeyrings(answer.keys, keys) >= 0)))
            reached.push(member);
          if (isFollowed(this.#options.trust.expulsions, answer.expulsions)) this.#doubting.delete(member.nodeId);
          else this.#doubting.add(member.nodeId);
        } catch (thrown) {
          const { message } = RpcError.from(thrown);
          runtime.logger.debug('sending the gossip key to a node failed', { nodeId: member.nodeId, reason: message });
        }
      }
    };
    await Promise.all(Array.from({ length: PARALLEL }, worker));
    return reached;
  }
}

function lifeOf({ nodeId, epoch }: NodeInfo): string {
  return `${epoch} ${nodeId}`;
}

function leftMeanwhile(nodeId: string): RpcError {
  return new RpcError('CANCELLED', `Node ${nodeId} left while the gossip key was being changed`);
}

function readmittedMeanwhile(nodeId: string): RpcError {
  const message = `Node ${JSON.stringify(nodeId)} was readmitted while it was being expelled: if you did not do that, find the node that did and expel both`;
  return new RpcError('FAILED_PRECONDITION', message);
}

function keptChanging({ unreached }: SecurityChange): RpcError {
  const advice =
    unreached.length === 0
      ? 'All nodes that answer follow the expulsions: try again, or find that node and expel it'
      : `Not confirmed by ${unreached.slice(0, MAX_NAMED).join(', ')}${unreached.length > MAX_NAMED ? ' and others' : ''}: to expel a node, call expel() on a second node too`;
  return new RpcError(
    'FAILED_PRECONDITION',
    `The gossip key was not replaced, because another node keeps changing it. ${advice}`,
  );
}

function tooManyExpelled(): RpcError {
  const message = `${MAX_EXPELLED} nodes are expelled, which is the limit: readmit some, or replace the certificate authority or the join token`;
  return new RpcError('RESOURCE_EXHAUSTED', message, { retryable: false });
}

/** In a row. If other nodes still interfere, the node with the lowest name goes on later. */
const MAX_ROTATIONS = 3;
/** A rotation takes two, and some more while other nodes rotate too. Each is a second or longer. */
const MAX_ROUNDS = 40;
const MAX_NAMED = 10;
const PARALLEL = 8;
const MAX_TRIES = 3;
const RETRY_MS = 500;
const SEND_MS = 30_000;
const SEND_MS_PER_NODE = 10;
const CHECK_EVERY_MS = 5_000;
/** Longer than a phase takes when some nodes do not answer. */
const STUCK_MS = 45_000;
/** Time for the node that expelled another one to begin the rotation itself. */
const EXPOSED_MS = 10_000;
