import type { int32, int64, Json, Service, Stream } from '../../src/index.ts';

export interface Item {
  name?: string;
  inner?: Item;
}

/** Takes collections of everything that costs more in memory than on the wire. */
export interface VictimService extends Service {
  text(value: string): Promise<void>;
  texts(value: string[]): Promise<void>;
  flags(value: boolean[]): Promise<void>;
  mixed(value: (string | number | boolean)[]): Promise<void>;
  longs(value: int64[]): Promise<void>;
  bigints(value: bigint[]): Promise<void>;
  dates(value: Date[]): Promise<void>;
  parts(value: Uint8Array[]): Promise<void>;
  items(value: Item[]): Promise<void>;
  rows(value: number[][]): Promise<void>;
  pairs(value: [boolean, boolean][]): Promise<void>;
  sets(value: Set<string>[]): Promise<void>;
  integers(value: Set<int32>): Promise<void>;
  keys(value: Set<bigint>): Promise<void>;
  records(value: Record<string, boolean>[]): Promise<void>;
  json(value: Json): Promise<void>;
  /** Keeps its request until the call is cancelled. */
  keep(value: Uint8Array[]): Promise<void>;
  upload(values: Stream<Uint8Array[]>): Promise<void>;
  download(bytes: int32): Promise<Uint8Array>;
  subscribe(): Stream<string>;
}
