import type { ListenOptions } from '../base/interfaces/transport.ts';

/** Whether other processes may listen on the port of a listener with these options. */
export async function isPortShared({
  exclusive,
  reusePort,
}: Pick<ListenOptions, 'exclusive' | 'reusePort'>): Promise<boolean> {
  return exclusive !== true && (reusePort === true || (await isClusterWorker()));
}

/**
 * Returns whether `node:cluster` has forked this process, as PM2's cluster mode does. Node.js then
 * shares the process's TCP ports with the other workers by default, even if it listens on port 0.
 */
export async function isClusterWorker(): Promise<boolean> {
  return (await import('node:cluster')).default.isWorker;
}
