import { performance } from 'node:perf_hooks';
import { RpcError } from '../../base/errors/rpc-error.ts';
import type { Logger } from '../../base/interfaces/environment.ts';
import type { Connection, ConnectOptions, Transport } from '../../base/interfaces/transport.ts';
import { keepRecent } from '../../base/util/lists.ts';
import { CheckedIdentities, checkConnectOptions, expectAddress } from '../checked-options.ts';
import { isCertificateUnusable, isQuicUnavailable } from '../quic/quic-error.ts';
import { raceStaggered } from '../staggered-race.ts';
import { logTlsOnly } from './tls-notice.ts';

export interface AutoDialerOptions {
  readonly quic: Transport;
  readonly tls: Transport;
  readonly headStartMs: number;
  readonly rememberMs: number;
  readonly logger: Logger | undefined;
}

/** The transports that a call of `connect` has tried. Undefined while there is no result. */
type Results = Map<Transport, Connection | RpcError | undefined>;

/** Connects with QUIC or TLS, whichever is faster, and remembers where QUIC did not work. */
export class AutoDialer {
  readonly #options: AutoDialerOptions;
  readonly #identities = new CheckedIdentities();
  /** Until when TLS goes first at an address that QUIC did not reach, in monotonic milliseconds. */
  readonly #tlsFirstUntil = new Map<string, number>();
  #isQuicMissing = false;

  constructor(options: AutoDialerOptions) {
    this.#options = options;
  }

  /**
   * @throws RpcError as both transports do; `UNAVAILABLE` with both reasons when neither reached
   * the server.
   */
  async connect(address: string, options: ConnectOptions, signal?: AbortSignal): Promise<Connection> {
    expectAddress(address, 1);
    const { connectTimeoutMs } = checkConnectOptions(options, this.#identities);
    const { quic, tls, headStartMs } = this.#options;
    if (this.#isQuicMissing || options.isRefusedOverQuic) return tls.connect(address, options, signal);
    const deadlineAt = performance.now() + connectTimeoutMs;
    const results: Results = new Map();
    const attempt = (transport: Transport) => async (attemptSignal: AbortSignal) => {
      results.set(transport, undefined);
      const remainingMs = Math.max(1, Math.ceil(deadlineAt - performance.now()));
      try {
        const connection = await transport.connect(
          address,
          { ...options, connectTimeoutMs: remainingMs },
          attemptSignal,
        );
        results.set(transport, connection);
        return connection;
      } catch (error) {
        results.set(transport, RpcError.from(error, 'UNAVAILABLE'));
        throw error;
      }
    };
    const isTlsFirst = (this.#tlsFirstUntil.get(address) ?? 0) > performance.now();
    const winner = await raceStaggered((isTlsFirst ? [tls, quic] : [quic, tls]).map(attempt), {
      staggerMs: Math.min(headStartMs, connectTimeoutMs / 2),
      signal,
      discard: (late) => late.close(0, 'another transport answered first'),
      // QUIC accepts no certificate that TLS refuses, and both check the arguments alike.
      isFinal: (error) =>
        error.code === 'INVALID_ARGUMENT' || (error.code === 'UNAUTHENTICATED' && error === results.get(tls)),
      combine: () => combinedError(address, results),
    });
    this.#learn(address, results, winner);
    return winner;
  }

  #learn(address: string, results: Results, winner: Connection): void {
    const { quic, rememberMs, logger } = this.#options;
    const result = results.get(quic);
    const error = result instanceof RpcError ? result : undefined;
    if (error !== undefined && isQuicUnavailable(error)) {
      this.#isQuicMissing = true;
      logTlsOnly(logger, error, address);
    } else if (winner === result) {
      this.#tlsFirstUntil.delete(address);
    } else if (results.has(quic)) {
      logger?.debug('QUIC did not connect, using TLS', { address, reason: error?.message ?? 'no answer yet' });
      keepRecent(this.#tlsFirstUntil, { key: address, value: performance.now() + rememberMs, limit: MAX_REMEMBERED });
    }
  }
}

/**
 * The error when no attempt connected. That QUIC cannot be used here does not count: TLS alone
 * decides then.
 */
function combinedError(address: string, results: Results): RpcError {
  const failed = [...results].flatMap(([{ name }, error]) => (isVerdict(error) ? [{ name, error }] : []));
  const errors = failed.map(({ error }) => error);
  const [first] = errors;
  const single = errors.find(({ code }) => code === 'CANCELLED') ?? (errors.length === 1 ? first : undefined);
  if (single !== undefined) return single;
  const cause = errors.find((error) => error.code !== 'UNAVAILABLE') ?? first;
  const reasons = failed.map(({ name, error }) => `over ${PROTOCOLS.get(name) ?? name}: ${error.message}`);
  return new RpcError(cause?.code ?? 'UNAVAILABLE', `No connection to ${address}. ${reasons.join('. ')}`, {
    notTaken: errors.every((error) => error.notTaken),
    ...(cause === undefined ? {} : { cause }),
  });
}

function isVerdict(result: Connection | RpcError | undefined): result is RpcError {
  return result instanceof RpcError && !isQuicUnavailable(result) && !isCertificateUnusable(result);
}

const PROTOCOLS: ReadonlyMap<string, string> = new Map([
  ['quic', 'QUIC (UDP)'],
  ['tls', 'TLS (TCP)'],
]);
const MAX_REMEMBERED = 1024;
