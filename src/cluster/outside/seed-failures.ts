import type { ErrorCode } from '../../base/errors/codes.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { keepRecent } from '../../base/util/lists.ts';
import type { Seed } from '../seeds/seed-targets.ts';

/**
 * Remembers why each seed has not sent a member list, for the error of the calls that wait for the
 * list. This class does no I/O.
 */
export class SeedFailures {
  /** The latest failure at each address of a seed. */
  readonly #failuresBySeed: ReadonlyMap<Seed, Map<string, { readonly error: RpcError; readonly isFinal: boolean }>>;

  constructor(seeds: readonly Seed[]) {
    this.#failuresBySeed = new Map(seeds.map((seed) => [seed, new Map()]));
  }

  /**
   * Records a failure at one address of a seed. A refusal counts as final only when it comes twice
   * in a row, because a starting node listens for a moment before it can serve its member list.
   */
  record(seed: Seed, label: string, cause: RpcError): void {
    const error = explainSeedError(cause);
    const failures = this.#failuresBySeed.get(seed) ?? new Map();
    const isFinal = REFUSAL_CODES.has(error.code) && failures.get(label)?.error.code === error.code;
    keepRecent(failures, { key: label, value: { error, isFinal }, limit: MAX_ADDRESSES_PER_SEED });
  }

  clear(): void {
    for (const failures of this.#failuresBySeed.values()) failures.clear();
  }

  /** The error code of the refusal if all seeds refuse this caller, and otherwise undefined. */
  get refusal(): ErrorCode | undefined {
    const finalFailures = [...this.#failuresBySeed.values()].map((failures) =>
      [...failures.values()].find(({ isFinal }) => isFinal),
    );
    return finalFailures.includes(undefined) ? undefined : finalFailures[0]?.error.code;
  }

  /** Returns an error that lists each seed with the reason for its failure. */
  toError(): RpcError {
    const reasons = [...this.#failuresBySeed].flatMap(([{ text }, failures]) =>
      failures.size === 0
        ? `${text}: ${NO_RESPONSE_MESSAGE}`
        : [...failures].map(([label, { error }]) =>
            error.message.startsWith(label) ? error.message : `${label}: ${error.message}`,
          ),
    );
    return new RpcError(this.refusal ?? 'UNAVAILABLE', `No seed has listed the workers. ${reasons.join('; ')}`, {
      notTaken: true,
    });
  }
}

/**
 * Replaces `UNIMPLEMENTED` and `INVALID_ARGUMENT` from a seed by `FAILED_PRECONDITION`. The error
 * is passed to the application's waiting call, where those codes would suggest a wrong call.
 */
function explainSeedError(error: RpcError): RpcError {
  if (error.code === 'UNIMPLEMENTED') return new RpcError('FAILED_PRECONDITION', NOT_A_NODE_MESSAGE);
  return error.code === 'INVALID_ARGUMENT' ? new RpcError('FAILED_PRECONDITION', error.message) : error;
}

/** The error codes of a seed that retrying will not fix. */
const REFUSAL_CODES: ReadonlySet<ErrorCode> = new Set(['UNAUTHENTICATED', 'PERMISSION_DENIED', 'FAILED_PRECONDITION']);
const NOT_A_NODE_MESSAGE = 'it is not a node of a cluster: use a node as the seed, or call this server with a Client';
const NO_RESPONSE_MESSAGE = 'no response yet: check that it runs, and that no firewall blocks its TCP port';
const MAX_ADDRESSES_PER_SEED = 8;
