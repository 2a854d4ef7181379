/**
 * The ports and the name of a node of `joinCluster`. Other nodes and Prometheus take an address for
 * one process, so a node does not share its ports as other workers of `node:cluster` do.
 *
 * `pm2 reload` starts a process before it stops the old one. So in such a worker, a port or name
 * that is in use may soon be free.
 */

import { changedError, RpcError } from '../base/errors/rpc-error.ts';
import { parseAddress } from '../base/util/address.ts';
import type { ClusterMembership } from '../cluster/cluster-membership.ts';
import type { ClusterOptions } from '../cluster/options.ts';
import type { AdminPort } from '../observability/monitoring/admin-port.ts';
import { isClusterWorker } from '../transports/shared-port.ts';
import type { Server } from './server.ts';

/**
 * Listens on a port that no other process has, unless the program asks for `reusePort` on a fixed
 * one.
 * @throws RpcError as `Server.listen`
 */
export function listenOnOwnPort(server: Server, address: string): Promise<string> {
  const exclusive = !server.settings.reusePort || parseAddress(address)?.port === 0;
  const advice = 'cannot share a port: leave out the option listen, or give it port 0 or another port in each process';
  return waitWhileInUse(server, () => server.openPort(address, { exclusive }), advice);
}

/** Joins under a name that no live node has. @throws RpcError as `Server.enableCluster` */
export function joinUnderOwnName(server: Server, options: ClusterOptions): Promise<ClusterMembership> {
  const advice =
    'cannot share a nodeId or gossipAddress: leave the option out, or give it another value in each process';
  return waitWhileInUse(server, () => server.enableCluster(options), advice);
}

/**
 * Opens an admin port that no other process has. If it is in use, a worker of `node:cluster` gets
 * undefined, and the port opens when it is free: calls do not depend on it, and all workers inherit
 * the same `RPCNET_ADMIN`.
 * @throws RpcError as `Server.enableAdmin`
 */
export async function openOwnAdminPort(server: Server, address: string): Promise<AdminPort | undefined> {
  const { clock, logger } = server.runtime;
  const open = (): Promise<AdminPort> => server.openAdminPort({ address }, { exclusive: true });
  try {
    return await open();
  } catch (error) {
    if (!isInUse(error) || !(await isForkedWorker())) throw error;
  }
  logger.warn(
    'the admin port is in use, so this node has no probes or metrics until it is free. ' +
      'Nodes under node:cluster or PM2 cannot share it: give admin or RPCNET_ADMIN port 0, or another port in each process',
    { address },
  );
  const retry = (): void => {
    open().catch((error: unknown) => {
      // Ends when the server closes, or when the program has opened an admin port itself.
      if (isInUse(error) && server.adminAddress === undefined) clock.schedule(RETRY_MS, retry, { unref: true });
    });
  };
  clock.schedule(RETRY_MS, retry, { unref: true });
  return undefined;
}

/**
 * In a worker of `node:cluster`, repeats `attempt` for {@link WAIT_MS} while it fails with
 * `ALREADY_EXISTS`.
 */
async function waitWhileInUse<T>(
  { runtime: { clock, logger } }: Server,
  attempt: () => Promise<T>,
  advice: string,
): Promise<T> {
  const endsAt = clock.now() + WAIT_MS;
  for (let isFirst = true; ; isFirst = false) {
    try {
      return await attempt();
    } catch (error) {
      if (!isInUse(error) || !(await isForkedWorker())) throw error;
      const reason = `${error.message}. Nodes under node:cluster or PM2 ${advice}`;
      if (clock.now() >= endsAt) throw changedError(error, { message: reason });
      if (isFirst) logger.warn('waiting for another process to stop', { waitMs: WAIT_MS, reason });
    }
    await new Promise<void>((resolve) => clock.schedule(RETRY_MS, resolve));
  }
}

function isInUse(error: unknown): error is RpcError {
  return error instanceof RpcError && error.code === 'ALREADY_EXISTS';
}

/**
 * Only a process with a channel to its parent loads `node:cluster`, because tests on virtual time
 * cannot wait for an import.
 */
async function isForkedWorker(): Promise<boolean> {
  return process.send !== undefined && (await isClusterWorker());
}

/** PM2 stops the old process after its `listen_timeout`: 3 s by default, and often 10 s. */
const WAIT_MS = 15_000;
const RETRY_MS = 500;
