import type { Service, Stream } from '../../../../src/index.ts';

export interface Settings {
  format: string;
}

export interface MediaService extends Service {
  /** @idempotent */
  convert(settings: Settings, note: string | undefined, file: Stream<Uint8Array>): Stream<string>;
  /** @maxLength name 5 */
  store(name: string, lines: Stream<string>): Promise<string>;
}
