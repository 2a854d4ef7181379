import { expectInteger, expectNames, invalidArgument } from '../../base/errors/expect.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { type AllowUndefined, withoutUndefined } from '../../base/util/allow-undefined.ts';
import { MODEL_SERVICE, MODEL_TAG } from '../../cluster/admin/model-tags.ts';
import { CLUSTER_OPTIONS } from '../../cluster/options.ts';
import type { ClusterNode, JoinOptions } from '../../node/join-cluster.ts';
import { OWN_OPTIONS } from '../../node/join-cluster.ts';
import { warnOfWrongTypes } from '../../rpc/mistakes.ts';
import { resolveRuntime } from '../../rpc/runtime.ts';
import { DEFAULT_PATHS } from './dialects/routes.ts';
import { adviceFor, isPathPattern } from './relay/path-patterns.ts';

/** What gateways and workers of models have in common. */
export interface ModelNodeOptions extends JoinOptions {
  /**
   * The largest body of a request, in bytes. Raise it at the gateway and at its workers. Default 32
   * MiB.
   */
  readonly maxBodyBytes?: number;
}

/**
 * Returns the options of the node: its messages fit the largest body, and its calls get two minutes
 * at a signal.
 * @param own the names of the caller's own options, which are left out
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function nodeOptions(
  options: AllowUndefined<ModelNodeOptions>,
  own: Readonly<Record<string, true>>,
): JoinOptions {
  expectNames('', options, { ...own, maxBodyBytes: true, ...OWN_OPTIONS, ...CLUSTER_OPTIONS });
  const { maxBodyBytes = DEFAULT_MAX_BODY_BYTES, ...others } = withoutUndefined(options);
  expectInteger('maxBodyBytes', maxBodyBytes, 1);
  const join: JoinOptions = Object.fromEntries(Object.entries(others).filter(([name]) => !Object.hasOwn(own, name)));
  warnOfWrongTypes(resolveRuntime({ runtime: join.runtime, logger: join.server?.logger }).logger, 'object', {
    tags: join.tags,
  });
  const maxMessageBytes = maxBodyBytes + BEYOND_BODY_BYTES;
  return {
    closeOnSignal: { graceMs: GRACE_MS },
    ...join,
    tags: { ...join.tags },
    server: { ...join.server, maxMessageBytes: join.server?.maxMessageBytes ?? maxMessageBytes },
    workers: { ...join.workers, connection: { maxMessageBytes, ...withoutUndefined(join.workers?.connection) } },
  };
}

/**
 * Gives each model of a worker a row for operators. Models of one server share its slots, so each
 * row shows all of them.
 */
export function showModels({ server, cluster }: ClusterNode): void {
  server.serviceMeters.slots.add(() => {
    const { inFlight: used = 0, capacity = 0 } = server.limits.get(MODEL_SERVICE) ?? {};
    const isReady = server.health.notServing.every((service) => service !== '' && service !== MODEL_SERVICE);
    const names = Object.keys(cluster.node(cluster.localNodeId())?.tags ?? {}).filter((key) =>
      key.startsWith(MODEL_TAG),
    );
    return names.map((name) => ({ name, used, capacity: isReady ? capacity : 0 }));
  });
}

/** @throws RpcError `INVALID_ARGUMENT` */
export function expectPaths(name: string, paths: readonly string[]): void {
  if (!Array.isArray(paths)) throw invalidArgument(name, 'a list of paths', paths);
  const expected =
    name === 'health'
      ? 'a path such as /health'
      : `a path such as /predict, /jobs/* or /results/{name}, or "${DEFAULT_PATHS}"`;
  for (const path of paths) {
    if (typeof path !== 'string' || !(isPathPattern(path) || (path === DEFAULT_PATHS && name === 'paths')))
      throw invalidArgument(name, `${expected}, without a query`, path);
    const advice = name === 'health' ? undefined : adviceFor(path);
    if (advice !== undefined)
      throw new RpcError(
        'INVALID_ARGUMENT',
        `The path ${JSON.stringify(path)} would not match its requests: ${advice}`,
      );
  }
}

export const DEFAULT_MAX_BODY_BYTES: number = 32 * 1024 * 1024;
/** For the headers, and for the text that a request has when it is continued. */
const BEYOND_BODY_BYTES = 4 * 1024 * 1024;
const GRACE_MS = 120_000;
