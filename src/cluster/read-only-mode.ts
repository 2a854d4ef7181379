import type { HostServer } from './host-server.ts';
import type { SeedJoiner } from './seeds/seed-joiner.ts';
import type { Swim } from './swim/swim.ts';

interface ReadOnlyModeOptions {
  readonly server: HostServer;
  readonly swim: Swim;
  readonly joiner: Pick<SeedJoiner, 'expectsOthers'>;
  /** The option `readOnlyWithoutQuorum`. */
  readonly isWanted: boolean;
}

/**
 * Makes the server refuse unsafe methods while a partition is reported and this side has no quorum.
 * A node that has just started cannot know its side, so it also refuses them while it has other
 * seeds and has met no other node.
 */
export class ReadOnlyMode {
  readonly #options: ReadOnlyModeOptions;
  /**
   * `joining` and `alone` last until this node meets another one. Only `alone` is logged, because
   * every start passes `joining`.
   */
  #start: 'joining' | 'alone' | 'over' = 'over';
  #reason: string | undefined;
  #isLogged = false;
  #isFrozen = false;

  constructor(options: ReadOnlyModeOptions) {
    this.#options = options;
  }

  /** This node starts with seeds. */
  noteJoining(): void {
    this.#start = 'joining';
    this.update();
  }

  /** A seed has accepted this node, or it has begun a cluster. */
  noteJoined(): void {
    this.#start = 'alone';
    this.update();
  }

  /** The nodes that this one does not reach were stopped for good. */
  forgetOthers(): void {
    this.#start = 'over';
    this.update();
  }

  /** Follows a change of the membership. Cheap without a partition. */
  update(): void {
    const { server, swim, joiner, isWanted } = this.#options;
    if (!isWanted || this.#isFrozen) return;
    if (this.#start !== 'over' && (!joiner.expectsOthers || swim.nodes().length > 1)) this.#start = 'over';
    if (this.#start !== 'over') this.#set(ALONE);
    else
      this.#set(
        swim.partition.isPartitioned && !swim.partition.hasQuorum(server.runtime.clock.now()) ? MINORITY : undefined,
      );
  }

  /** Keeps the present mode until `close`: a node that is leaving no longer judges its cluster. */
  freeze(): void {
    this.#isFrozen = true;
  }

  /** Serves all methods again. */
  close(): void {
    this.#set(undefined);
  }

  #set(reason: string | undefined): void {
    const { server } = this.#options;
    if (reason !== this.#reason) server.setReadOnly(reason);
    this.#reason = reason;
    const isLogged = reason !== undefined && this.#start !== 'joining';
    if (isLogged === this.#isLogged) return;
    this.#isLogged = isLogged;
    if (isLogged) server.runtime.logger.warn('read-only: only methods marked safe are served', { reason });
    else server.runtime.logger.info('no longer read-only: all methods are served again');
  }
}

const MINORITY = 'its cluster is partitioned and this side has no quorum (readOnlyWithoutQuorum)';
const ALONE = 'it has reached none of its other seeds since it started (readOnlyWithoutQuorum)';
