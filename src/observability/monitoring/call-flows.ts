/**
 * Works out who calls whom, by matching the calls that nodes have served with the calls that other
 * nodes have made.
 */

import { anyMethodOf } from '../../cluster/admin/admin-protocol.ts';
import { serviceOf } from '../../rpc/services/reflection.ts';
import {
  faultShareOf,
  groupBy,
  keyOf,
  type OutgoingRate,
  type Period,
  periodOf,
  perSecond,
  type ServedCalls,
  sumOf,
} from './call-rates.ts';
import type { NodeActivity } from './node-activity.ts';

/** Calls from one node to another, or from one role to another. */
export interface Flow {
  /** The calling node or role. Empty for calls from outside the cluster. */
  readonly from: string;
  readonly to: string;
  readonly callsPerSecond: number;
  readonly inFlight: number;
  /** The share of the calls that failed, from 0 to 1. */
  readonly failedShare: number;
  /** The share of the calls that failed through the server's fault, from 0 to 1. */
  readonly faultShare: number;
  readonly period: Period | undefined;
}

/** The calls of one method from one node, or from outside the cluster, to another node. */
type FlowPart = Omit<OutgoingRate, 'method'>;

/** Describes where the calls that one node served for one method came from. */
interface CallOrigin {
  readonly calls: ServedCalls;
  /** The share of the calls that came from outside the cluster. */
  readonly outsideShare: number;
  /**
   * The share of the calls that were not made on behalf of another call. Such a call comes from
   * outside the cluster, or from a node that serves no calls itself.
   */
  readonly enteringShare: number;
}

/** Returns the origin of the calls that each node served for each method. */
export function originsOf(
  responsive: readonly NodeActivity[],
  callers: readonly NodeActivity[],
): readonly CallOrigin[] {
  const made = callers.flatMap((caller) => caller.made);
  const servedCalls = responsive.flatMap(({ served }) => served);
  const servingNodes = new Map(
    responsive.flatMap((activity) => activity.served.map(({ nodeId }) => [nodeId, activity])),
  );
  // A node can have made calls on behalf of others only if it served a call in the same period.
  const isNested = ({ from, seconds }: OutgoingRate): boolean => {
    const caller = servingNodes.get(from);
    return caller !== undefined && (caller.idleSeconds < seconds || caller.served.some(({ inFlight }) => inFlight > 0));
  };
  const outsideShares = withoutEarlyCalls(unexplainedShares(servedCalls, made), callers);
  const enteringShares = unexplainedShares(servedCalls, made.filter(isNested));
  return servedCalls.map((calls) => ({
    calls,
    outsideShare: outsideShares.get(calls) ?? 0,
    enteringShare: enteringShares.get(calls) ?? 0,
  }));
}

/**
 * Finds the served calls that have no known caller. For each entry of `servedCalls`, subtracts the
 * matching calls in `outgoingRates`, and returns the remainder as a share of the entry's calls. For
 * example, if a node served 100 calls and the callers report 60, the share is 0.4.
 *
 * Nodes report at different moments, so the counts of callers and servers never match exactly. A
 * remainder therefore counts only if it exceeds the statistical noise. Either the sum over all
 * nodes that serve the method must exceed the noise, or a single node's remainder must exceed it by
 * a wide margin.
 */
function unexplainedShares(
  servedCalls: readonly ServedCalls[],
  outgoingRates: readonly OutgoingRate[],
): ReadonlyMap<ServedCalls, number> {
  const ratesByTarget = groupBy(outgoingRates, keyOf);
  const calledMethods = new Set(outgoingRates.map(({ method }) => method));
  const shares = new Map<ServedCalls, number>();
  for (const [name, replicas] of groupBy(servedCalls, ({ method }) => method)) {
    const methods = [name, anyMethodOf(serviceOf(name))];
    const callCountsPerReplica = replicas.map((calls) => {
      const knownCallerRates = methods.flatMap(
        (method) => ratesByTarget.get(keyOf({ to: calls.nodeId, method })) ?? [],
      );
      const servedCount = calls.count + calls.inFlight;
      return {
        calls,
        served: servedCount,
        rest: servedCount - sumOf(knownCallerRates, (made) => explainedCount(calls, made)),
      };
    });
    const noiseThreshold = Math.max(
      MIN_UNEXPLAINED_SHARE * sumOf(callCountsPerReplica, ({ served }) => served),
      Math.sqrt(sumOf(replicas, ({ count }) => count)),
    );
    const hasUnexplainedCalls =
      !methods.some((method) => calledMethods.has(method)) ||
      sumOf(callCountsPerReplica, ({ rest }) => rest) > noiseThreshold;
    for (const { calls, served, rest } of callCountsPerReplica)
      if (rest > MIN_UNEXPLAINED_SHARE * served && (hasUnexplainedCalls || rest > 3 * Math.sqrt(served)))
        shares.set(calls, rest / served);
  }
  return shares;
}

