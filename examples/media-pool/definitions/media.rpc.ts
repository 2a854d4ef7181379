import type { Service, Stream } from 'rpcnet';

export type Format = 'mp4' | 'mp3' | 'wav';

/** Each run of a conversion begins with `started`, and ends with the bytes of its result. */
export type Step = { kind: 'started'; worker: string } | { kind: 'progress'; done: number } | { kind: 'bytes'; bytes: Uint8Array };

/** What the workers offer. */
export interface MediaService extends Service {
  /** @idempotent */
  convert(format: Format, file: Stream<Uint8Array>): Stream<Step>;
}
