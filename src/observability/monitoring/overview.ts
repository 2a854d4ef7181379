import {
  anyMethodOf,
  type CallReport,
  type ClusterStatus,
  type NodeStatus,
  type OutsideReport,
  type ProcessReport,
} from '../../cluster/admin/admin-protocol.ts';
import type { LoggedEvent } from '../../cluster/admin/event-log.ts';
import { type ModelServerStatus, modelServerOf } from '../../cluster/admin/model-server-status.ts';
import { isModelRow } from '../../cluster/admin/model-tags.ts';
import { isActive, type Tags } from '../../cluster/swim/node-info.ts';
import { serviceOf } from '../../rpc/reflection.ts';
import {
  faultShareOf,
  groupBy,
  keyOf,
  type MadeRate,
  madeBetween,
  type Rate,
  rateOf,
  type ServedCalls,
  servedBetween,
  sumOf,
} from './call-rates.ts';
import { labelsOf, withGatewayFailures, withoutReplacedSidecars } from './model-servers.ts';
import {
  avoidedWorkers,
  type NodeService,
  type ServiceRate,
  serviceRates,
  servicesBetween,
  servicesOfNodes,
  withoutRelayRow,
} from './service-rates.ts';

/** What the page shows: a cluster, or a server alone, and its calls within the last seconds. */
export interface Overview {
  /** When, in milliseconds since 1970. */
  readonly atMs: number;
  /** The node that sees it so; empty for a server that is in no cluster. */
  readonly seenBy: string;
  readonly hasQuorum: boolean;
  /** The calls that enter. Those that they lead to at other nodes do not count again. */
  readonly total: Rate & Pick<MethodRate, 'faultShare'>;
  /** All calls that wait for a worker. */
  readonly waitingCalls: number;
  readonly services: readonly ServiceOverview[];
  readonly methods: readonly MethodRate[];
  /**
   * Without those that left more than a minute ago, and without sidecars that another one has
   * replaced.
   */
  readonly nodes: readonly NodeOverview[];
  /** Whether there are too many nodes to show who calls whom: then the flows are between roles. */
  readonly isLarge: boolean;
  readonly flows: readonly Flow[];
  /** The flows between the groups of a large cluster. */
  readonly groupFlows?: readonly Flow[];
  readonly outside: OutsideReport;
  /** The latest last. */
  readonly events: readonly LoggedEvent[];
}

export interface ServiceOverview extends ServiceRate {
  /** Set in the row of a model or a path. */
  readonly isModelRow?: true;
}

export interface MethodRate extends Rate {
  readonly method: string;
  /**
   * The part of `failedShare` that points to the server, such as `INTERNAL`, and not to the
   * request, such as `NOT_FOUND`.
   */
  readonly faultShare: number;
}

/** A node and the calls that it serves. */
export interface NodeOverview extends Omit<NodeStatus, 'load' | 'gossipAddress'>, Rate {
  /** What the page calls the node: its id, or the address of its model server. */
  readonly label: string;
  /** Absent if the node serves no models. */
  readonly modelServer?: ModelServerStatus;
  /** What the node is for: its tag `role`, or `nodes`. */
  readonly role: string;
  /**
   * The heading of the node in the picture: its role, with its services if the nodes of that role
   * differ in them.
   */
  readonly group: string;
  /** See {@link MethodRate.faultShare}. */
  readonly faultShare: number;
  /** The part of `faultShare` that the node's failed calls to other nodes do not explain. */
  readonly ownFaultShare: number;
  /** Whether the node did not answer when it was asked for its calls. */
  readonly isSilent: boolean;
  /** How many nodes avoid this worker, or have outside callers that do. */
  readonly avoidedBy: number;
  /** The calls that the node makes, if it serves none, as with a gateway for HTTP. */
  readonly sent?: Pick<Rate, 'callsPerSecond' | 'inFlight'>;
  readonly methods: readonly MethodRate[];
  /** The node's own calls that wait for a worker. */
  readonly waitingCalls: number;
  /** The share of slots in use, from 0 to 1, of its fullest service with a capacity. */
  readonly slotShare: number;
  /** Absent until it has answered. */
  readonly process?: ProcessOverview;
}

