import { expectBooleans, expectInteger, expectNames, expectRecord, invalidArgument } from '../../base/errors/expect.ts';
import { expectRightLevels, type OptionTree } from '../../base/errors/option-tree.ts';
import type { AllowUndefined } from '../../base/util/allow-undefined.ts';
import { CLIENT_OPTION_TREE, type ClientOptions } from '../../rpc/client/client-options.ts';
import type { ChooseTenantLimits } from '../queue/tenant-limits.ts';

/** The settings of a {@link ClusterClient}. All are optional. */
export interface ClusterClientOptions {
  /**
   * How to connect to workers. Default: the cluster's `tls`, else the certificate, key and `ca`
   * that the cluster's server has when the connection is opened; `connectTimeoutMs` 2000.
   * Reconnection attempts in the background get five times that timeout.
   */
  readonly connection?: ConnectionOptions;
  /**
   * The maximum number of attempts of one call, including the first. Attempts that reached no
   * handler do not count. Default 3; more than 5 counts as 5. `@retry` in a definition overrides
   * it.
   */
  readonly maxAttempts?: number;
  /**
   * The timeout of unary calls that do not set their own. It covers all attempts together. Default
   * 30,000 ms; 0 is no timeout.
   */
  readonly defaultTimeoutMs?: number;
  /**
   * How long a call waits while no worker is ready for it, for example because the only worker is
   * restarting or loading its model. Default 10,000 ms; 0 is not at all. If workers are ready but
   * busy, the call waits until its timeout instead.
   */
  readonly waitForWorkerMs?: number;
  /**
   * How many calls may wait for a worker at the same time. Above this limit, the least important
   * waiting call fails with `RESOURCE_EXHAUSTED` (load shedding). Default: no limit.
   */
  readonly maxWaitingCalls?: number;
  /**
   * Returns a tenant's limits at a service. It runs for each call that has a `tenant`, and its
   * latest result applies to all calls of that tenant. Default: no limits.
   */
  readonly tenantLimits?: ChooseTenantLimits;
  /**
   * Whether a worker is ejected, and so gets no calls for a while, when most of its calls fail or
   * hang while the other workers are healthy. Default true.
   */
  readonly ejectWorkers?: boolean;
  /**
   * Whether an idempotent call is also sent to a second worker when it takes longer than 95 % of
   * calls do. The first response wins, and the other attempt is cancelled. This causes up to 5 %
   * more calls. Default false.
   */
  readonly hedging?: boolean;
  /** A connection to a worker is closed after this long without calls. Default 60,000 ms. */
  readonly idleConnectionMs?: number;
}

/** The options of a `Client`, for the connections to workers. */
type ConnectionOptions = Omit<
  ClientOptions,
  'transport' | 'whenDisconnected' | 'defaultTimeoutMs' | 'metrics' | 'runtime'
>;

/** Checks the options, and adds their defaults. @throws RpcError `INVALID_ARGUMENT` @internal */
export function toSettings(options: AllowUndefined<ClusterClientOptions>): Settings {
  expectRightLevels(options, CLUSTER_CLIENT_OPTION_TREE);
  expectNames('', options, CLUSTER_CLIENT_OPTIONS);
  const {
    maxAttempts = 3,
    defaultTimeoutMs = 30_000,
    idleConnectionMs = DEFAULT_IDLE_CONNECTION_MS,
    waitForWorkerMs = 10_000,
    connection,
    tenantLimits,
  } = options as ClusterClientOptions;
  const { ejectWorkers = true, hedging = false, maxWaitingCalls = Number.MAX_SAFE_INTEGER } = options;
  expectInteger('maxAttempts', maxAttempts, 1);
  expectInteger('defaultTimeoutMs', defaultTimeoutMs, 0);
  expectInteger('idleConnectionMs', idleConnectionMs, 1);
  expectInteger('waitForWorkerMs', waitForWorkerMs, 0);
  expectInteger('maxWaitingCalls', maxWaitingCalls, 0);
  expectBooleans({ ejectWorkers, hedging });
  expectConnection(connection);
  if (tenantLimits !== undefined && typeof tenantLimits !== 'function')
    throw invalidArgument('tenantLimits', 'a function', tenantLimits);
  return {
    tenantLimits,
    maxAttempts,
    defaultTimeoutMs,
    idleConnectionMs,
    waitForWorkerMs,
    connection,
    ejectWorkers,
    hedging,
    maxWaitingCalls,
  };
}

/** @internal */
type Settings = Required<Omit<ClusterClientOptions, 'connection' | 'tenantLimits'>> & {
  readonly tenantLimits: ChooseTenantLimits | undefined;
  readonly connection: ConnectionOptions | undefined;
};

/**
 * Returns a function that throws if an option under `connection` belongs at another level. `root`
 * has the options of the function that the user has called, and `path` leads to their `connection`.
 * @internal
 */
export function connectionExplainer(
  connection: ClientOptions = {},
  root: OptionTree = CLUSTER_CLIENT_OPTION_TREE,
  path: readonly string[] = ['connection'],
): () => void {
  return () => expectRightLevels(connection, root, path);
}

/** Throws for an option of a `Client` that does not apply to the connections to workers. */
function expectConnection(connection: ClientOptions = {}): void {
  expectRecord('connection', connection);
  for (const [name, advice] of Object.entries(REFUSED_IN_CONNECTION)) {
    const value = connection[name as keyof ClientOptions];
    if (value !== undefined) throw invalidArgument(`connection.${name}`, `left out (${advice})`, value);
  }
}

const REFUSED_IN_CONNECTION: Partial<Record<keyof ClientOptions, string>> = {
  defaultTimeoutMs: 'set defaultTimeoutMs beside connection, or timeoutMs in a call',
  metrics: 'to count calls to workers, open an admin port or use rpcNetMetrics() of rpcnet/opentelemetry',
  runtime: 'give runtime to joinCluster or createPool',
  transport: 'a node calls workers with its server.transport',
  whenDisconnected: 'set waitForWorkerMs beside connection',
};

/** @internal */
export const DEFAULT_IDLE_CONNECTION_MS = 60_000;

/** The names of all options of a {@link ClusterClient}, used to reject unknown options. */
export const CLUSTER_CLIENT_OPTIONS: Readonly<Record<keyof ClusterClientOptions, true>> = {
  connection: true,
  maxAttempts: true,
  defaultTimeoutMs: true,
  waitForWorkerMs: true,
  maxWaitingCalls: true,
  tenantLimits: true,
  ejectWorkers: true,
  hedging: true,
  idleConnectionMs: true,
};

/** @internal */
export const CLUSTER_CLIENT_OPTION_TREE: OptionTree = {
  names: CLUSTER_CLIENT_OPTIONS,
  nested: { connection: { ...CLIENT_OPTION_TREE, refused: REFUSED_IN_CONNECTION, isCheckedLater: true } },
};
