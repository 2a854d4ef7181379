import type { Service, Stream, uint32 } from 'rpcnet';

export type Output = 'mp4' | 'mp3' | 'svg';

export interface Settings {
  /** The result is named after this. */
  name: string;
  output: Output;
  /** Converts only the beginning of the file. @min 1 @max 3600 */
  seconds?: uint32;
}

/** Redis keeps every step, so the last one holds only the storage key of the result. */
export type Step = { kind: 'progress'; worker: string; done: number } | { kind: 'finished'; key: string; saveAs: string };

/** The upload cannot be converted. */
export type MediaError = { reason: string };

/** What the workers offer. The gateway runs it as jobs. */
export interface MediaService extends Service<MediaError> {
  /** @idempotent */
  convert(settings: Settings, file: Stream<Uint8Array>): Stream<Step>;
}