/** The process of a node. */
export interface ProcessOverview extends Omit<ProcessReport, 'busyMs'> {
  /** The share of its time in which its event loop is busy, from 0 to 1. */
  readonly busyShare: number;
}

/** Calls from one node to another, or from one role to another. */
export interface Flow {
  /** Empty: from outside the cluster. */
  readonly from: string;
  readonly to: string;
  readonly callsPerSecond: number;
  readonly inFlight: number;
  /** From 0 to 1. */
  readonly failedShare: number;
  /** See {@link MethodRate.faultShare}. */
  readonly faultShare: number;
}

/** What a node did between two of its reports. */
export interface NodeActivity {
  readonly served: readonly ServedCalls[];
  readonly made: readonly MadeRate[];
  readonly services: readonly NodeService[];
  readonly outside?: OutsideReport | undefined;
  readonly process: ProcessOverview;
}

export function activityBetween(first: CallReport, last: CallReport): NodeActivity {
  const ms = last.atMs - first.atMs;
  const made = madeBetween(first, last);
  const { busyMs, ...process } = last.process;
  const busyShare = ms === 0 ? 0 : Math.min(1, (busyMs - first.process.busyMs) / ms);
  return {
    served: servedBetween(first, last),
    made,
    services: servicesBetween(first, last),
    outside: last.outside,
    process: { ...process, busyShare },
  };
}

/** What an overview takes from the response of a node. */
export type SeenNodes = Pick<ClusterStatus, 'seenBy' | 'nodes' | 'hasQuorum' | 'timeMs' | 'events'>;

/**
 * Puts together what the nodes have said, by node id. Those in `silent` have not answered since.
 */
export function overviewOf(
  { seenBy, nodes: seen, hasQuorum, timeMs, events }: SeenNodes,
  reported: ReadonlyMap<string, NodeActivity>,
  silent: ReadonlySet<string>,
): Overview {
  // The last calls of a node that has just died explain what others have served.
  const made = [...reported.values()].flatMap((activity) => activity.made);
  const correct = withGatewayFailures(made.filter(({ from }) => !silent.has(from)));
  const activities = new Map(
    [...reported].map(([nodeId, activity]) => [nodeId, { ...activity, served: activity.served.map(correct) }]),
  );
  const tagCharacters = ALL_TAG_CHARACTERS / seen.length;
  const services = servicesOf(seen, activities, silent);
  const current = withoutReplacedSidecars(seen);
  const shown = current.filter(
    ({ state, seenMsAgo = Number.POSITIVE_INFINITY }) => state !== 'left' || seenMsAgo < SHOWN_AFTER_LEAVING_MS,
  );
  const rates = serviceRates(services);
  const avoided = avoidedWorkers(services);
  const labels = labelsOf(shown);
  const groups = groupsOf(shown);
  const present = [...activities].filter(([nodeId]) => !silent.has(nodeId)).map(([, activity]) => activity);
  const ownFaults = ownFaultShares(present);
  const nodes = shown.map((node) => ({
    ...nodeOverview(node, silent.has(node.nodeId), activities.get(node.nodeId)),
    ...fullnessOf(services.get(node.nodeId) ?? [], activities.get(node.nodeId)?.outside),
    avoidedBy: avoided.get(node.nodeId)?.length ?? 0,
    label: labels.get(node.nodeId) ?? node.nodeId,
    group: groups.get(node.nodeId) ?? NO_ROLE,
    ownFaultShare: ownFaults.get(node.nodeId) ?? 0,
    tags: cutTags(node.tags, tagCharacters),
    ...(node.services && { services: cutNames(node.services, tagCharacters) }),
  }));
  const origins = originsOf(present, made);
  const entering = origins.map(({ calls, enteringShare }) => partOf(calls, enteringShare));
  const flows = [...made.filter(({ from }) => !silent.has(from)), ...origins.map(fromOutside)];
  const isLarge = nodes.length > MAX_NODES_WITH_FLOWS;
  const roles = new Map([['', ''], ...nodes.map(({ nodeId, role }): [string, string] => [nodeId, role])]);
  const ends = isLarge ? (nodeId: string) => roles.get(nodeId) ?? '' : (nodeId: string) => nodeId;
  return {
    atMs: timeMs,
    seenBy,
    // The membership counts each replaced sidecar as a node that cannot be reached.
    hasQuorum:
      hasQuorum ||
      (failedIn(current) < failedIn(seen) && current.filter(({ state }) => isActive(state)).length > failedIn(current)),
    total: { ...rateOf(entering), faultShare: faultShareOf(entering) },
    waitingCalls: sumOf(rates, ({ name, waitingCalls }) => (isModelRow(name) ? 0 : waitingCalls)),
    services: withoutRelayRow(rates).map((rate) => (isModelRow(rate.name) ? { ...rate, isModelRow: true } : rate)),
    methods: methodRates(present.flatMap(({ served }) => served)),
    nodes,
    isLarge,
    flows: mergedFlows(flows, ends),
    ...(isLarge && { groupFlows: mergedFlows(flows, (nodeId) => groups.get(nodeId) ?? '') }),
    outside: {
      callers: sumOf(present, ({ outside }) => outside?.callers ?? 0),
      waitingCalls: sumOf(present, ({ outside }) => outside?.waitingCalls ?? 0),
    },
    events,
  };
}

