/**
 * Works out who calls whom, by matching the calls that nodes have served with the calls that other
 * nodes have made.
 */

import { anyMethodOf } from '../../cluster/admin/admin-protocol.ts';
import { serviceOf } from '../../rpc/reflection.ts';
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
export function originsOf(responsive: readonly NodeActivity[], made: readonly OutgoingRate[]): readonly CallOrigin[] {
  const servedCalls = responsive.flatMap(({ served }) => served);
  const servingNodes = new Map(
    responsive.flatMap((activity) => activity.served.map(({ nodeId }) => [nodeId, activity])),
  );
  // A node can have made calls on behalf of others only if it served a call in the same period.
  const isNested = ({ from, seconds }: OutgoingRate): boolean => {
    const caller = servingNodes.get(from);
    return caller !== undefined && (caller.idleSeconds < seconds || caller.served.some(({ inFlight }) => inFlight > 0));
  };
  const outsideShares = unexplainedShares(servedCalls, made);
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
        rest:
          servedCount -
          sumOf(knownCallerRates, ({ callsPerSecond, inFlight }) => callsPerSecond * calls.seconds + inFlight),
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
