import type { ListenOptions } from '../base/interfaces/transport.ts';

/** Whether other processes may listen on the port of a listener with these options. */
export async function isPortShared({
  exclusive,
  reusePort,
}: Pick<ListenOptions, 'exclusive' | 'reusePort'>): Promise<boolean> {
  return exclusive !== true && (reusePort === true || (await isClusterWorker()));
}

/**
 * Whether `node:cluster` has forked this process, as PM2's cluster mode does. Node.js then shares
 * its TCP ports by default, even port 0.
 */
export async function isClusterWorker(): Promise<boolean> {
  return (await import('node:cluster')).default.isWorker;
}
