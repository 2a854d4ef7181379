import type { Service, Stream, uint32 } from 'rpcnet';

export type Output = 'mp4' | 'mp3' | 'svg';

export interface Settings {
  output: Output;
  /** Converts only the beginning of the file. @min 1 @max 3600 */
  seconds?: uint32;
}

export type Progress = { kind: 'started'; worker: string } | { kind: 'progress'; done: number } | { kind: 'finished'; name: string };

/** The upload is neither a video nor a sound. */
export type JobError = { reason: string };

/** What the page calls. */
export interface JobsService extends Service<JobError> {
  /** Stores an upload, and returns the name of its job. */
  upload(settings: Settings, file: Stream<Uint8Array>): Promise<string>;
  /** Converts the upload of a job. Each call begins again, so a page can resume this stream. @idempotent */
  convert(job: string): Stream<Progress>;
  /** Uploads and converts in one request, for curl. An upload cannot resume. */
  run(output: Output, file: Stream<Uint8Array>): Stream<Progress>;
  /** Downloads a result. The gateway tells the browser to name the file `saveAs`. @safe */
  result(name: string, saveAs?: string): Stream<Uint8Array>;
}
