import type { CallReport, MadeCalls, NodeStatus, ServiceReport } from '../../cluster/admin/admin-protocol.ts';
import { isModelRow, MODEL_SERVICE, PATH_TAG } from '../../cluster/admin/model-tags.ts';
import { CAPACITY_TAG_PREFIX, capacityIn } from '../../cluster/admin/service-readings.ts';
import { isActive } from '../../cluster/swim/node-info.ts';
import type { UsageTotals } from '../../rpc/meters/model-usage.ts';
import { serviceOf } from '../../rpc/reflection.ts';
import { groupBy, sumOf } from './call-rates.ts';

/** How full a service is, over all nodes. */
export interface ServiceRate {
  readonly name: string;
  /** The nodes whose slots and items are counted here. */
  readonly workers: number;
  readonly usedSlots: number;
  /** Without the slots of avoided workers. Absent without a limit. */
  readonly capacity?: number;
  readonly waitingCalls: number;
  /** The longest wait among the calls that wait now. */
  readonly longestWaitMs: number;
  /** The median time to the first item of the latest streams; absent if there were none. */
  readonly firstItemP50Ms?: number;
  readonly firstItemP99Ms?: number;
  readonly itemsPerSecond: number;
  /**
   * The share of a model's or a path's runs in which a server failed, from 0 to 1. Absent if no run
   * ended.
   */
  readonly failedShare?: number;
  /**
   * The share of a model's or a path's requests that failed for the client too. Absent if no
   * request ended.
   */
  readonly failedRequestShare?: number;
}

/** A service at one node, between two reports. `usage` has only what ended between them. */
export interface NodeService extends Omit<ServiceReport, 'items'> {
  readonly itemsPerSecond: number;
  /** The node reports no services, so `usedSlots` lacks the calls that began before it counted. */
  readonly isPartial?: true;
}

/**
 * What a node did for each service between two of its reports. Of a node that reports no services,
 * only the running calls are known.
 */
export function servicesBetween(before: CallReport, after: CallReport): readonly NodeService[] {
  if (after.services === undefined)
    return [...groupBy(after.methods, ({ name }) => serviceOf(name))].map(([name, methods]) =>
      onlyRunning(
        name,
        sumOf(methods, ({ active }) => active),
      ),
    );
  const earlier = new Map(before.services?.map((service) => [service.name, service]));
  const seconds = (after.atMs - before.atMs) / 1_000;
  return after.services.map(({ items, usage, ...service }) => {
    const first = earlier.get(service.name);
    const count = items - (first?.items ?? 0);
    return {
      ...service,
      itemsPerSecond: count > 0 && seconds > 0 ? count / seconds : 0,
      ...(usage === undefined ? {} : { usage: usageBetween(first?.usage, usage) }),
    };
  });
}

function usageBetween(before: UsageTotals | undefined, after: UsageTotals): UsageTotals {
  const added = (name: keyof UsageTotals): number => Math.max(0, after[name] - (before?.[name] ?? 0));
  return {
    requests: added('requests'),
    failedRequests: added('failedRequests'),
    runs: added('runs'),
    failedRuns: added('failedRuns'),
  };
}

/**
 * The services of each active node, by node id. A node without an entry in `reported` may be too
 * busy to respond, so its tags and the calls that others have `made` to it stand in.
 */
export function servicesOfNodes(
  nodes: readonly NodeStatus[],
  reported: ReadonlyMap<string, readonly NodeService[]>,
  made: readonly CallsTo[],
): ReadonlyMap<string, readonly NodeService[]> {
  const callsTo = groupBy(made, ({ to }) => to);
  const active = nodes.filter(({ state }) => isActive(state));
  return new Map(
    active.map((node) => {
      const calls = groupBy(callsTo.get(node.nodeId) ?? [], ({ method }) => serviceOf(method));
      const services =
        reported.get(node.nodeId) ??
        [...new Set([...taggedServices(node), ...calls.keys()])].map((name) => onlyRunning(name, 0));
      const completed = services.map((service) =>
        withTaggedCapacity(withCallsTo(service, calls.get(service.name) ?? []), node),
      );
      return [node.nodeId, [...completed, ...pathRows(completed, node)]];
    }),
  );
}

type CallsTo = Pick<MadeCalls, 'to' | 'method' | 'active'>;

/** One rate for each name, sorted by name. */
export function serviceRates(ofNodes: ReadonlyMap<string, readonly NodeService[]>): readonly ServiceRate[] {
  const byName = groupBy(withoutAvoidedSlots(ofNodes), ({ name }) => name);
  return [...byName]
    .map(([name, parts]) => serviceRate(name, parts))
    .sort((a, b) => a.name.localeCompare(b.name, 'en'));
}

/** By the node id of each avoided worker: the nodes that avoid it, or whose outside callers do. */
export function avoidedWorkers(
  ofNodes: ReadonlyMap<string, readonly NodeService[]>,
): ReadonlyMap<string, readonly string[]> {
  const pairs = [...ofNodes].flatMap(([caller, services]) =>
    [...new Set(services.flatMap(({ avoided = [] }) => avoided))].map((worker) => ({ caller, worker })),
  );
  return new Map(
    [...groupBy(pairs, ({ worker }) => worker)].map(([worker, same]) => [worker, same.map(({ caller }) => caller)]),
  );
}

