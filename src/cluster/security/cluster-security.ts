import { invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { ScheduledTask } from '../../base/interfaces/environment.ts';
import { ANY_NODE } from '../../base/util/node-names.ts';
import { waitFor } from '../../base/util/wait.ts';
import type { NodeInfo } from '../../gossip/swim/node-info.ts';
import { expectNodeId } from '../../gossip/swim/wire-fields.ts';
import type { Runtime } from '../../rpc/runtime/runtime.ts';
import { compareKeyrings, type KeyPhase, type Keyring, PHASES, validKeys } from '../settings/keyring.ts';
import { type Expulsion, isFollowed, MAX_EXPELLED, MAX_REASON_CHARACTERS } from './expulsions.ts';
import type { CipherRefusal, GossipCipher } from './gossip-cipher.ts';
import type { KeysAndExpulsions } from './keys-and-expulsions.ts';
import type { TrustStore } from './trust-store.ts';

/** Which nodes a key rotation, an expulsion or a readmission has reached. */
export interface SecurityChange {
  /** How many other nodes have applied the change. */
  readonly confirmed: number;
  /**
   * The sorted names of the active nodes that did not respond. They get the change when they next
   * exchange membership lists with any node. The list also includes nodes that have not accepted an
   * expulsion yet: see `expel()`.
   */
  readonly unreached: readonly string[];
}

/** The state of the gossip key and the expelled nodes, as one node knows them. Has no secrets. */
export interface SecurityStatus {
  /** How many times the gossip key has been rotated. */
  readonly generation: number;
  /**
   * The phase of the current key rotation. It is `settled` between rotations, and `none` while this
   * node has no key yet.
   */
  readonly phase: KeyPhase | 'none';
  /** The ids of the valid keys, one byte each. The first key is used for encrypting. */
  readonly keyIds: readonly number[];
  /** Milliseconds since the newest key was created. */
  readonly keyAgeMs: number;
  /** Whether the keys come from the option `gossipKey`, and so are not rotated by the cluster. */
  readonly isConfigured: boolean;
  readonly expelled: readonly { readonly nodeId: string; readonly reason: string }[];
  /** How many datagrams this node could not decrypt so far, by reason. */
  readonly refusedDatagrams: Readonly<Partial<Record<CipherRefusal, number>>>;
}

/** The dependencies and settings of a {@link ClusterSecurity}. */
interface ClusterSecurityOptions {
  readonly runtime: Runtime;
  readonly nodeId: string;
  readonly trust: TrustStore;
  readonly cipher: Pick<GossipCipher, 'refusals'>;
  /** Returns the active nodes, including this node. */
  readonly members: () => readonly NodeInfo[];
  /**
   * Sends this node's keys and expulsions to another node. Adopts that node's keys and expulsions
   * from the response, and returns them.
   */
  readonly push: (node: NodeInfo) => Promise<KeysAndExpulsions>;
  /**
   * The minimum length of each phase of a key rotation, in milliseconds. It covers datagrams and
   * joins that are still in flight with the previous keys.
   */
  readonly overlapMs: number;
  /** The age in milliseconds at which a key is replaced, or 0 for never. */
  readonly keyRotationIntervalMs: number;
}

/**
 * Rotates the key that encrypts gossip, and expels (bans) nodes. Call its methods on any node,
 * which then tells the other nodes.
 *
 * A rotation first gives every node the new key, then lets all nodes use it, and then lets them
 * forget the old key. It waits between these steps, so that no datagram is lost. Two rotations that
 * begin at the same time end with one key, because all nodes choose between them by the same rule.
 * If the node that began a rotation stops, the node with the lowest name finishes the rotation. If
 * that node does not act either, any other node does.
 *
 * @example
 * await cluster.security.expel('worker-7', 'its disk was stolen');
 */
export class ClusterSecurity {
  readonly #options: ClusterSecurityOptions;
  readonly #closeController = new AbortController();
  readonly #broadcast: Broadcast;
  /** The end of the queue of changes. Each rotation or expulsion waits for the previous change. */
  #queueTail: Promise<unknown> = Promise.resolve();
  #isBusy = false;
  #checkTimer: ScheduledTask | undefined;

  /** @internal */
  constructor(options: ClusterSecurityOptions) {
    this.#options = options;
    this.#broadcast = new Broadcast(options, this.#closeController.signal);
  }

  /**
   * Replaces the gossip key. Resolves when every node that responds uses the new key. The old key
   * is forgotten a little later.
   * @throws RpcError `FAILED_PRECONDITION` when the keys come from the option `gossipKey` or
   * another node keeps replacing them, `CANCELLED` when this node leaves in the meantime.
   */
  async rotateKey(): Promise<SecurityChange> {
    this.#expectNotLeft();
    if (this.#options.trust.keys?.isConfigured) {
      const message =
        'The gossip key is in the options of the nodes (gossipKey): replace it there, as docs/reference/certificates.md describes';
      throw new RpcError('FAILED_PRECONDITION', message);
    }
    return this.#rotateKey();
  }

  /**
   * Expels (bans) a node. All other nodes refuse its name and its certificate, drop its datagrams,
   * and switch to a new gossip key that it does not get. Resolves when they have done so. The node
   * need not be a known member. If you have configured `gossipKey`, the expelled node still has
   * that key, so replace it too.
   *
   * Each node accepts only two expulsions an hour that a single node has decided. To expel more
   * nodes, call this method on two nodes.
   * @throws RpcError `INVALID_ARGUMENT` for this node's own name and `*`, `RESOURCE_EXHAUSTED` when
   * this node has confirmed 128 expulsions, `FAILED_PRECONDITION` when the node is readmitted in
   * the meantime or another node keeps replacing the key (the expulsion stays), `CANCELLED` when
   * this node leaves in the meantime.
   */
  async expel(nodeId: string, reason = ''): Promise<SecurityChange> {
    this.#expectNotLeft();
    expectNodeId(nodeId);
    if (nodeId === this.#options.nodeId)
      throw invalidArgument('nodeId', 'the name of another node: call leave() for this one', nodeId);
    if (nodeId === ANY_NODE) throw invalidArgument('nodeId', 'the name of one node', nodeId);
    if (typeof reason !== 'string' || reason.length > MAX_REASON_CHARACTERS)
      throw invalidArgument('reason', `a text of at most ${MAX_REASON_CHARACTERS} characters`, reason);
    const { trust } = this.#options;
    const memberIds = this.#broadcast.requireConfirmation();
    let change = await this.#expelOnce(nodeId, reason);
    const storedExpulsion = trust.expulsions.find((expulsion) => expulsion.nodeId === nodeId);
    // The expulsion can be overruled by a readmission with a higher version, which an attacker may
    // have planted at a peer in advance. This node has now learned that version, so expel the node
    // again with an even higher one.
    if (!storedExpulsion?.isExpelled && !storedExpulsion?.isConfirmed) change = await this.#expelOnce(nodeId, reason);
    if (!trust.isExpelled(nodeId)) throw readmittedError(nodeId);
    // Report every node that has not accepted the expulsion, even one that seems to have left in
    // the meantime. The expelled node may have forged its leave message.
    const unconfirmedIds = memberIds.filter((other) => this.#broadcast.isUnconfirmed(other));
    return { ...change, unreached: [...new Set([...change.unreached, ...unconfirmedIds])].sort() };
  }

  /**
   * Lets an expelled node join again, once it has been restarted. Resolves when the other nodes
   * know of the readmission and use a new gossip key.
   * @throws RpcError `NOT_FOUND` when it is not expelled, `FAILED_PRECONDITION` when it is expelled
   * again in the meantime or another node keeps replacing the key (the readmission stays),
   * `CANCELLED` when this node leaves in the meantime.
   */
  async readmit(nodeId: string): Promise<SecurityChange> {
    this.#expectNotLeft();
    expectNodeId(nodeId);
    if (!this.#options.trust.readmit(nodeId))
      throw new RpcError('NOT_FOUND', `Node ${JSON.stringify(nodeId)} is not expelled`);
    const change = await this.#spreadExpulsions(false);
    if (!this.#options.trust.isExpelled(nodeId)) return change;
    const message = `Node ${JSON.stringify(nodeId)} was expelled again while it was being readmitted: readmit it once more, and if that fails too, find the node that expels it`;
    throw new RpcError('FAILED_PRECONDITION', message);
  }

  /** Returns the state of the gossip key and the expelled nodes, as this node knows them now. */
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
   * Starts a check that runs every few seconds. The check finishes a key rotation that has stalled,
   * and replaces a key that is too old or that an expelled node may know. @internal
   */
  start(): void {
    const { clock, random } = this.#options.runtime;
    const periodicCheck = (): void => {
      this.#rotateIfDue();
      if (!this.#closeController.signal.aborted) this.start();
    };
    this.#checkTimer = clock.schedule(CHECK_EVERY_MS * (0.75 + random.next() / 2), periodicCheck, { unref: true });
  }

  /** Stops the periodic check. Changes in progress fail with `CANCELLED`. Idempotent. @internal */
  close(): void {
    this.#checkTimer?.cancel();
    this.#closeController.abort();
  }

  #expelOnce(nodeId: string, reason: string): Promise<SecurityChange> {
    const { trust } = this.#options;
    const isNewlyExpelled = !trust.isExpelled(nodeId);
    // Count only confirmed expulsions towards the limit. A single malicious member can create
    // unconfirmed ones, and could otherwise fill the list to prevent its own expulsion.
    if (
      isNewlyExpelled &&
      trust.expulsions.filter(({ isExpelled, isConfirmed }) => isExpelled && isConfirmed).length >= MAX_EXPELLED
    )
      throw tooManyExpelled();
    trust.expel(nodeId, reason);
    return this.#spreadExpulsions(isNewlyExpelled);
  }

  /**
   * Sends the list of expelled nodes to all members, and rotates the gossip key unless it is
   * configured. An expelled node can pass off a key of its own as the new key until every node
   * refuses it, so more than one rotation may be needed.
   */
  async #spreadExpulsions(isNewlyExpelled: boolean): Promise<SecurityChange> {
    const { trust } = this.#options;
    if (trust.keys?.isConfigured || (trust.exposedMs === 0 && !isNewlyExpelled))
      return this.#enqueue(() => this.#broadcast.send());
    let change = await this.#rotateKey();
    if (isNewlyExpelled && !trust.hasOwnKey) change = await this.#rotateKey();
    // A concurrent rotation by another node may have won, and the expelled node may know its key.
    for (let i = 1; i < MAX_ROTATIONS && trust.exposedMs > 0; i++) change = await this.#rotateKey();
    return change;
  }

  #rotateKey(): Promise<SecurityChange> {
    return this.#enqueue(async () => {
      await this.#advanceTo('settled');
      this.#options.trust.beginRotation();
      await this.#advanceTo('using');
      return this.#broadcast.send();
    });
  }

  /**
   * Runs a change after the changes queued before it. Afterwards, finishes any key rotation in the
   * background.
   */
  #enqueue<T>(change: () => Promise<T>): Promise<T> {
    const result = this.#queueTail.then(() => {
      if (this.#closeController.signal.aborted) throw leftMeanwhileError(this.#options.nodeId);
      this.#isBusy = true;
      return change();
    });
    this.#queueTail = result
      .then(() => this.#advanceTo('settled'))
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
   * Advances the current key rotation to the given phase. Every node that responds must have
   * completed a step before the next step begins.
   */
  async #advanceTo(phase: KeyPhase): Promise<void> {
    const { trust, overlapMs, runtime } = this.#options;
    let isChanged = false;
    for (let rounds = 0; this.#isBeforePhase(phase); rounds++) {
      if (rounds === MAX_ADVANCE_ROUNDS) throw keptChangingError(await this.#broadcast.send());
      isChanged = true;
      const { keys } = trust;
      await this.#broadcast.send();
      await waitFor(undefined, { clock: runtime.clock, ms: overlapMs, signal: this.#closeController.signal });
      // Send again, because new nodes may have joined through a node that did not have the keys
      // yet.
      await this.#broadcast.send();
      if (trust.keys === keys) trust.advance();
    }
    if (isChanged && phase === 'settled') await this.#broadcast.send();
  }

  #isBeforePhase(phase: KeyPhase): boolean {
    const { keys } = this.#options.trust;
    return keys !== undefined && !keys.isConfigured && PHASES.indexOf(keys.phase) < PHASES.indexOf(phase);
  }

  #rotateIfDue(): void {
    const { trust, keyRotationIntervalMs, runtime } = this.#options;
    if (this.#isBusy || trust.keys === undefined || trust.keys.isConfigured) return;
    // All nodes except the node with the lowest name wait longer, by a random factor. So that node
    // acts first, and the others step in one by one only if it does not.
    const delayFactor = this.#hasLowestName() ? 1 : 3 + runtime.random.next();
    const isRotationStuck = trust.unsettledMs > ROTATION_STUCK_MS * delayFactor;
    // Back off after each rotation that did not help. While nodes disagree on who is expelled, no
    // key satisfies all of them, and they would keep replacing each other's keys forever.
    const isKeyExposed = trust.exposedMs > EXPOSED_KEY_WAIT_MS * delayFactor * 2 ** trust.unsuccessfulRotations;
    const isKeyOld =
      keyRotationIntervalMs > 0 && trust.keyAgeMs >= keyRotationIntervalMs * (1 + (delayFactor - 1) / 10);
    const change = isRotationStuck
      ? this.#enqueue(() => this.#advanceTo('settled'))
      : isKeyExposed || isKeyOld
        ? this.#rotateKey()
        : undefined;
    // Ignore a failure, because `#enqueue` has already logged it.
    change?.catch(() => undefined);
  }

  #hasLowestName(): boolean {
    const { members, nodeId } = this.#options;
    return !members().some((member) => member.nodeId < nodeId && member.state === 'alive');
  }

  #expectNotLeft(): void {
    if (!this.#closeController.signal.aborted) return;
    throw new RpcError('FAILED_PRECONDITION', `Node ${this.#options.nodeId} is not in a cluster: it left`);
  }
}

/** Sends this node's keys and expulsions to all active nodes, and tracks which nodes have them. */
class Broadcast {
  readonly #options: ClusterSecurityOptions;
  readonly #signal: AbortSignal;
  /**
   * The keys and expulsions that were sent last, and the node instances that have received them.
   */
  #lastSentState: {
    readonly keys: Keyring | undefined;
    readonly expulsions: readonly Expulsion[];
    readonly instances: Set<string>;
  } = {
    keys: undefined,
    expulsions: [],
    instances: new Set(),
  };
  /** The names of the nodes that are not known to have accepted all confirmed expulsions. */
  readonly #unconfirmedIds = new Set<string>();

  constructor(options: ClusterSecurityOptions, signal: AbortSignal) {
    this.#options = options;
    this.#signal = signal;
  }

  /** Requires all active nodes to confirm the expulsions again, and returns their names. */
  requireConfirmation(): readonly string[] {
    const nodeIds = this.#otherMembers().map(({ nodeId }) => nodeId);
    this.#lastSentState = { ...this.#lastSentState, instances: new Set() };
    for (const nodeId of nodeIds) this.#unconfirmedIds.add(nodeId);
    return nodeIds;
  }

  /** Whether a node has yet to show that it has accepted the expulsions. */
  isUnconfirmed(nodeId: string): boolean {
    return this.#unconfirmedIds.has(nodeId) && !this.#options.trust.isExpelled(nodeId);
  }

  /**
   * Sends the current keys and expulsions to each node that lacks them, with up to three attempts
   * each. The total time is limited, because a holder of the old key can invent nodes that never
   * respond.
   * @throws RpcError `CANCELLED` when this node leaves.
   */
  async send(): Promise<SecurityChange> {
    const { trust, runtime, nodeId } = this.#options;
    const { clock } = runtime;
    const deadlineAt = clock.now() + SEND_TIMEOUT_MS + SEND_MS_PER_NODE * this.#otherMembers().length;
    const triesByInstance = new Map<string, number>();
    for (;;) {
      if (this.#signal.aborted) throw leftMeanwhileError(nodeId);
      // A response may have brought newer keys or expulsions, which all other nodes need too.
      if (this.#lastSentState.keys !== trust.keys || this.#lastSentState.expulsions !== trust.expulsions) {
        this.#lastSentState = { keys: trust.keys, expulsions: trust.expulsions, instances: new Set() };
        triesByInstance.clear();
      }
      const { instances, keys } = this.#lastSentState;
      const unreachedMembers = this.#otherMembers().filter((member) => !instances.has(instanceKey(member)));
      const membersToTry = unreachedMembers.filter(
        (member) => (triesByInstance.get(instanceKey(member)) ?? 0) < MAX_PUSH_TRIES,
      );
      if (membersToTry.length === 0 || clock.now() >= deadlineAt) return this.#summarizeChange(instances);
      for (const member of membersToTry)
        triesByInstance.set(instanceKey(member), (triesByInstance.get(instanceKey(member)) ?? 0) + 1);
      for (const member of await this.#pushToMembers(membersToTry, keys, deadlineAt))
        instances.add(instanceKey(member));
      if (membersToTry.some((member) => !instances.has(instanceKey(member))))
        await waitFor(undefined, { clock, ms: PUSH_RETRY_MS, signal: this.#signal });
    }
  }

  #summarizeChange(instances: ReadonlySet<string>): SecurityChange {
    const otherMembers = this.#otherMembers();
    const unreachedMembers = otherMembers.filter(
      (member) => !instances.has(instanceKey(member)) || this.#unconfirmedIds.has(member.nodeId),
    );
    return {
      confirmed: otherMembers.length - unreachedMembers.length,
      unreached: unreachedMembers.map(({ nodeId }) => nodeId).sort(),
    };
  }

  #otherMembers(): readonly NodeInfo[] {
    const { trust, members, nodeId } = this.#options;
    return members().filter((member) => member.nodeId !== nodeId && !trust.isExpelled(member.nodeId));
  }

  /** Sends the keys to the given members. Returns the members that now have these or newer keys. */
  async #pushToMembers(
    members: readonly NodeInfo[],
    keys: Keyring | undefined,
    endMs: number,
  ): Promise<readonly NodeInfo[]> {
    const { push, runtime } = this.#options;
    const pendingMembers = [...members];
    const reachedMembers: NodeInfo[] = [];
    const pushLoop = async (): Promise<void> => {
      for (
        let member = pendingMembers.shift();
        member && !this.#signal.aborted && runtime.clock.now() < endMs;
        member = pendingMembers.shift()
      ) {
        try {
          const response = await push(member);
          if (!keys || (response.keys && (response.keys.isConfigured || compareKeyrings(response.keys, keys) >= 0)))
            reachedMembers.push(member);
          if (isFollowed(this.#options.trust.expulsions, response.expulsions))
            this.#unconfirmedIds.delete(member.nodeId);
          else this.#unconfirmedIds.add(member.nodeId);
        } catch (thrown) {
          const { message } = RpcError.from(thrown);
          runtime.logger.debug('sending the gossip key to a node failed', { nodeId: member.nodeId, reason: message });
        }
      }
    };
    await Promise.all(Array.from({ length: PARALLEL_PUSHES }, pushLoop));
    return reachedMembers;
  }
}

function instanceKey({ nodeId, epoch }: NodeInfo): string {
  return `${epoch} ${nodeId}`;
}

function leftMeanwhileError(nodeId: string): RpcError {
  return new RpcError('CANCELLED', `Node ${nodeId} left while the gossip key was being changed`);
}

function readmittedError(nodeId: string): RpcError {
  const message = `Node ${JSON.stringify(nodeId)} was readmitted while it was being expelled: if you did not do that, find the node that did and expel both`;
  return new RpcError('FAILED_PRECONDITION', message);
}

function keptChangingError({ unreached }: SecurityChange): RpcError {
  const advice =
    unreached.length === 0
      ? 'All nodes that answer follow the expulsions: try again, or find that node and expel it'
      : `Not confirmed by ${unreached.slice(0, MAX_NAMES_IN_ERROR).join(', ')}${unreached.length > MAX_NAMES_IN_ERROR ? ' and others' : ''}: to expel a node, call expel() on a second node too`;
  return new RpcError(
    'FAILED_PRECONDITION',
    `The gossip key was not replaced, because another node keeps changing it. ${advice}`,
  );
}

function tooManyExpelled(): RpcError {
  const message = `${MAX_EXPELLED} nodes are expelled, which is the limit: readmit some, or replace the certificate authority or the join token`;
  return new RpcError('RESOURCE_EXHAUSTED', message, { retryable: false });
}

/**
 * The maximum number of consecutive key rotations for one expulsion. If other nodes still interfere
 * after that, the node with the lowest name continues later.
 */
const MAX_ROTATIONS = 3;
/**
 * How many steps a key rotation may take before it fails. It normally takes two, and a few more
 * while other nodes rotate too. Each step lasts a second or longer.
 */
const MAX_ADVANCE_ROUNDS = 40;
const MAX_NAMES_IN_ERROR = 10;
const PARALLEL_PUSHES = 8;
const MAX_PUSH_TRIES = 3;
const PUSH_RETRY_MS = 500;
const SEND_TIMEOUT_MS = 30_000;
const SEND_MS_PER_NODE = 10;
const CHECK_EVERY_MS = 5_000;
/**
 * A key rotation has stalled if it stays in one phase for this long. That is longer than a phase
 * takes even if some nodes do not respond.
 */
const ROTATION_STUCK_MS = 45_000;
/**
 * How long other nodes wait after an expulsion before they rotate the key themselves. This gives
 * the expelling node time to begin the rotation.
 */
const EXPOSED_KEY_WAIT_MS = 10_000;
