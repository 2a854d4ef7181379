import type { Service, Stream } from 'rpcnet';

export type Output = 'mp4' | 'mp3' | 'svg';

export type Progress = { kind: 'started'; worker: string } | { kind: 'progress'; done: number } | { kind: 'finished'; name: string };

/** The upload is neither a video nor a sound. */
export type JobError = { reason: string };

/** What the page calls. */
export interface JobsService extends Service<JobError> {
  run(output: Output, file: Stream<Uint8Array>): Stream<Progress>;
  /** @safe */
  result(name: string): Stream<Uint8Array>;
}
