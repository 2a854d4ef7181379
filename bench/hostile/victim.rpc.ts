import type { int32, int64, Json, Service, Stream } from '../../src/index.ts';

export interface Item {
  name?: string;
  inner?: Item;
}

export interface Sparse {
  f0?: boolean;
  f1?: boolean;
  f2?: boolean;
  f3?: boolean;
  f4?: boolean;
  f5?: boolean;
  f6?: boolean;
  f7?: boolean;
  f8?: boolean;
  f9?: boolean;
  f10?: boolean;
  f11?: boolean;
  f12?: boolean;
  f13?: boolean;
  f14?: boolean;
  f15?: boolean;
  f16?: boolean;
  f17?: boolean;
  f18?: boolean;
  f19?: boolean;
  f20?: boolean;
  f21?: boolean;
  f22?: boolean;
  f23?: boolean;
  f24?: boolean;
  f25?: boolean;
  f26?: boolean;
  f27?: boolean;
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
  sparse(value: Sparse[]): Promise<void>;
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
