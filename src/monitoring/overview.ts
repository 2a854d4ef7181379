import {
  anyMethodOf,
  type CallReport,
  type ClusterStatus,
  type NodeStatus,
  type OutsideReport,
  type ProcessReport,
} from '../cluster/admin/admin-protocol.ts';
import type { LoggedEvent } from '../cluster/admin/event-log.ts';
import { type ModelServerStatus, modelServerOf } from '../cluster/admin/model-server-status.ts';
import { isModelRow } from '../cluster/admin/model-tags.ts';
import { serviceOf } from '../rpc/reflection.ts';
import { isActive, type Tags } from '../swim/node-info.ts';
import { groupBy, keyOf, type MadeRate, madeBetween, type Rate, rateOf, type ServedCalls, servedBetween, sumOf } from './call-rates.ts';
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
  readonly total: Rate;
  /** All calls that wait for a worker. */
  readonly waitingCalls: number;
  readonly services: readonly ServiceOverview[];
  readonly methods: readonly MethodRate[];
  /** Without those that left more than a minute ago, and without sidecars that another one has replaced. */
  readonly nodes: readonly NodeOverview[];
  /** Whether there are too many nodes to show who calls whom: then the flows are between roles. */
  readonly isLarge: boolean;
  readonly flows: readonly Flow[];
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
}

