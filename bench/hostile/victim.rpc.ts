import type { int32, int64, Json, Service, Stream } from '../../src/index.ts';

export interface Item {
  name?: string;
  inner?: Item;
}

export interface Row {
  id: int32;
  name: string;
  score: number;
  tags: string[];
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

export interface Wide {
  f0: boolean;
  f1: boolean;
  f2: boolean;
  f3: boolean;
  f4: boolean;
  f5: boolean;
  f6: boolean;
  f7: boolean;
  f8: boolean;
  f9: boolean;
  f10: boolean;
  f11: boolean;
  f12: boolean;
  f13: boolean;
  f14: boolean;
  f15: boolean;
  f16: boolean;
  f17: boolean;
  f18: boolean;
  f19: boolean;
  f20: boolean;
  f21: boolean;
  f22: boolean;
  f23: boolean;
  f24: boolean;
  f25: boolean;
  f26: boolean;
  f27: boolean;
  f28: boolean;
  f29: boolean;
  f30: boolean;
  f31: boolean;
  f32: boolean;
  f33: boolean;
  f34: boolean;
  f35: boolean;
  f36: boolean;
  f37: boolean;
  f38: boolean;
  f39: boolean;
  f40: boolean;
  f41: boolean;
  f42: boolean;
  f43: boolean;
  f44: boolean;
  f45: boolean;
  f46: boolean;
  f47: boolean;
  f48: boolean;
  f49: boolean;
  f50: boolean;
  f51: boolean;
  f52: boolean;
  f53: boolean;
  f54: boolean;
  f55: boolean;
  f56: boolean;
  f57: boolean;
  f58: boolean;
  f59: boolean;
  f60: boolean;
  f61: boolean;
  f62: boolean;
  f63: boolean;
  f64: boolean;
  f65: boolean;
  f66: boolean;
  f67: boolean;
  f68: boolean;
  f69: boolean;
  f70: boolean;
  f71: boolean;
  f72: boolean;
  f73: boolean;
  f74: boolean;
  f75: boolean;
  f76: boolean;
  f77: boolean;
  f78: boolean;
  f79: boolean;
  f80: boolean;
  f81: boolean;
  f82: boolean;
  f83: boolean;
  f84: boolean;
  f85: boolean;
  f86: boolean;
  f87: boolean;
  f88: boolean;
  f89: boolean;
  f90: boolean;
  f91: boolean;
  f92: boolean;
  f93: boolean;
  f94: boolean;
  f95: boolean;
  f96: boolean;
  f97: boolean;
  f98: boolean;
  f99: boolean;
  f100: boolean;
  f101: boolean;
  f102: boolean;
  f103: boolean;
  f104: boolean;
  f105: boolean;
  f106: boolean;
  f107: boolean;
  f108: boolean;
  f109: boolean;
  f110: boolean;
  f111: boolean;
  f112: boolean;
  f113: boolean;
  f114: boolean;
  f115: boolean;
  f116: boolean;
  f117: boolean;
  f118: boolean;
  f119: boolean;
  f120: boolean;
  f121: boolean;
  f122: boolean;
  f123: boolean;
  f124: boolean;
  f125: boolean;
  f126: boolean;
  f127: boolean;
  f128: boolean;
  f129: boolean;
}

/** @maxLength 1000 @pattern \S+@\S+ */
export type Quadratic = string;

/** @maxLength 200 @pattern \S+@\S+\.\S+ */
export type Cubic = string;

/** @maxLength 1000 @pattern \p{L}+@ */
export type Letters = string;

/** @pattern \w{1,64}@ */
export type Repeated = string;

/** @pattern \d{1,4}[ -]?\d{1,4}[ -]?\d{1,4}[ -]?\d{1,4}[ -]?\d{1,9}$ */
export type Phone = string;

/** @pattern ^(?:(?!.*--).)+$ */
export type WithoutDashes = string;

/** Takes collections of everything that costs more in memory than on the wire. */
export interface VictimService extends Service {
  text(value: string): Promise<void>;
  texts(value: string[]): Promise<void>;
  quadratic(value: Quadratic[]): Promise<void>;
  cubic(value: Cubic[]): Promise<void>;
  letters(value: Letters[]): Promise<void>;
  repeated(value: Repeated[]): Promise<void>;
  phones(value: Phone[]): Promise<void>;
  withoutDashes(value: WithoutDashes[]): Promise<void>;
  flags(value: boolean[]): Promise<void>;
  mixed(value: (string | number | boolean)[]): Promise<void>;
  longs(value: int64[]): Promise<void>;
  bigints(value: bigint[]): Promise<void>;
  dates(value: Date[]): Promise<void>;
  parts(value: Uint8Array[]): Promise<void>;
  items(value: Item[]): Promise<void>;
  sparse(value: Sparse[]): Promise<void>;
  wide(value: Wide[]): Promise<void>;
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
  /** Reads one message, and keeps it until the call is cancelled. */
  keepFirst(values: Stream<Uint8Array[]>): Promise<void>;
  download(bytes: int32): Promise<Uint8Array>;
  recite(length: int32): Promise<string>;
  /** Answers with the same megabyte after half a second. */
  fetch(): Promise<Uint8Array>;
  /** Sends that megabyte to all its readers at the same moment. */
  broadcast(): Stream<Uint8Array>;
  /** Answers with the first rows of a table, at the next tenth of a second. */
  list(count: int32): Promise<Row[]>;
  /** These compute for a quarter of a millisecond after an `await`, for each request or item. */
  compute(): Promise<void>;
  consume(values: Stream<boolean>): Promise<void>;
  produce(): Stream<boolean>;
  count(): Stream<int32>;
  subscribe(): Stream<string>;
}
