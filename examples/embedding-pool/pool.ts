/** Starts a gateway in this process, and workers in others. */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { createDevelopmentCertificates, type Identity } from 'rpcnet';
import { joinCluster } from 'rpcnet/cluster';

export interface WorkerSettings {
  readonly nodeId: string;
  readonly identity: Identity;
  readonly seeds: string[];
  /** The size of a batch. */
  readonly maxItems: number;
}

const { ca, node } = await createDevelopmentCertificates();
const identity = { ...node, ca: ca.cert };

export const gateway = await joinCluster({ identity, nodeId: 'gateway' });

/** Resolves when the worker has loaded its model. It closes when it is disconnected. */
export async function startWorker(nodeId: string, maxItems: number): Promise<ChildProcess> {
  const worker = fork(new URL('./worker.ts', import.meta.url));
  worker.send({ nodeId, identity, seeds: [gateway.server.address ?? ''], maxItems } satisfies WorkerSettings);
  await once(worker, 'message', { signal: AbortSignal.timeout(120_000) });
  return worker;
}

/** A short text, which is different for each number. */
export function textOf(index: number): string {
  return `Where is ${['order', 'parcel', 'invoice', 'my ticket'][index % 4]} ${index}?`;
}