function failedIn(nodes: readonly NodeStatus[]): number {
  return nodes.filter(({ state }) => state === 'failed').length;
}

function servicesOf(
  nodes: readonly NodeStatus[],
  activities: ReadonlyMap<string, NodeActivity>,
  silent: ReadonlySet<string>,
): ReadonlyMap<string, readonly NodeService[]> {
  const present = [...activities].filter(([nodeId]) => !silent.has(nodeId));
  const made = present
    .flatMap(([, activity]) => activity.made)
    .map(({ to, method, inFlight }) => ({ to, method, active: inFlight }));
  return servicesOfNodes(nodes, new Map(present.map(([nodeId, { services }]) => [nodeId, services])), made);
}

type Fullness = Pick<NodeOverview, 'waitingCalls' | 'slotShare'>;

function fullnessOf(services: readonly NodeService[], outside: OutsideReport | undefined): Fullness {
  const slotShare = services.reduce(
    (most, { usedSlots = 0, capacity }) => (capacity ? Math.max(most, usedSlots / capacity) : most),
    0,
  );
  // A request that waits for a model is in the row of its service too.
  const ofServices = services.filter(({ name }) => !isModelRow(name));
  const own = sumOf(ofServices, ({ waitingCalls }) => waitingCalls) - (outside?.waitingCalls ?? 0);
  return { waitingCalls: Math.max(0, own), slotShare: Math.min(1, slotShare) };
}

function nodeOverview(
  node: NodeStatus,
  isSilent: boolean,
  activity: NodeActivity | undefined,
): Omit<NodeOverview, keyof Fullness | 'label' | 'avoidedBy' | 'group' | 'ownFaultShare'> {
  const { load: _load, gossipAddress: _gossip, ...status } = node;
  const served = isSilent ? [] : (activity?.served ?? []);
  const known = isSilent || !activity?.process.pid ? {} : { process: activity.process };
  const made = isSilent || served.length > 0 ? [] : (activity?.made ?? []);
  const sent = {
    callsPerSecond: sumOf(made, (calls) => calls.callsPerSecond),
    inFlight: sumOf(made, (calls) => calls.inFlight),
  };
  const modelServer = modelServerOf(node);
  return {
    ...status,
    role: roleOf(node.tags) || NO_ROLE,
    isSilent,
    methods: methodRates(served),
    ...rateOf(served),
    faultShare: faultShareOf(served),
    ...(made.length > 0 && { sent }),
    ...known,
    ...(modelServer && { modelServer }),
  };
}

