// What each library implements for the table `containers`.
import type { BenchIdentity } from '../shared/contender.ts';

export type Library = 'rpcnet-quic' | 'rpcnet-tls' | 'grpc-js';

export interface HostSettings {
  readonly library: Library;
  readonly identity: BenchIdentity;
  /** The host's own address, which is also its node id. */
  readonly address: string;
  readonly workers: readonly string[];
}

export interface Item {
  readonly number: number;
  readonly nodeId: string;
}

export interface Caller {
  /** Counts from 0, a hundred times a second, and continues on another worker if its own dies. */
  count(): AsyncIterableIterator<Item>;
  /** Makes a call that is not idempotent, and to which the worker never responds. */
  wait(worker: string): Promise<unknown>;
}

/** A monotonic time that all processes of the machine share. */
export function machineTimeMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}
