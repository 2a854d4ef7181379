import { RpcError } from 'rpcnet';
import type { ClusterMembership } from 'rpcnet/cluster';

/** Runs a program. An `RpcError` becomes one line on standard error and exit status 1; any other error is a bug and shows its stack. */
export async function runProgram(main: () => Promise<void>): Promise<void> {
  try {
    await main();
  } catch (error) {
    if (!(error instanceof RpcError)) throw error;
    console.error(`❌ ${error.message}`);
    process.exitCode = 1;
  }
}

/** Awaits something that depends on a setting. If it fails, the error starts with the setting and its value. */
export async function blaming<T>(setting: string, promise: Promise<T>): Promise<T> {
  try {
    return await promise;
  } catch (error) {
    if (!(error instanceof RpcError)) throw error;
    throw new RpcError(error.code, `${setting}: ${error.message}`, { cause: error });
  }
}

/** Prints what happens to the nodes of the cluster. */
export function reportNodes(cluster: ClusterMembership): void {
  cluster.subscribe((event) => {
    if (event.kind === 'nodeJoined') console.log(`🤝 Node ${event.node.nodeId} joined`);
    if (event.kind === 'nodeRestarted') console.log(`🤝 Node ${event.node.nodeId} joined again`);
    if (event.kind === 'nodeRecovered') console.log(`🤝 Node ${event.node.nodeId} recovered`);
    if (event.kind === 'nodeLeft') console.log(`👋 Node ${event.node.nodeId} left`);
    if (event.kind === 'nodeFailed') console.log(`💀 Node ${event.node.nodeId} failed`);
  });
}

/** Aborts at Ctrl+C (SIGINT) or SIGTERM. Further signals are ignored, because npm repeats the Ctrl+C of the terminal. */
export function stopSignal(): AbortSignal {
  const controller = new AbortController();
  for (const name of ['SIGINT', 'SIGTERM'] as const) process.on(name, () => controller.abort());
  return controller.signal;
}

/** Resolves when the signal aborts. */
export function untilAborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) resolve();
    else signal.addEventListener('abort', () => resolve(), { once: true });
  });
}
