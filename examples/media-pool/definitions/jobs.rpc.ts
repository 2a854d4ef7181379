import type { Service, Stream } from 'rpcnet';

export type Output = 'mp4' | 'mp3' | 'svg';

export type Progress = { kind: 'started'; worker: string } | { kind: 'progress'; done: number } | { kind: 'finished'; name: string };

/** What the page calls. */
export interface JobsService extends Service {
  run(output: Output, file: Stream<Uint8Array>): Stream<Progress>;
  /** @safe */
  result(name: string): Stream<Uint8Array>;
}
