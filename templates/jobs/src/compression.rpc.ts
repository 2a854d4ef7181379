import type { Service, Stream } from 'rpcnet';

/** Redis keeps every step, so the result itself goes to the shared folder. `done` runs from 0 to 1. */
export type Step = { kind: 'progress'; worker: string; done: number } | { kind: 'finished'; bytes: number; compressedBytes: number };

/** The page shows `reason` to the user. The error's code decides whether it offers Retry: see page/job-list.ts. */
export type CompressionError = { reason: string };

/** What the workers offer. The gateway runs it as jobs. */
export interface CompressionService extends Service<CompressionError> {
  /** Compresses a file with gzip, and charges its size to the quota. @idempotent */
  compress(file: Stream<Uint8Array>): Stream<Step>;
}
