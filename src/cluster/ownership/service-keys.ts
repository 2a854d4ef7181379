import { AsyncResource } from 'node:async_hooks';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Clock, LogFields, ScheduledTask } from '../../base/interfaces/environment.ts';
import { assertNever } from '../../base/util/assert-never.ts';
import { Deferred, waitFor } from '../../base/util/wait.ts';
import type { WaitingStats } from '../../rpc/meters/service-meter.ts';
import type { KeyedCall } from '../../rpc/server/keyed-call.ts';
import type { ThrottledLog } from '../../rpc/throttled-log.ts';
import { refusedBecause } from '../../rpc/wire/payloads.ts';
import { type HandoffEffect, type HandoffView, MAX_WAIT_MS } from '../handoff/effects.ts';
import { Handoff } from '../handoff/handoff.ts';
import type { KeyAssignment } from '../handoff/key-assignment.ts';
import type { NodeInstance, OwnershipStatus } from '../handoff/ownership-status.ts';
import type { KeyListeners } from './key-listeners.ts';
import { RunningCalls } from './running-calls.ts';

interface ServiceKeysParts {
  readonly service: string;
  readonly clock: Clock;
  readonly log: ThrottledLog;
  readonly gossipMs: number;
  readonly listeners: KeyListeners;
  send(to: NodeInstance, status: OwnershipStatus): Promise<OwnershipStatus | undefined>;
  syncView(peer: NodeInstance): void;
  /**
   * Tells the state machine about events that it has not seen yet, such as a pause of the process.
   * Returns the current time.
   */
  catchUp(): number;
  isReadOnly(): boolean;
}

/**
 * Drives the {@link Handoff} state machine of one service. Carries out its effects, and runs, holds
 * or refuses each call as the state machine decides.
 */
export class ServiceKeys {
  readonly engine: Handoff;
  readonly #parts: ServiceKeysParts;
  readonly #running: RunningCalls;
  /**
   * The calls that wait for their key, in the order of arrival. Each has its arrival time, and a
   * function that runs or refuses it.
   */
  readonly #held = new Map<KeyedCall, { readonly since: number; resume(mayRun: boolean): void }>();
  #timer: ScheduledTask | undefined;
  #staleAt = Number.NEGATIVE_INFINITY;
  /** Set once the node leaves. */
  #leaving: { readonly idle: Deferred<void>; readonly endsAt: number } | undefined;
  #isStopped = false;

