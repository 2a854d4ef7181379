import { expectInteger, expectNames, expectRecord, invalidArgument } from '../../base/errors/expect.ts';
import { expectRightLevels } from '../../base/errors/option-tree.ts';
import { RpcError } from '../../base/errors/rpc-error.ts';
import { type AllowUndefined, withoutUndefined } from '../../base/util/allow-undefined.ts';
import { MODEL_SERVICE, MODEL_TAG_PREFIX } from '../../cluster/admin/model-tags.ts';
import type { ClusterNode, JoinOptions } from '../../node/join-cluster.ts';
import { joinOptionTree } from '../../node/join-cluster.ts';
import { DEFAULT_PATHS } from './dialects/routes.ts';
import { adviceFor, isPathPattern } from './relay/path-patterns.ts';

/** The options that model gateways and model workers have in common. */
export interface ModelNodeOptions extends JoinOptions {
  /**
   * The maximum size of a request body, in bytes. If you raise it, do so both at the gateway and at
   * its workers. Default 32 MiB.
   */
  readonly maxBodyBytes?: number;
}

/**
 * Returns the `joinCluster` options for a gateway or a model worker. By default, the message size
 * limit fits the largest request body, and running calls get two minutes to finish after a shutdown
 * signal.
 * @param own the names of the caller's own options, which are left out
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function nodeOptions(
  options: AllowUndefined<ModelNodeOptions>,
  own: Readonly<Record<string, true>>,
): JoinOptions {
  const joinTree = joinOptionTree();
  const names = { ...own, maxBodyBytes: true, ...joinTree.names };
  expectRightLevels(options, { ...joinTree, names });
  expectNames('', options, names);
  const { maxBodyBytes = DEFAULT_MAX_BODY_BYTES, ...others } = withoutUndefined(options);
  expectInteger('maxBodyBytes', maxBodyBytes, 1);
  const joinOptions: JoinOptions = Object.fromEntries(
    Object.entries(others).filter(([name]) => !Object.hasOwn(own, name)),
  );
  for (const name of ['tags', 'server', 'workers'] as const) expectRecord(name, joinOptions[name] ?? {});
  const maxMessageBytes = maxBodyBytes + MESSAGE_OVERHEAD_BYTES;
  return {
    closeOnSignal: { graceMs: SHUTDOWN_GRACE_MS },
    ...joinOptions,
    server: { ...joinOptions.server, maxMessageBytes: joinOptions.server?.maxMessageBytes ?? maxMessageBytes },
    workers: {
      ...joinOptions.workers,
      connection: { maxMessageBytes, ...withoutUndefined(joinOptions.workers?.connection) },
    },
  };
}

/**
 * Reports the slot usage (running requests and capacity) of each of a worker's models in the node's
 * statistics. The models of a server share its slots, so every model reports the totals of the
 * whole server.
 */
export function showModels({ server, cluster }: ClusterNode): void {
  server.serviceMeters.slots.add(() => {
    const { inFlight: used = 0, capacity = 0 } = server.registry.limits.get(MODEL_SERVICE) ?? {};
    const isReady = server.health.notServing.every((service) => service !== '' && service !== MODEL_SERVICE);
    const modelTagKeys = Object.keys(cluster.node(cluster.localNodeId())?.tags ?? {}).filter((key) =>
      key.startsWith(MODEL_TAG_PREFIX),
    );
    return modelTagKeys.map((name) => ({ name, used, capacity: isReady ? capacity : 0 }));
  });
}

/** @throws RpcError `INVALID_ARGUMENT` */
export function expectPaths(name: string, paths: readonly string[]): void {
  if (!Array.isArray(paths)) throw invalidArgument(name, 'a list of paths', paths);
  const expectedText =
    name === 'health'
      ? 'a path such as /health'
      : `a path such as /predict, /tasks/* or /results/{name}, or "${DEFAULT_PATHS}"`;
  for (const path of paths) {
    if (typeof path !== 'string' || !(isPathPattern(path) || (path === DEFAULT_PATHS && name === 'paths')))
      throw invalidArgument(name, `${expectedText}, without a query`, path);
    const advice = name === 'health' ? undefined : adviceFor(path);
    if (advice !== undefined)
      throw new RpcError(
        'INVALID_ARGUMENT',
        `The path ${JSON.stringify(path)} would not match its requests: ${advice}`,
      );
  }
}

export const DEFAULT_MAX_BODY_BYTES: number = 32 * 1024 * 1024;
/**
 * The space that a message needs in addition to the client's body: for the headers, and for the
 * generated text that is appended when a stream is resumed.
 */
const MESSAGE_OVERHEAD_BYTES = 4 * 1024 * 1024;
const SHUTDOWN_GRACE_MS = 120_000;
