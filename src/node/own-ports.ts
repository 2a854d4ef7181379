/**
 * Acquires the ports and the node id of a node that `joinCluster` starts. Other nodes and
 * Prometheus assume that an address belongs to one process, so a node does not share its ports, as
 * workers of `node:cluster` normally do.
 *
 * `pm2 reload` starts the new process before it stops the old one. So in a worker of
 * `node:cluster`, a port or node id that is in use may soon be free, and these functions wait for
 * it.
 */

import { changedError, RpcError } from '../base/errors/rpc-error.ts';
import { parseAddress } from '../base/util/address.ts';
import type { ClusterMembership } from '../cluster/cluster-membership.ts';
import type { ClusterOptions } from '../cluster/settings/options.ts';
import type { AdminPort } from '../observability/monitoring/admin-port.ts';
import { isClusterWorker } from '../transports/shared-port.ts';
import type { Server } from './server.ts';

/**
 * Listens on a port that is not shared with other processes, unless the program sets `reusePort`
 * together with a fixed port number.
 * @throws RpcError as `Server.listen`
 */
export function listenOnOwnPort(server: Server, address: string): Promise<string> {
  const isExclusive = !server.settings.reusePort || parseAddress(address)?.port === 0;
  const advice = 'cannot share a port: leave out the option listen, or give it port 0 or another port in each process';
  return waitWhileInUse(server, () => server.openPort(address, { exclusive: isExclusive }), advice);
}

/**
 * Joins the cluster under a node id that no live node is using.
 * @throws RpcError as `Server.enableCluster`
 */
export function joinUnderOwnName(server: Server, options: ClusterOptions): Promise<ClusterMembership> {
  const advice =
    'cannot share a nodeId or gossipAddress: leave the option out, or give it another value in each process';
  return waitWhileInUse(server, () => server.enableCluster(options), advice);
}

/**
 * Opens an admin port that is not shared with other processes. If the port is in use and this
 * process is a worker of `node:cluster`, returns undefined and keeps retrying in the background.
 * That is not an error, because all workers inherit the same `RPCNET_ADMIN`, and calls do not
 * depend on the admin port.
 * @throws RpcError as `Server.enableAdmin`
 */
export async function openOwnAdminPort(server: Server, address: string): Promise<AdminPort | undefined> {
  const { clock, logger } = server.runtime;
  const openPort = (): Promise<AdminPort> => server.openAdminPort({ address }, { exclusive: true });
  try {
    return await openPort();
  } catch (error) {
    if (!isInUse(error) || !(await isForkedWorker())) throw error;
  }
  logger.warn(
    'the admin port is in use, so this node has no probes or metrics until it is free. ' +
      'Nodes under node:cluster or PM2 cannot share it: give admin or RPCNET_ADMIN port 0, or another port in each process',
    { address },
  );
  const retryOpen = (): void => {
    openPort().catch((error: unknown) => {
      // The retries end when the server closes, or when the program has opened an admin port
      // itself.
      if (isInUse(error) && server.adminAddress === undefined)
        clock.schedule(RETRY_INTERVAL_MS, retryOpen, { unref: true });
    });
  };
  clock.schedule(RETRY_INTERVAL_MS, retryOpen, { unref: true });
  return undefined;
}

/**
 * In a worker of `node:cluster`, repeats `attempt` for {@link IN_USE_WAIT_MS} while it fails with
 * `ALREADY_EXISTS`.
 */
async function waitWhileInUse<T>(
  { runtime: { clock, logger } }: Server,
  attempt: () => Promise<T>,
  advice: string,
): Promise<T> {
  const endsAt = clock.now() + IN_USE_WAIT_MS;
  for (let isFirstAttempt = true; ; isFirstAttempt = false) {
    try {
      return await attempt();
    } catch (error) {
      if (!isInUse(error) || !(await isForkedWorker())) throw error;
      const reason = `${error.message}. Nodes under node:cluster or PM2 ${advice}`;
      if (clock.now() >= endsAt) throw changedError(error, { message: reason });
      if (isFirstAttempt) logger.warn('waiting for another process to stop', { waitMs: IN_USE_WAIT_MS, reason });
    }
    await new Promise<void>((resolve) => clock.schedule(RETRY_INTERVAL_MS, resolve));
  }
}

function isInUse(error: unknown): error is RpcError {
  return error instanceof RpcError && error.code === 'ALREADY_EXISTS';
}

/**
 * Returns whether this process is a worker of `node:cluster`. The module is imported only if the
 * process has an IPC channel to its parent, because tests that run on virtual time cannot wait for
 * an import.
 */
async function isForkedWorker(): Promise<boolean> {
  return process.send !== undefined && (await isClusterWorker());
}

/**
 * How long to wait for the old process to release a port or node id. PM2 stops the old process
 * after its `listen_timeout`, which is 3 s by default and is often set to 10 s.
 */
const IN_USE_WAIT_MS = 15_000;
const RETRY_INTERVAL_MS = 500;