/**
 * Leaves out the row of the service that carries the requests for models, if it only repeats their
 * rows. Requests for paths wait in it alone.
 */
export function withoutRelayRow(rates: readonly ServiceRate[]): readonly ServiceRate[] {
  const models = rates.filter(({ name }) => isModelRow(name));
  const waiting = rates.find(({ name }) => name === MODEL_SERVICE)?.waitingCalls ?? 0;
  const isRepeated = models.length > 0 && waiting <= sumOf(models, ({ waitingCalls }) => waitingCalls);
  return isRepeated ? rates.filter(({ name }) => name !== MODEL_SERVICE) : rates;
}

/** An avoided worker offers only the slots that are in use. */
function withoutAvoidedSlots(ofNodes: ReadonlyMap<string, readonly NodeService[]>): readonly NodeService[] {
  const keys = new Set(
    [...ofNodes.values()].flat().flatMap(({ name, avoided = [] }) => avoided.map((nodeId) => `${nodeId}\n${name}`)),
  );
  return [...ofNodes].flatMap(([nodeId, services]) =>
    services.map((service) => {
      const { name, capacity, usedSlots = 0 } = service;
      const isAvoided = keys.has(`${nodeId}\n${isModelRow(name) ? MODEL_SERVICE : name}`);
      return isAvoided && capacity !== undefined ? { ...service, capacity: Math.min(capacity, usedSlots) } : service;
    }),
  );
}

function serviceRate(name: string, parts: readonly NodeService[]): ServiceRate {
  const serving = parts.filter(({ usedSlots }) => usedSlots !== undefined);
  const limited = serving.filter(({ capacity }) => capacity !== undefined);
  // A gateway may offer the service of its workers under the same name, and its calls must not
  // count twice.
  const workers = limited.length > 0 ? limited : serving;
  const atCallers = parts.flatMap(({ clientFirstItemsMs }) => clientFirstItemsMs);
  const firstItemsMs = (
    atCallers.length > 0 ? atCallers : workers.flatMap(({ serverFirstItemsMs }) => serverFirstItemsMs)
  ).sort((a, b) => a - b);
  const percentile = (share: number): number => firstItemsMs[Math.ceil(share * firstItemsMs.length) - 1] as number;
  const total = (count: keyof UsageTotals): number => sumOf(parts, ({ usage }) => usage?.[count] ?? 0);
  return {
    name,
    workers: workers.length,
    usedSlots: sumOf(workers, ({ usedSlots = 0 }) => usedSlots),
    ...(limited.length === workers.length ? { capacity: sumOf(workers, ({ capacity = 0 }) => capacity) } : {}),
    waitingCalls: sumOf(parts, ({ waitingCalls }) => waitingCalls),
    longestWaitMs: parts.reduce((longest, { longestWaitMs }) => Math.max(longest, longestWaitMs), 0),
    ...(firstItemsMs.length === 0 ? {} : { firstItemP50Ms: percentile(0.5), firstItemP99Ms: percentile(0.99) }),
    // The tokens of a model are counted by its gateways, which have no slots.
    itemsPerSecond: sumOf(
      [...workers, ...parts.filter(({ usedSlots }) => usedSlots === undefined)],
      ({ itemsPerSecond }) => itemsPerSecond,
    ),
    ...(total('runs') > 0 ? { failedShare: total('failedRuns') / total('runs') } : {}),
    ...(total('requests') > 0 ? { failedRequestShare: total('failedRequests') / total('requests') } : {}),
  };
}

/** Sidecars report no slots for their paths, which share those of the server. */
function pathRows(services: readonly NodeService[], { tags }: NodeStatus): readonly NodeService[] {
  const { usedSlots, capacity } = services.find(({ name }) => name === MODEL_SERVICE) ?? {};
  if (usedSlots === undefined) return [];
  const reported = new Set(services.map(({ name }) => name));
  return Object.keys(tags)
    .filter((key) => key.startsWith(PATH_TAG) && !reported.has(key))
    .map((name) => ({ ...onlyRunning(name, usedSlots), ...(capacity === undefined ? {} : { capacity }) }));
}

function taggedServices({ tags }: NodeStatus): readonly string[] {
  return Object.keys(tags).flatMap((key) =>
    key.startsWith(CAPACITY_TAG_PREFIX) ? [key.slice(CAPACITY_TAG_PREFIX.length)] : [],
  );
}

function withCallsTo(service: NodeService, calls: readonly CallsTo[]): NodeService {
  const sent = sumOf(calls, ({ active }) => active);
  return service.isPartial ? { ...service, usedSlots: Math.max(service.usedSlots ?? 0, sent) } : service;
}

function withTaggedCapacity(service: NodeService, { tags }: NodeStatus): NodeService {
  const capacity = service.capacity ?? capacityIn(tags, service.name);
  return service.usedSlots === undefined || capacity === Number.POSITIVE_INFINITY ? service : { ...service, capacity };
}

function onlyRunning(name: string, usedSlots: number): NodeService {
  return {
    name,
    usedSlots,
    isPartial: true,
    waitingCalls: 0,
    longestWaitMs: 0,
    itemsPerSecond: 0,
    clientFirstItemsMs: [],
    serverFirstItemsMs: [],
  };
}
