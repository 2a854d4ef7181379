import type { ErrorCode } from '../../base/errors/codes.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { keepRecent } from '../../base/util/lists.ts';
import type { Seed } from '../seeds/seed-targets.ts';

/** Remembers why each seed has sent no view, for the error of the calls that wait for one. Pure. */
export class SeedFailures {
  /** The latest failure at each address of a seed. */
  readonly #bySeed: ReadonlyMap<Seed, Map<string, { readonly error: RpcError; readonly isFinal: boolean }>>;

  constructor(seeds: readonly Seed[]) {
    this.#bySeed = new Map(seeds.map((seed) => [seed, new Map()]));
  }

  /**
   * A refusal is final when it comes twice in a row, because a starting node listens a moment
   * before it serves its view.
   */
  note(seed: Seed, label: string, cause: RpcError): void {
    const error = explain(cause);
    const failures = this.#bySeed.get(seed) ?? new Map();
    const isFinal = REFUSALS.has(error.code) && failures.get(label)?.error.code === error.code;
    keepRecent(failures, { key: label, value: { error, isFinal }, limit: MAX_ADDRESSES });
  }

  clear(): void {
    for (const failures of this.#bySeed.values()) failures.clear();
  }

  /** The code of the refusal, if all seeds refuse this caller. */
  get refusal(): ErrorCode | undefined {
    const finals = [...this.#bySeed.values()].map((failures) => [...failures.values()].find(({ isFinal }) => isFinal));
    return finals.includes(undefined) ? undefined : finals[0]?.error.code;
  }

  /** Names each seed with its reason. */
  toError(): RpcError {
    const reasons = [...this.#bySeed].flatMap(([{ text }, failures]) =>
      failures.size === 0
        ? `${text}: ${SILENT}`
        : [...failures].map(([label, { error }]) =>
            error.message.startsWith(label) ? error.message : `${label}: ${error.message}`,
          ),
    );
    return new RpcError(this.refusal ?? 'UNAVAILABLE', `No seed has listed the workers. ${reasons.join('; ')}`, {
      notTaken: true,
    });
  }
}

/** These two codes would read as faults of the call that waits for the view. */
function explain(error: RpcError): RpcError {
  if (error.code === 'UNIMPLEMENTED') return new RpcError('FAILED_PRECONDITION', TOO_OLD);
  return error.code === 'INVALID_ARGUMENT' ? new RpcError('FAILED_PRECONDITION', error.message) : error;
}

/** Waiting does not cure these. */
const REFUSALS: ReadonlySet<ErrorCode> = new Set(['UNAUTHENTICATED', 'PERMISSION_DENIED', 'FAILED_PRECONDITION']);
const TOO_OLD = 'it is not a node of a cluster, or too old for createPool: upgrade it, or use joinCluster';
const SILENT = 'no response yet: check that it runs, and that no firewall blocks its TCP port';
const MAX_ADDRESSES = 8;
