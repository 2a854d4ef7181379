/**
 * The ports of `joinCluster`. Other nodes and Prometheus take an address for one process, so a node does not share its ports as other
 * workers of `node:cluster` do.
 *
 * `pm2 reload` starts a process before it stops the old one. So in such a worker, a port that is in use may soon be free.
 */
import { changedError, RpcError } from '../errors/rpc-error.ts';
import type { AdminPort } from '../monitoring/admin-port.ts';
import { isClusterWorker } from '../transports/shared-port.ts';
import { parseAddress } from '../util/address.ts';
import { Deferred } from '../util/wait.ts';
import type { Server } from './server.ts';

/**
 * Listens on a port that no other process has, unless the program asks for `reusePort` on a fixed one. A worker of `node:cluster` waits
 * {@link PORT_WAIT_MS} for a port that is in use.
 * @throws RpcError as `Server.listen`
 */
export async function listenOnOwnPort(server: Server, address: string): Promise<void> {
  const { clock, logger } = server.runtime;
  const exclusive = !server.settings.reusePort || parseAddress(address)?.port === 0;
  const endsAt = clock.now() + PORT_WAIT_MS;
  for (let attempt = 1; ; attempt += 1) {
    try {
      await server.openPort(address, { exclusive });
      return;
    } catch (error) {
      if (!isInUse(error) || !(await isForkedWorker())) throw error;
      const advice =
        'Nodes under node:cluster or PM2 cannot share a port: leave out the option listen, or give it port 0 or another port in each process';
      if (clock.now() >= endsAt) throw changedError(error, { message: `The port of ${address} is in use. ${advice}` });
      if (attempt === 1) logger.warn(`the port is in use, waiting for it. ${advice}`, { address, waitMs: PORT_WAIT_MS });
    }
    const paused = new Deferred<void>();
    clock.schedule(RETRY_MS, () => paused.resolve());
    await paused.promise;
  }
}

/**
 * Opens an admin port that no other process has. If it is in use, a worker of `node:cluster` gets undefined, and the port opens when it is
 * free: calls do not depend on it, and all workers inherit the same `RPCNET_ADMIN`.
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

function isInUse(error: unknown): error is RpcError {
  return error instanceof RpcError && error.code === 'ALREADY_EXISTS';
}

/** Only a process with a channel to its parent loads `node:cluster`, because tests on virtual time cannot wait for an import. */
async function isForkedWorker(): Promise<boolean> {
  return process.send !== undefined && (await isClusterWorker());
}

/** PM2 stops the old process after 3 s by default. It also gives up on a process that keeps failing within a second of its start. */
const PORT_WAIT_MS = 5_000;
const RETRY_MS = 250;