/**
 * Reduces the unexplained shares by the calls that new nodes began before their first reports. Only
 * their service is known, so any of its workers may have served them.
 */
function withoutEarlyCalls(
  shares: ReadonlyMap<ServedCalls, number>,
  callers: readonly NodeActivity[],
): ReadonlyMap<ServedCalls, number> {
  // A worker may report a call one round after its caller, so the caller's shortest period is
  // allowed as a margin.
  const earlyCalls = callers.flatMap(({ earlyCalls = [], seconds }) =>
    earlyCalls.map((calls) => ({ ...calls, ageSeconds: calls.ageSeconds - seconds })),
  );
  const earlyCallsByService = groupBy(earlyCalls, ({ service }) => service);
  const reducedShares = new Map<ServedCalls, number>();
  for (const [service, parts] of groupBy([...shares], ([calls]) => serviceOf(calls.method))) {
    const periodSeconds = parts.reduce((longest, [calls]) => Math.max(longest, calls.seconds), 0);
    const recentCalls = earlyCallsByService.get(service)?.filter(({ ageSeconds }) => ageSeconds <= periodSeconds);
    const earlyCount = sumOf(recentCalls ?? [], ({ count }) => count);
    const unexplainedCount = sumOf(parts, ([calls, share]) => share * (calls.count + calls.inFlight));
    const remainingShare = 1 - earlyCount / unexplainedCount;
    if (remainingShare <= MIN_UNEXPLAINED_SHARE) continue;
    for (const [calls, share] of parts) reducedShares.set(calls, share * remainingShare);
  }
  return reducedShares;
}

/**
 * Returns how many of the served calls a caller accounts for. The caller's rate can be an average
 * over minutes in which a new worker did not exist yet. All of its calls then fall into the shorter
 * time of that worker.
 */
function explainedCount(served: ServedCalls, made: OutgoingRate): number {
  const seconds = served.isCutShort ? Math.max(served.seconds, made.seconds) : served.seconds;
  return made.callsPerSecond * seconds + made.inFlight;
}

export function scaledCalls(calls: ServedCalls, share: number): ServedCalls {
  const durations = calls.durations.map(({ ms, count }) => ({ ms, count: share * count }));
  return {
    ...calls,
    count: share * calls.count,
    failed: share * calls.failed,
    faults: share * calls.faults,
    inFlight: Math.round(share * calls.inFlight),
    durations,
  };
}

/** Returns the part of the served calls that came from outside the cluster. */
export function flowFromOutside({ calls, outsideShare }: CallOrigin): FlowPart {
  return {
    from: '',
    to: calls.nodeId,
    seconds: calls.seconds,
    callsPerSecond: outsideShare * perSecond([calls], 'count'),
    inFlight: Math.round(outsideShare * calls.inFlight),
    failedShare: calls.count === 0 ? 0 : calls.failed / calls.count,
    faultShare: faultShareOf([calls]),
  };
}

/**
 * Merges the flows of all methods into one flow for each pair of caller and callee. `endOf` maps a
 * node id to the node, role or group under which the node is shown.
 */
export function mergedFlows(parts: readonly FlowPart[], endOf: (nodeId: string) => string): readonly Flow[] {
  const flowsByPair = groupBy(
    parts.filter(({ callsPerSecond, inFlight }) => callsPerSecond + inFlight > 0),
    ({ from, to }) => `${endOf(from)}\n${endOf(to)}`,
  );
  return [...flowsByPair].map(([pair, flows]) => {
    const [fromEndpoint, toEndpoint] = pair.split('\n') as [string, string];
    const callsPerSecond = sumOf(flows, (flow) => flow.callsPerSecond);
    const meanOf = (share: 'failedShare' | 'faultShare'): number =>
      callsPerSecond === 0 ? 0 : sumOf(flows, (flow) => flow.callsPerSecond * flow[share]) / callsPerSecond;
    return {
      from: fromEndpoint,
      to: toEndpoint,
      callsPerSecond,
      inFlight: sumOf(flows, (flow) => flow.inFlight),
      failedShare: meanOf('failedShare'),
      faultShare: meanOf('faultShare'),
      period: periodOf(flows.map((flow) => (flow.callsPerSecond > 0 ? flow.seconds : 0))),
    };
  });
}

const MIN_UNEXPLAINED_SHARE = 0.1;
