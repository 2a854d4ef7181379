import type { Service, Stream, uint32 } from 'rpcnet';

export interface ShopService extends Service {
  /** Returns the size of the file. @idempotent */
  store(name: string, file: Stream<Uint8Array>): Promise<uint32>;
  /** @safe */
  load(name: string): Stream<Uint8Array>;
}