  constructor(view: HandoffView, parts: ServiceKeysParts) {
    this.#parts = parts;
    this.#running = new RunningCalls({
      clock: parts.clock,
      // Poll a little later, so that the key's streams can still send what the handler has
      // published before the key moves and they are ended.
      onKeyFree: () => this.#pollIn(0),
      warn: (about, method) => this.#warn(about, { method }),
    });
    this.engine = new Handoff(view, { gossipMs: parts.gossipMs, running: () => this.#running.busy });
    this.engine.handleNewListener();
  }

  /** How many calls wait for their keys, and how long the oldest call has waited. */
  get waitingStats(): WaitingStats {
    const [oldest] = this.#held.values();
    return { waiting: this.#held.size, longestWaitMs: oldest ? Math.round(this.#parts.clock.now() - oldest.since) : 0 };
  }

  /**
   * Runs, holds or refuses a call. Returns the result of the call's handler, or a promise of it.
   * @throws RpcError if the call is refused
   */
  dispatch(keyed: KeyedCall): unknown {
    const now = this.#parts.catchUp();
    const verdict = this.engine.check(keyed.hash);
    // Shortly after another worker has taken over keys, a call may arrive that a partition has
    // delayed, and whose retry has long since run elsewhere. Its cancellation may be right behind
    // it, so read the pending input before starting the handler.
    const mayBeLate = now - this.#staleAt < MAX_WAIT_MS;
    if (verdict !== 'hold' && !mayBeLate) return this.#begin(keyed, verdict === 'run', now);
    const outcome = new Deferred<unknown>();
    const begin = async (mayRun: boolean): Promise<unknown> => this.#begin(keyed, mayRun, this.#parts.clock.now());
    this.#held.set(keyed, {
      since: now,
      resume: AsyncResource.bind((mayRun: boolean) => outcome.resolve(begin(mayRun))),
    });
    keyed.own.whenAborted((error) => this.#held.delete(keyed) && outcome.reject(error));
    if (verdict !== 'hold') this.#parts.clock.afterInput(() => this.#resume(keyed));
    return outcome.promise;
  }

  respond(status: OwnershipStatus): OwnershipStatus | undefined {
    const now = this.#parts.catchUp();
    this.engine.handleRequest(status, now);
    const response = this.engine.respondTo(status, now);
    this.poll();
    return response;
  }

  /**
   * Waits until the worker has released its keys. The caller must have marked the worker as not
   * ready. After `graceMs`, the running calls are ended, and the listeners get a last chance to
   * save their state.
   */
  async release(graceMs: number): Promise<void> {
    const { clock } = this.#parts;
    const idle = new Deferred<void>();
    this.#leaving = { idle, endsAt: clock.now() + graceMs };
    this.#pollIn(0);
    if ((await waitFor(idle.promise, { clock, ms: graceMs })) === 'done') return;
    if (graceMs > 0) this.#warn('lateRelease', { graceMs });
    this.#running.abortAll();
    this.engine.handleDeadline(false, this.#parts.catchUp());
    this.poll();
    await waitFor(idle.promise, { clock, ms: Math.min(graceMs, FINAL_SAVE_TIMEOUT_MS) });
  }

  /** Stops sending status messages and setting timers. */
  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  poll(): void {
    const now = this.#parts.catchUp();
    const effects = this.engine.poll(now);
    this.#pollIn(this.engine.dueAt - now);
    for (const effect of effects) this.#carryOut(effect);
    for (const keyed of this.#held.keys()) this.#resume(keyed);
    if (this.engine.phase === 'idle') this.#leaving?.idle.resolve();
  }

  #pollIn(ms: number): void {
    this.#timer?.cancel();
    if (Number.isFinite(ms) && !this.#isStopped)
      this.#timer = this.#parts.clock.schedule(Math.ceil(ms), () => this.poll(), { unref: true });
  }

  #resume(keyed: KeyedCall): void {
    // The handler of the previous held call may have blocked the process for so long that peers
    // have taken over its keys.
    this.#parts.catchUp();
    const verdict = this.engine.check(keyed.hash);
    const resume = this.#held.get(keyed)?.resume;
    if (verdict !== 'hold' && this.#held.delete(keyed)) resume?.(verdict === 'run');
  }

  #begin(keyed: KeyedCall, mayRun: boolean, now: number): unknown {
    const { name, safe = false } = keyed.call.method;
    if (!mayRun) return keyed.refuse(this.engine.phase === 'idle' ? HAS_NO_KEYS : HAS_OTHER_KEYS);
    if (!safe && this.#parts.isReadOnly())
      return keyed.refuseWith(
        refusedBecause(
          'readOnly',
          `This server is read-only and ${name} is not marked safe: ${NO_QUORUM}`,
          READ_ONLY_PAUSE_MS,
        ),
      );
    this.engine.recordServed(keyed.hash, safe, now);
    return this.#running.run(keyed);
  }

  #carryOut(effect: HandoffEffect): void {
    switch (effect.kind) {
      case 'sendStatus':
        return this.#isStopped ? undefined : void this.#send(effect.to, effect.status);
      case 'syncView':
        return this.#parts.syncView(effect.peer);
      case 'release':
        return void this.#runListeners(effect.assignment, effect.isStale);
      case 'warn':
        return this.#warn(effect.about, { peer: effect.nodeId });
      default:
        return assertNever(effect, 'effect');
    }
  }

  async #send(to: NodeInstance, status: OwnershipStatus): Promise<void> {
    const response = await this.#parts.send(to, status).then(
      (theirs) => (theirs?.nodeId === to.nodeId ? theirs : ('notSharing' as const)),
      (error: unknown) =>
        RpcError.from(error).code === 'UNIMPLEMENTED' ? ('notSharing' as const) : ('failed' as const),
    );
    this.engine.handleResponse(to, response, this.#parts.catchUp());
    this.poll();
  }

  async #runListeners(assignment: KeyAssignment, isStale: boolean): Promise<void> {
    const { clock, listeners } = this.#parts;
    if (isStale) {
      this.#staleAt = clock.now();
      // Refuse the held calls. They may have been delayed in a socket while their retries ran on
      // another worker. A caller that still waits for its call sends it again.
      for (const [keyed, { resume }] of this.#held) if (this.#held.delete(keyed)) resume(false);
    }
    this.#running.applyAssignment(assignment);
    // A listener may start a background job for a key that it finds to be local. Like a call, that
    // counts as serving the key, and must be reported to a peer that may still hold it.
    const listenersDone = listeners.notify(assignment, isStale, (hash) =>
      this.engine.recordServed(hash, true, clock.now()),
    );
    const background = {
      schedule: (ms: number, task: () => void): ScheduledTask => clock.schedule(ms, task, { unref: true }),
    };
    const endsWithin = async (ms: number): Promise<boolean> =>
      (await waitFor(listenersDone, { clock: background, ms })) === 'done';
    if (
      !(await endsWithin(LISTENER_TIMEOUT_MS)) &&
      !(this.#leaving && (await endsWithin(this.#leaving.endsAt - clock.now())))
    )
      this.#warn('slowListener', {});
    this.engine.handleReleased();
    this.poll();
  }

  #warn(about: keyof typeof WARNINGS, fields: LogFields): void {
    const { log, service } = this.#parts;
    log.record('warn', WARNINGS[about], {
      key: `${service} ${Object.values(fields)}`,
      fields: () => ({ service, ...fields }),
    });
  }
}

const LISTENER_TIMEOUT_MS = 10_000;
const FINAL_SAVE_TIMEOUT_MS = 1_000;
const READ_ONLY_PAUSE_MS = 1_000;
const NO_QUORUM = 'it reaches no majority of its cluster (readOnlyWithoutQuorum)';
const HAS_NO_KEYS =
  'it is not ready, or its tags do not match its own workerFilter and the filter of its onOwnersChange';
const HAS_OTHER_KEYS = "call it through a node or pool, with the same filter as the workers' onOwnersChange";

const WARNINGS = {
  silentPeer: 'keys wait for a worker that does not respond: check that the workers can reach each other',
  unreachablePeer:
    'stopped waiting for a worker that does not respond, so a key may have two owners: check that the workers can reach each other',
  fenced: 'calls for keys wait, because half of the nodes or more do not respond',
  fenceExpired: 'serving keys again without a majority of the nodes: if the others still run, a key has two owners',
  takenOver: 'another worker has served keys of this one, so its state is stale: onOwnersChange gets isStale',
  slowHandler:
    'a key cannot move to its new owner, because a handler still runs: check that it awaits no call that leads back to its key',
  cutHandler:
    'a key has moved although its handler still runs: end the handler at its signal, or give a long call a timeoutMs',
  slowListener: 'keys have moved although a listener of onOwnersChange still runs: it must end within 10 s',
  lateRelease:
    'the keys were not released within graceMs: raise it, or shorten the handlers and the listeners of onOwnersChange',
} as const;
