import {
  type CallReport,
  LAST_SHORT_BOUND_MS,
  type MadeCalls,
  type MethodReport,
} from '../../cluster/admin/admin-protocol.ts';
import { MODEL_SERVICE } from '../../cluster/admin/model-tags.ts';
import type { DurationBucket } from '../../rpc/meters/call-meter.ts';
import { serviceOf } from '../../rpc/reflection.ts';

/** How often something is called, and how that goes. */
export interface Rate {
  readonly callsPerSecond: number;
  /** From 0 to 1. */
  readonly failedShare: number;
  /** Half of the calls took at most about so long; 0 without calls. */
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly inFlight: number;
}

/** The calls of a method at a node, between two reports. */
export interface CallRate extends Rate {
  readonly method: string;
  readonly nodeId: string;
}

/** The calls of a method that a node served between two reports. */
export interface ServedCalls {
  readonly method: string;
  readonly nodeId: string;
  readonly seconds: number;
  readonly count: number;
  readonly failed: number;
  /**
   * The failures that point to the server, such as `INTERNAL`, and not to the request, such as
   * `NOT_FOUND`.
   */
  readonly faults: number;
  readonly durations: readonly SimilarCalls[];
  readonly inFlight: number;
}

/** Calls that took about `ms` each. */
interface SimilarCalls {
  readonly ms: number;
  readonly count: number;
}

/** What a node served between two of its reports. Methods without a call are left out. */
export function servedBetween(before: CallReport, after: CallReport): readonly ServedCalls[] {
  const methodsBefore = new Map(before.methods.map((method) => [method.name, method]));
  return after.methods.flatMap((method) => {
    const earlier = methodsBefore.get(method.name);
    const durations = newDurations(earlier, method);
    const count = durations.reduce((sum, bucket) => sum + bucket.count, 0);
    if (count === 0 && method.active === 0) return [];
    const seconds = (after.atMs - before.atMs) / 1_000;
    const failed = method.failed - (earlier?.failed ?? 0);
    const faults = faultsOf(method.name, method) - faultsOf(method.name, earlier);
    return [
      { method: method.name, nodeId: after.nodeId, seconds, count, failed, faults, durations, inFlight: method.active },
    ];
  });
}

/** Calls of one method from one node to another. */
export interface MadeRate extends Pick<Rate, 'callsPerSecond' | 'inFlight' | 'failedShare'> {
  readonly from: string;
  readonly to: string;
  readonly method: string;
  readonly faultShare: number;
}

/** The calls that a node made between two of its reports. */
export function madeBetween(first: CallReport, last: CallReport): readonly MadeRate[] {
  const ms = last.atMs - first.atMs;
  const earlier = new Map(first.made.map((calls) => [keyOf(calls), calls]));
  return last.made.flatMap((calls) => {
    const { to, method, active: inFlight } = calls;
    const before = earlier.get(keyOf(calls));
    const count = calls.count - (before?.count ?? 0);
    if (count === 0 && inFlight === 0) return [];
    const failedShare = count === 0 ? 0 : (calls.failed - (before?.failed ?? 0)) / count;
    const faultShare = count === 0 ? 0 : (faultsOf(method, calls) - faultsOf(method, before)) / count;
    return [
      {
        from: last.nodeId,
        to,
        method,
        callsPerSecond: count === 0 ? 0 : (1_000 * count) / ms,
        inFlight,
        failedShare,
        faultShare,
      },
    ];
  });
}

/**
 * Every failed run of a model server is a fault, whatever its code. So is every failure at a node
 * that does not tell them apart.
 */
function faultsOf(method: string, counts: Pick<MadeCalls, 'failed' | 'faults'> | undefined): number {
  return (serviceOf(method) === MODEL_SERVICE ? counts?.failed : (counts?.faults ?? counts?.failed)) ?? 0;
}

/** The share of the calls that ended with a fault, from 0 to 1. */
export function faultShareOf(calls: readonly ServedCalls[]): number {
  const count = sumOf(calls, (served) => served.count);
  return count === 0 ? 0 : sumOf(calls, ({ faults }) => faults) / count;
}

export function keyOf({ to, method }: Pick<MadeCalls, 'to' | 'method'>): string {
  return `${to}\n${method}`;
}

/** The rate of several calls together. */
export function rateOf(calls: readonly ServedCalls[]): Rate {
  const sum = (valueIn: (served: ServedCalls) => number): number =>
    calls.reduce((total, served) => total + valueIn(served), 0);
  const count = sum((served) => served.count);
  const durations = calls.flatMap((served) => served.durations).sort((a, b) => a.ms - b.ms);
  return {
    callsPerSecond: sum((served) => (served.count === 0 ? 0 : served.count / served.seconds)),
    failedShare: count === 0 ? 0 : sum(({ failed }) => failed) / count,
    p50Ms: percentile(durations, 0.5 * count),
    p99Ms: percentile(durations, 0.99 * count),
    inFlight: sum(({ inFlight }) => inFlight),
  };
}

/**
 * The rate of each method that a node served between two of its reports. `correct` adds what other
 * nodes know of the calls.
 */
export function ratesBetween(
  before: CallReport,
  after: CallReport,
  correct = (calls: ServedCalls): ServedCalls => calls,
): readonly CallRate[] {
  return servedBetween(before, after)
    .map(correct)
    .map((served) => ({ method: served.method, nodeId: served.nodeId, ...rateOf([served]) }));
}

/**
 * The calls that ended since. Each bucket stands for the mean of its calls, or for its bound if
 * their total time is unknown.
 */
function newDurations(before: MethodReport | undefined, after: MethodReport): readonly SimilarCalls[] {
  const buckets = new Map<number, { readonly count: number; readonly sumMs: number }>();
  const add = ({ upToMs, count, sumMs = count * upToMs }: DurationBucket, sign: number): void => {
    const known = buckets.get(upToMs) ?? { count: 0, sumMs: 0 };
    buckets.set(upToMs, { count: known.count + sign * count, sumMs: known.sumMs + sign * sumMs });
  };
  for (const bucket of allBuckets(after)) add(bucket, 1);
  for (const bucket of before ? allBuckets(before) : []) add(bucket, -1);
  return [...buckets.values()].flatMap(({ count, sumMs }) => (count > 0 ? [{ ms: sumMs / count, count }] : []));
}

/** Long calls are in both lists, so they are taken out of the first one. */
function allBuckets({ durations, longDurations = [] }: MethodReport): readonly DurationBucket[] {
  return [
    ...durations,
    ...longDurations,
    { upToMs: LAST_SHORT_BOUND_MS, count: -sumOf(longDurations, ({ count }) => count) },
  ];
}

function percentile(durations: readonly SimilarCalls[], rank: number): number {
  let seen = 0;
  for (const { ms, count } of durations) {
    seen += count;
    if (seen >= rank) return Number(ms.toPrecision(3));
  }
  return 0;
}

export function sumOf<T>(items: readonly T[], valueIn: (item: T) => number): number {
  return items.reduce((sum, item) => sum + valueIn(item), 0);
}

export function groupBy<T>(items: readonly T[], groupOf: (item: T) => string): ReadonlyMap<string, readonly T[]> {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    const key = groupOf(item);
    const group = groups.get(key);
    if (group === undefined) groups.set(key, [item]);
    else group.push(item);
  }
  return groups;
}