/** The {@link NodeOverview.ownFaultShare} of each node that has served calls, by node id. */
function ownFaultShares(present: readonly NodeActivity[]): ReadonlyMap<string, number> {
  const atWorkers = groupBy(
    present.flatMap(({ served }) => served),
    ({ nodeId, method }) => keyOf({ to: nodeId, method }),
  );
  // When a handler times out, it cancels its own calls, and only their workers count those as
  // faults.
  const faultsPerSecond = (calls: MadeRate): number =>
    calls.to === calls.from
      ? 0
      : calls.callsPerSecond * Math.max(calls.faultShare, faultShareOf(atWorkers.get(keyOf(calls)) ?? []));
  return new Map(
    present.flatMap(({ served, made }) => {
      const [first] = served;
      const count = sumOf(served, (calls) => calls.count);
      if (first === undefined || count === 0) return [];
      const explainedShare = (sumOf(made, faultsPerSecond) * first.seconds) / count;
      return [[first.nodeId, Math.max(0, faultShareOf(served) - explainedShare)] as const];
    }),
  );
}

/** The {@link NodeOverview.group} of each node, by node id. */
function groupsOf(nodes: readonly NodeStatus[]): ReadonlyMap<string, string> {
  const groups = new Map<string, string>();
  for (const [role, ofRole] of groupBy(nodes, ({ tags }) => roleOf(tags) || NO_ROLE)) {
    const byServices = groupBy(ofRole, ({ services = [] }) => cutText(services.toSorted().join(', '), ROLE_CHARACTERS));
    const kinds = byServices.size - (byServices.has('') ? 1 : 0);
    const isSplit = kinds > 1 && kinds <= MAX_GROUPS_OF_ROLE;
    for (const [services, same] of byServices)
      for (const { nodeId } of same) groups.set(nodeId, isSplit && services !== '' ? `${services} (${role})` : role);
  }
  return groups;
}

/** The tag `role`, cut to a length that suits a label. */
export function roleOf({ role }: Tags): string | undefined {
  return role === undefined ? undefined : cutText(role, ROLE_CHARACTERS);
}

/**
 * Tags may take 64 MB in all, and six times that as JSON. A last tag with the key `…` stands for
 * those that are left out.
 */
function cutTags(tags: Tags, characters: number): Tags {
  const kept: [string, string][] = [];
  let left = characters;
  for (const [key, value] of Object.entries(tags)) {
    left -= key.length + TAG_CHARACTERS;
    if (left <= 0) return Object.fromEntries([...kept, ['…', '…']]);
    kept.push([key, cutText(value, left)]);
    left -= value.length;
  }
  return Object.fromEntries(kept);
}

/** As {@link cutTags}, for the names of services. */
function cutNames(names: readonly string[], characters: number): readonly string[] {
  const kept: string[] = [];
  let left = characters;
  for (const name of names) {
    left -= name.length + TAG_CHARACTERS;
    if (left <= 0) return [...kept, '…'];
    kept.push(name);
  }
  return kept;
}

function cutText(text: string, characters: number): string {
  return text.length > characters ? `${text.slice(0, characters)}…` : text;
}

/** Where the calls of a method at a node come from. */
interface Origin {
  readonly calls: ServedCalls;
  /** The share from outside the cluster. */
  readonly outsideShare: number;
  /**
   * The share that no other call has led to: those from outside, and those of nodes that serve none
   * themselves.
   */
  readonly enteringShare: number;
}

function originsOf(present: readonly NodeActivity[], made: readonly MadeRate[]): readonly Origin[] {
  const all = present.flatMap(({ served }) => served);
  const serving = new Set(all.map(({ nodeId }) => nodeId));
  const outside = sharesBesides(all, made);
  const entering = sharesBesides(
    all,
    made.filter(({ from }) => serving.has(from)),
  );
  return all.map((calls) => ({
    calls,
    outsideShare: outside.get(calls) ?? 0,
    enteringShare: entering.get(calls) ?? 0,
  }));
}

