import type { int32, Json, Service, Stream } from '../../src/index.ts';

export interface Item {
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

/** Takes collections of what costs more in memory than on the wire, and holds on to what it gets. */
export interface VictimService extends Service {
  ping(): Promise<void>;
  text(value: string): Promise<void>;
  texts(value: string[]): Promise<void>;
  parts(value: Uint8Array[]): Promise<void>;
  items(value: Item[]): Promise<void>;
  sparse(value: Sparse[]): Promise<void>;
  keys(value: Set<bigint>): Promise<void>;
  records(value: Record<string, boolean>[]): Promise<void>;
  json(value: Json): Promise<void>;
  /** Keeps its request until the call is cancelled. */
  keep(value: Uint8Array[]): Promise<void>;
  /** Reads slowly. */
  upload(values: Stream<Uint8Array[]>): Promise<void>;
  download(bytes: int32): Promise<Uint8Array>;
  subscribe(): Stream<string>;
}
