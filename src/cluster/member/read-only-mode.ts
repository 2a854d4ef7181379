import type { Swim } from '../../gossip/swim/swim.ts';
import type { SeedJoiner } from '../seeds/seed-joiner.ts';
import type { HostServer } from '../settings/host-server.ts';

interface ReadOnlyModeOptions {
  readonly server: HostServer;
  readonly swim: Swim;
  readonly joiner: Pick<SeedJoiner, 'expectsOthers'>;
  readonly isEnabled: boolean;
}

/**
 * Protects against split brain: makes the server refuse methods that are not marked safe while a
 * partition is reported and this side has no quorum. A node that has just started cannot know which
 * side it is on. So it also refuses those methods while it has seeds other than itself and has not
 * met any other node.
 */
export class ReadOnlyMode {
  readonly #options: ReadOnlyModeOptions;
  /**
   * The phase of the node's start. In `joining` and `alone`, the node is read-only until it meets
   * another node. Only `alone` logs a warning, because every normal start passes through `joining`.
   */
  #startupPhase: 'joining' | 'alone' | 'over' = 'over';
  #readOnlyReason: string | undefined;
  #isLogged = false;
  #isFrozen = false;

  constructor(options: ReadOnlyModeOptions) {
    this.#options = options;
  }

  recordJoining(): void {
    this.#startupPhase = 'joining';
    this.update();
  }

  /** Records that a seed has accepted this node, or that this node has started a new cluster. */
  recordJoined(): void {
    this.#startupPhase = 'alone';
    this.update();
  }

  /** Stops waiting for other nodes, because the unreachable nodes were stopped permanently. */
  forgetOthers(): void {
    this.#startupPhase = 'over';
    this.update();
  }

  /**
   * Recomputes the mode after a change of the membership. This is cheap if there is no partition.
   */
  update(): void {
    const { server, swim, joiner, isEnabled } = this.#options;
    if (!isEnabled || this.#isFrozen) return;
    if (this.#startupPhase !== 'over' && (!joiner.expectsOthers || swim.nodes().length > 1))
      this.#startupPhase = 'over';
    if (this.#startupPhase !== 'over') this.#setReason(NO_SEED_REASON);
    else
      this.#setReason(
        swim.partition.isPartitioned && !swim.partition.hasQuorum(server.runtime.clock.now())
          ? NO_QUORUM_REASON
          : undefined,
      );
  }

  /** Keeps the current mode until `close`, because a leaving node no longer tracks the quorum. */
  freeze(): void {
    this.#isFrozen = true;
  }

  /** Lets the server accept all methods again. */
  close(): void {
    this.#setReason(undefined);
  }

  #setReason(reason: string | undefined): void {
    const { server } = this.#options;
    if (reason !== this.#readOnlyReason) server.admission.setReadOnly(reason);
    this.#readOnlyReason = reason;
    const shouldLog = reason !== undefined && this.#startupPhase !== 'joining';
    if (shouldLog === this.#isLogged) return;
    this.#isLogged = shouldLog;
    if (shouldLog) server.runtime.logger.warn('read-only: only methods marked safe are served', { reason });
    else server.runtime.logger.info('no longer read-only: all methods are served again');
  }
}

const NO_QUORUM_REASON = 'its cluster is partitioned and this side has no quorum (readOnlyWithoutQuorum)';
const NO_SEED_REASON = 'it has reached none of its other seeds since it started (readOnlyWithoutQuorum)';
