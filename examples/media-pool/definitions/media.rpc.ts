import type { Service, Stream, uint32 } from 'rpcnet';

export type Format = 'mp4' | 'mp3' | 'wav';

export interface Target {
  format: Format;
  /** Converts only the beginning of the file. */
  seconds?: uint32;
}

/** Each run of a conversion begins with `started`, and ends with the bytes of its result. */
export type Step = { kind: 'started'; worker: string } | { kind: 'progress'; done: number } | { kind: 'bytes'; bytes: Uint8Array };

/** What the workers offer. */
export interface MediaService extends Service {
  /** @idempotent */
  convert(target: Target, file: Stream<Uint8Array>): Stream<Step>;
}
