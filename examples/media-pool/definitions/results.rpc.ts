import type { Service, Stream } from 'rpcnet';

/** What the gateway itself offers, so that a download does not wait for a free worker. */
export interface ResultsService extends Service {
  /** Downloads the result of a job. @safe */
  download(id: string): Stream<Uint8Array>;
}