/** A node and the calls that it serves. */
export interface NodeOverview extends Omit<NodeStatus, 'load' | 'gossipAddress'>, Rate {
  /** What the page calls the node: its id, or the address of its model server. */
  readonly label: string;
  /** Absent if the node serves no models. */
  readonly modelServer?: ModelServerStatus;
  /** What the node is for: its tag `role`, or `nodes`. */
  readonly role: string;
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

/** Puts together what the nodes have said, by node id. Those in `silent` have not answered since. */
export function overviewOf(
  { seenBy, nodes: seen, hasQuorum, timeMs, events }: SeenNodes,
  reported: ReadonlyMap<string, NodeActivity>,
  silent: ReadonlySet<string>,
): Overview {
  // The last calls of a node that has just died explain what others have served.
  const made = [...reported.values()].flatMap((activity) => activity.made);
  const correct = withGatewayFailures(made.filter(({ from }) => !silent.has(from)));
  const activities = new Map([...reported].map(([nodeId, activity]) => [nodeId, { ...activity, served: activity.served.map(correct) }]));
  const tagCharacters = ALL_TAG_CHARACTERS / seen.length;
  const services = servicesOf(seen, activities, silent);
  const current = withoutReplacedSidecars(seen);
  const shown = current.filter(({ state, seenMsAgo = Number.POSITIVE_INFINITY }) => state !== 'left' || seenMsAgo < SHOWN_AFTER_LEAVING_MS);
  const rates = serviceRates(services);
  const avoided = avoidedWorkers(services);
  const labels = labelsOf(shown);
  const nodes = shown.map((node) => ({
    ...nodeOverview(node, silent.has(node.nodeId), activities.get(node.nodeId)),
    ...fullnessOf(services.get(node.nodeId) ?? [], activities.get(node.nodeId)?.outside),
    avoidedBy: avoided.get(node.nodeId)?.length ?? 0,
    label: labels.get(node.nodeId) ?? node.nodeId,
    tags: cutTags(node.tags, tagCharacters),
    ...(node.services && { services: cutNames(node.services, tagCharacters) }),
  }));
  const present = [...activities].filter(([nodeId]) => !silent.has(nodeId)).map(([, activity]) => activity);
  const origins = originsOf(present, made);
  const flows = [...made.filter(({ from }) => !silent.has(from)), ...origins.map(fromOutside)];
  const isLarge = nodes.length > MAX_NODES_WITH_FLOWS;
  const roles = new Map([['', ''], ...nodes.map(({ nodeId, role }): [string, string] => [nodeId, role])]);
  const ends = isLarge ? (nodeId: string) => roles.get(nodeId) ?? '' : (nodeId: string) => nodeId;
  return {
    atMs: timeMs,
    seenBy,
    // The membership counts each replaced sidecar as a node that cannot be reached.
    hasQuorum:
      hasQuorum || (failedIn(current) < failedIn(seen) && current.filter(({ state }) => isActive(state)).length > failedIn(current)),
    total: rateOf(origins.map(({ calls, enteringShare }) => partOf(calls, enteringShare))),
    waitingCalls: sumOf(rates, ({ name, waitingCalls }) => (isModelRow(name) ? 0 : waitingCalls)),
    services: withoutRelayRow(rates).map((rate) => (isModelRow(rate.name) ? { ...rate, isModelRow: true } : rate)),
    methods: methodRates(present.flatMap(({ served }) => served)),
    nodes,
    isLarge,
    flows: mergedFlows(flows, ends),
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
  const made = present.flatMap(([, activity]) => activity.made).map(({ to, method, inFlight }) => ({ to, method, active: inFlight }));
  return servicesOfNodes(nodes, new Map(present.map(([nodeId, { services }]) => [nodeId, services])), made);
}

type Fullness = Pick<NodeOverview, 'waitingCalls' | 'slotShare'>;

function fullnessOf(services: readonly NodeService[], outside: OutsideReport | undefined): Fullness {
  const slotShare = services.reduce((most, { usedSlots = 0, capacity }) => (capacity ? Math.max(most, usedSlots / capacity) : most), 0);
  // A request that waits for a model is in the row of its service too.
  const ofServices = services.filter(({ name }) => !isModelRow(name));
  const own = sumOf(ofServices, ({ waitingCalls }) => waitingCalls) - (outside?.waitingCalls ?? 0);
  return { waitingCalls: Math.max(0, own), slotShare: Math.min(1, slotShare) };
}

function nodeOverview(
  node: NodeStatus,
  isSilent: boolean,
  activity: NodeActivity | undefined,
): Omit<NodeOverview, keyof Fullness | 'label' | 'avoidedBy'> {
  const { load: _load, gossipAddress: _gossip, ...status } = node;
  const served = isSilent ? [] : (activity?.served ?? []);
  const known = isSilent || !activity?.process.pid ? {} : { process: activity.process };
  const made = isSilent || served.length > 0 ? [] : (activity?.made ?? []);
  const sent = { callsPerSecond: sumOf(made, (calls) => calls.callsPerSecond), inFlight: sumOf(made, (calls) => calls.inFlight) };
  const modelServer = modelServerOf(node);
  return {
    ...status,
    role: roleOf(node.tags) || 'nodes',
    isSilent,
    methods: methodRates(served),
    ...rateOf(served),
    ...(made.length > 0 && { sent }),
    ...known,
    ...(modelServer && { modelServer }),
  };
}

/** The tag `role`, cut to a length that suits a label. */
export function roleOf({ role }: Tags): string | undefined {
  return role === undefined ? undefined : cutText(role, ROLE_CHARACTERS);
}

/** Tags may take 64 MB in all, and six times that as JSON. A last tag with the key `…` stands for those that are left out. */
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
  /** The share that no other call has led to: those from outside, and those of nodes that serve none themselves. */
  readonly enteringShare: number;
}

function originsOf(present: readonly NodeActivity[], made: readonly MadeRate[]): readonly Origin[] {
  const all = present.flatMap(({ served }) => served);
  const serving = new Set(all.map(({ nodeId }) => nodeId));
  const callers = groupBy(made, keyOf);
  return all.map((calls) => {
    const methods = [calls.method, anyMethodOf(serviceOf(calls.method))];
    const known = methods.flatMap((method) => callers.get(keyOf({ to: calls.nodeId, method })) ?? []);
    return {
      calls,
      outsideShare: shareBesides(calls, known),
      enteringShare: shareBesides(
        calls,
        known.filter(({ from }) => serving.has(from)),
      ),
    };
  });
}

/** The share of the calls that these nodes did not make. Nodes report at different moments, so a small rest means nothing. */
function shareBesides({ count, seconds, inFlight }: ServedCalls, callers: readonly MadeRate[]): number {
  if (callers.length === 0) return 1;
  const served = (count === 0 ? 0 : count / seconds) + inFlight;
  const rest = 1 - sumOf(callers, (made) => made.callsPerSecond + made.inFlight) / served;
  return rest > SMALLEST_SHARE ? rest : 0;
}

function partOf(calls: ServedCalls, share: number): ServedCalls {
  const durations = calls.durations.map(({ ms, count }) => ({ ms, count: share * count }));
  return { ...calls, count: share * calls.count, failed: share * calls.failed, inFlight: Math.round(share * calls.inFlight), durations };
}

function fromOutside({ calls, outsideShare }: Origin): Flow {
  const { callsPerSecond, inFlight, failedShare } = rateOf([partOf(calls, outsideShare)]);
  return { from: '', to: calls.nodeId, callsPerSecond, inFlight, failedShare };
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
    const failed = sumOf(flows, (flow) => flow.callsPerSecond * flow.failedShare);
    return {
      from,
      to,
      callsPerSecond,
      inFlight: sumOf(flows, (flow) => flow.inFlight),
      failedShare: callsPerSecond === 0 ? 0 : failed / callsPerSecond,
    };
  });
}

function methodRates(served: readonly ServedCalls[]): readonly MethodRate[] {
  return [...groupBy(served, ({ method }) => method)].map(([method, calls]) => ({ method, ...rateOf(calls) }));
}

const ALL_TAG_CHARACTERS = 1_000_000;
/** What a tag costs besides its text. */
const TAG_CHARACTERS = 8;
const ROLE_CHARACTERS = 64;
const SHOWN_AFTER_LEAVING_MS = 60_000;
const MAX_NODES_WITH_FLOWS = 60;
const SMALLEST_SHARE = 0.1;