/**
 * The share of the served calls that are not among the `made` ones. Nodes report at different
 * moments, so a rest counts only if it is beyond chance: over all replicas of the method, or by far
 * at one of them.
 */
function sharesBesides(all: readonly ServedCalls[], made: readonly MadeRate[]): ReadonlyMap<ServedCalls, number> {
  const callers = groupBy(made, keyOf);
  const called = new Set(made.map(({ method }) => method));
  const shares = new Map<ServedCalls, number>();
  for (const [name, replicas] of groupBy(all, ({ method }) => method)) {
    const methods = [name, anyMethodOf(serviceOf(name))];
    const parts = replicas.map((calls) => {
      const known = methods.flatMap((method) => callers.get(keyOf({ to: calls.nodeId, method })) ?? []);
      const served = calls.count + calls.inFlight;
      return {
        calls,
        served,
        rest: served - sumOf(known, ({ callsPerSecond, inFlight }) => callsPerSecond * calls.seconds + inFlight),
      };
    });
    const noise = Math.max(
      SMALLEST_SHARE * sumOf(parts, ({ served }) => served),
      Math.sqrt(sumOf(replicas, ({ count }) => count)),
    );
    const hasRest = !methods.some((method) => called.has(method)) || sumOf(parts, ({ rest }) => rest) > noise;
    for (const { calls, served, rest } of parts)
      if (rest > SMALLEST_SHARE * served && (hasRest || rest > 3 * Math.sqrt(served))) shares.set(calls, rest / served);
  }
  return shares;
}

function partOf(calls: ServedCalls, share: number): ServedCalls {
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

function fromOutside({ calls, outsideShare }: Origin): Flow {
  const { callsPerSecond, inFlight, failedShare } = rateOf([partOf(calls, outsideShare)]);
  return { from: '', to: calls.nodeId, callsPerSecond, inFlight, failedShare, faultShare: faultShareOf([calls]) };
}

/** One flow for each pair of ends, whatever the methods. */
function mergedFlows(parts: readonly Flow[], endOf: (nodeId: string) => string): readonly Flow[] {
  const byPair = groupBy(
    parts.filter(({ callsPerSecond, inFlight }) => callsPerSecond + inFlight > 0),
    ({ from, to }) => `${endOf(from)}\n${endOf(to)}`,
  );
  return [...byPair].map(([pair, flows]) => {
    const [from, to] = pair.split('\n') as [string, string];
    const callsPerSecond = sumOf(flows, (flow) => flow.callsPerSecond);
    const meanOf = (share: 'failedShare' | 'faultShare'): number =>
      callsPerSecond === 0 ? 0 : sumOf(flows, (flow) => flow.callsPerSecond * flow[share]) / callsPerSecond;
    return {
      from,
      to,
      callsPerSecond,
      inFlight: sumOf(flows, (flow) => flow.inFlight),
      failedShare: meanOf('failedShare'),
      faultShare: meanOf('faultShare'),
    };
  });
}

function methodRates(served: readonly ServedCalls[]): readonly MethodRate[] {
  return [...groupBy(served, ({ method }) => method)].map(([method, calls]) => ({
    method,
    ...rateOf(calls),
    faultShare: faultShareOf(calls),
  }));
}

const ALL_TAG_CHARACTERS = 1_000_000;
/** What a tag costs besides its text. */
const TAG_CHARACTERS = 8;
const ROLE_CHARACTERS = 64;
const NO_ROLE = 'nodes';
/** More headings would not fit the picture. */
const MAX_GROUPS_OF_ROLE = 30;
const SHOWN_AFTER_LEAVING_MS = 60_000;
const MAX_NODES_WITH_FLOWS = 60;
const SMALLEST_SHARE = 0.1;
