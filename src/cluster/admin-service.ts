import { X509Certificate } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import type { CallMeter, DurationBucket, MeterEntry } from '../call/call-meter.ts';
import type { TapPage, TappedCall, TapQuery } from '../call/call-tap.ts';
import { RpcError } from '../errors/rpc-error.ts';
import type { Server } from '../rpc/server.ts';
import type { CallContext, MethodRegistration } from '../rpc/service.ts';
import type { NodeInfo, NodeState, Tags } from '../swim/node-info.ts';
import { ANY_NODE } from '../util/node-names.ts';
import { VERSION } from '../util/version.ts';
import type { Codec, MethodDescriptor } from '../wire/method.ts';
import { jsonCodec, jsonList, jsonProperty, jsonText } from '../wire/values/json.ts';
import type { ClusterMembership } from './cluster-membership.ts';
import { type DrillOptions, expectDrill } from './drill.ts';
import { EventLog, type LoggedEvent } from './events/event-log.ts';
import type { ClusterEvent } from './events/net-events.ts';
import type { NodeLink } from './node-link.ts';
import type { ClusterSettings } from './options.ts';
import type { SecurityChange, SecurityStatus } from './security/cluster-security.ts';
import { ServingRoom } from './serving-room.ts';

/** A node as another one sees it, for operators. */
export interface NodeStatus {
  readonly nodeId: string;
  readonly state: NodeState;
  readonly address: string;
  readonly gossipAddress: string;
  readonly tags: Tags;
  /** Calls in flight. */
  readonly load: number;
  /** Milliseconds since the other one heard from it; absent if it never did. */
  readonly seenMsAgo?: number;
  /** How unusual its silence is; absent if the other one does not watch it. */
  readonly phi?: number;
}

/** The cluster as one of its nodes sees it. */
export interface ClusterStatus {
  /** The node that answers. */
  readonly seenBy: string;
  readonly nodes: readonly NodeStatus[];
  readonly hasQuorum: boolean;
  /** 0 is healthy. */
  readonly healthScore: number;
  readonly security: SecurityStatus;
  /** The clock of the node, in milliseconds since 1970. */
  readonly timeMs: number;
  /** When its certificate expires, in milliseconds since 1970; absent without a real certificate. */
  readonly certificateExpiresMs?: number;
  /** What happened to nodes lately, the latest last. */
  readonly events: readonly LoggedEvent[];
}

/** What a node has counted of the calls that it served, and of those that it made to other nodes. */
export interface CallReport {
  readonly nodeId: string;
  /** When, in milliseconds on a clock that never jumps. */
  readonly atMs: number;
  readonly methods: readonly MethodReport[];
  readonly made: readonly MadeCalls[];
  readonly process: ProcessReport;
}

/** Calls of cluster clients to another node. */
export interface MadeCalls {
  readonly to: string;
  readonly method: string;
  /** Those that have not ended. */
  readonly active: number;
  /** Those that have. */
  readonly count: number;
  readonly failed: number;
}

/** The process of a node. */
export interface ProcessReport {
  /** Tells it from the one before a restart, together with the address. */
  readonly pid: number;
  /** Since it started. */
  readonly uptimeMs: number;
  /** For how long its event loop was busy since then. */
  readonly busyMs: number;
  readonly memoryBytes: number;
  /** Clients connected to its server. */
  readonly connections: number;
  readonly nodeVersion: string;
}

export interface MethodReport {
  readonly name: string;
  /** Calls being handled. */
  readonly active: number;
  readonly failed: number;
  /** Of all calls that have ended. */
  readonly durations: readonly DurationBucket[];
}

/** An event of a node's view: the first is a `snapshot`. */
export type ClusterStatusEvent = Readonly<Record<string, unknown>> & {
  readonly kind: ClusterEvent['kind'];
  readonly node?: NodeStatus;
  readonly nodes?: readonly NodeStatus[];
};

/** What an operator has a node do for the whole cluster. */
export type AdminAction =
  | { readonly kind: 'expel'; readonly nodeId: string; readonly reason: string }
  | { readonly kind: 'readmit'; readonly nodeId: string }
  | { readonly kind: 'rotateKey' };

/** Tags to set; null removes one. */
type TagChange = Readonly<Record<string, string | null>>;

/** Returns what the node with this name sees; the node that is asked, without a name. */
export const viewMethod: MethodDescriptor<string, ClusterStatus> = {
  name: 'rpcnet.admin.view',
  kind: 'unary',
  request: jsonCodec(
    (nodeId) => ({ nodeId }),
    (json) => jsonText(json, 'nodeId', ''),
  ),
  response: answerCodec(readStatus),
  fingerprint: '',
  idempotent: true,
  safe: true,
};

/** Returns what the node with this name has counted; it counts for a minute after each question. */
export const reportMethod: MethodDescriptor<string, CallReport> = {
  ...viewMethod,
  name: 'rpcnet.admin.report',
  response: answerCodec(readReport),
};

/** Returns the versions, settings and gossip counters of the node with this name, for people to read. */
export const settingsMethod: MethodDescriptor<string, unknown> = {
  ...viewMethod,
  name: 'rpcnet.admin.settings',
  response: answerCodec((json) => json),
};

/** Which calls of which node an operator wants. */
export type TapRequest = TapQuery & { readonly nodeId: string };

/** Returns the calls that a node has served since the question before. */
export const tapMethod: MethodDescriptor<TapRequest, TapPage> = {
  ...viewMethod,
  name: 'rpcnet.admin.tap',
  request: jsonCodec((request) => request, readTapRequest),
  response: answerCodec(readTapPage),
};

/** Returns a snapshot of what the node sees, and every change after it. */
export const watchMethod: MethodDescriptor<undefined, ClusterStatusEvent> = {
  name: 'rpcnet.admin.watch',
  kind: 'serverStreaming',
  request: jsonCodec(
    () => ({}),
    () => undefined,
  ),
  response: answerCodec(readEvent),
  fingerprint: '',
  idempotent: true,
  safe: true,
};

/** Expels a node, readmits one, or replaces the gossip key. */
export const actMethod: MethodDescriptor<AdminAction, SecurityChange> = {
  name: 'rpcnet.admin.act',
  kind: 'unary',
  request: jsonCodec((action) => action, readAction),
  response: jsonCodec(
    (change) => change,
    (json) => ({ confirmed: Number(jsonProperty(json, 'confirmed')), unreached: jsonList(json, 'unreached', String) }),
  ),
  fingerprint: '',
};

/** Changes the tags of the node that is asked, and returns all that it has. */
export const tagMethod: MethodDescriptor<TagChange, Tags> = {
  name: 'rpcnet.admin.tag',
  kind: 'unary',
  request: jsonCodec(
    (tags) => ({ tags }),
    (json) => readTags(jsonProperty(json, 'tags'), (value) => value === null),
  ),
  response: jsonCodec(
    (tags) => ({ tags }),
    (json) => readTags(jsonProperty(json, 'tags')) as Tags,
  ),
  fingerprint: '',
};

/** Has the node that is asked play dead or slow, after it has answered. */
export const drillMethod: MethodDescriptor<DrillOptions, unknown> = {
  name: 'rpcnet.admin.drill',
  kind: 'unary',
  request: jsonCodec(
    (drill) => drill,
    (json) => ({ ...(json as DrillOptions) }),
  ),
  response: answerCodec((json) => json),
  fingerprint: '',
};

/** Answers tell of every node, so they may be long. */
function answerCodec<T>(read: (json: unknown) => T): Codec<T> {
  return jsonCodec((answer) => answer, read, Number.POSITIVE_INFINITY);
}

/** Looks into the cluster from one of its nodes. What another node must answer, it passes on: one node that can be reached is enough to look at all. */
export class NodeInspector {
  readonly #cluster: ClusterMembership;
  readonly #link: NodeLink;
  readonly #room: ServingRoom;
  /** Apart, because a node that never answers would keep operators from asking this one. */
  readonly #relayRoom: ServingRoom;
  readonly #log: EventLog;
  readonly #settings: ClusterSettings;

  constructor(cluster: ClusterMembership, link: NodeLink, settings: ClusterSettings) {
    const { runtime } = cluster;
    this.#cluster = cluster;
    this.#link = link;
    this.#settings = settings;
    this.#room = new ServingRoom({ runtime, what: 'questions of operators', capacity: MAX_QUESTIONS_SERVED });
    this.#relayRoom = new ServingRoom({ runtime, what: 'questions to other nodes', capacity: MAX_QUESTIONS_SERVED });
    this.#log = new EventLog(runtime.clock);
    cluster.subscribe((event) => this.#log.note(event), { coalesceMs: 0 });
  }

  /** What the node with this name sees; this one, without a name. */
  status(nodeId = ''): Promise<ClusterStatus> {
    return this.#answer(nodeId, { here: () => statusOf(this.#cluster, this.#log.events), method: viewMethod, request: nodeId });
  }

  /** What the node with this name has counted. */
  report(nodeId: string): Promise<CallReport> {
    const { server, callsMade } = this.#cluster;
    return this.#answer(nodeId, {
      here: () => reportOf(server, this.#cluster.localNodeId(), callsMade),
      method: reportMethod,
      request: nodeId,
    });
  }

  /** How the node with this name is set up. */
  settings(nodeId: string): Promise<unknown> {
    return this.#answer(nodeId, { here: () => settingsOf(this.#cluster, this.#settings), method: settingsMethod, request: nodeId });
  }

  /** The latest calls of a node. */
  tap(request: TapRequest): Promise<TapPage> {
    const { server, runtime } = this.#cluster;
    return this.#answer(request.nodeId, { here: () => server.tap.read(request, runtime.clock), method: tapMethod, request });
  }

  /** Answers here, or has the node answer whose name is given. */
  #answer<TRequest, T>(
    nodeId: string,
    { here, method, request }: { readonly here: () => T; readonly method: MethodDescriptor<TRequest, T>; readonly request: TRequest },
  ): Promise<T> {
    const cluster = this.#cluster;
    if (nodeId === '' || nodeId === cluster.localNodeId()) return this.#room.serve(here);
    const node = cluster.node(nodeId);
    if (node === undefined) throw unknownNode(nodeId, cluster);
    return this.#relayRoom.serve(() => this.#link.ask(node, method, request));
  }
}

/**
 * What operators ask a node for, and have it do: `rpcnet cluster` calls these methods, with JSON as the messages. The caller does not become a member.
 *
 * Every peer that may take part in the cluster may look. To change something, a peer must be allowed to be any node: it could do the same by joining under several
 * names. The certificate of a single node is not enough, because the others follow only two of its expulsions an hour.
 */
export function adminMethods(cluster: ClusterMembership, link: NodeLink): readonly MethodRegistration[] {
  const { runtime, inspector } = cluster;
  const watchRoom = new ServingRoom({ runtime, what: 'operators who watch', capacity: MAX_WATCHERS });
  const looking =
    <TRequest, TResponse>(handle: (request: TRequest, context: CallContext) => TResponse) =>
    (request: never, context: CallContext): TResponse => {
      link.guard.check(context, undefined);
      return handle(request, context);
    };
  const changing =
    <TRequest, TResponse>(handle: (request: TRequest) => TResponse) =>
    (request: never, context: CallContext): TResponse => {
      link.guard.check(context, ANY_NODE);
      runtime.logger.info('an operator changes the cluster', { address: context.peer.address, change: JSON.stringify(request) });
      return handle(request);
    };
  const view = looking((nodeId: string) => inspector.status(nodeId));
  const report = looking((nodeId: string) => inspector.report(nodeId));
  const watchAs = (_: undefined, context: CallContext): AsyncGenerator<ClusterStatusEvent, void> =>
    watchRoom.stream(() => watch(cluster, { signal: context.signal, expectMember: () => void link.guard.check(context, undefined) }));
  return [
    { kind: 'unary', method: viewMethod, handle: view, isAlwaysTaken: true },
    { kind: 'unary', method: reportMethod, handle: report, isAlwaysTaken: true },
    { kind: 'unary', method: settingsMethod, handle: looking((nodeId: string) => inspector.settings(nodeId)), isAlwaysTaken: true },
    { kind: 'unary', method: tapMethod, handle: looking((request: TapRequest) => inspector.tap(request)), isAlwaysTaken: true },
    { kind: 'serverStreaming', method: watchMethod, handle: looking(watchAs) },
    { kind: 'unary', method: actMethod, handle: changing((action: AdminAction) => act(cluster, action)), isAlwaysTaken: true },
    { kind: 'unary', method: tagMethod, handle: changing((tags: TagChange) => changeTags(cluster, tags)), isAlwaysTaken: true },
    { kind: 'unary', method: drillMethod, handle: changing((drill: DrillOptions) => beginDrill(cluster, drill)), isAlwaysTaken: true },
  ];
}

function statusOf(cluster: ClusterMembership, events: readonly LoggedEvent[]): ClusterStatus {
  const { clock } = cluster.runtime;
  const certificateExpiresMs = expiryOf(cluster.server.settings.cert);
  const withPhi = (node: NodeInfo): NodeStatus => {
    const phi = cluster.phi(node.nodeId);
    return { ...toNodeStatus(node, clock.now()), ...(phi === undefined ? {} : { phi: Math.round(10 * phi) / 10 }) };
  };
  return {
    seenBy: cluster.localNodeId(),
    nodes: cluster.nodes().map(withPhi),
    hasQuorum: cluster.hasQuorum(),
    healthScore: cluster.stats().healthScore,
    security: cluster.security.status(),
    timeMs: clock.wallNow(),
    ...(certificateExpiresMs === undefined ? {} : { certificateExpiresMs }),
    events,
  };
}

/** Only numbers, switches and a few texts by name, so that no key or token can be among them. */
function settingsOf(cluster: ClusterMembership, settings: ClusterSettings): unknown {
  const harmless = (all: object): object =>
    Object.fromEntries(Object.entries(all).filter(([, value]) => typeof value === 'number' || typeof value === 'boolean'));
  const { clusterName, swim, phi, partition } = settings;
  return {
    versions: { rpcnet: VERSION, node: process.version, platform: `${process.platform}-${process.arch}` },
    server: { clientAuth: cluster.server.settings.clientAuth, ...harmless(cluster.server.settings) },
    cluster: { clusterName, ...harmless({ ...settings, ...swim }), phi, partition },
    stats: cluster.stats(),
  };
}

/** What a server has counted, and the cluster clients of its node in `callsMade`. They count for a minute after this. */
export function reportOf(server: Server, nodeId: string, callsMade: CallMeter): CallReport {
  const { clock } = server.runtime;
  for (const meter of [server.meter, callsMade]) meter.turnOnFor(COUNTED_MS, clock);
  return {
    nodeId,
    atMs: clock.now(),
    methods: server.meter.entries().map(methodReport),
    made: callsMade.entries().map((entry) => {
      const { name: method, active, failed, durations } = methodReport(entry);
      return { to: entry.destination, method, active, count: durations.reduce((sum, { count }) => sum + count, 0), failed };
    }),
    process: {
      pid: process.pid,
      uptimeMs: Math.round(1000 * process.uptime()),
      busyMs: Math.round(performance.eventLoopUtilization().active),
      memoryBytes: process.memoryUsage.rss(),
      connections: server.connectionCount,
      nodeVersion: process.version,
    },
  };
}

function methodReport({ method: name, meter }: MeterEntry): MethodReport {
  const outcomes = [...meter.outcomes()];
  const failed = outcomes.reduce((sum, [status, { count }]) => (status === 'OK' ? sum : sum + count), 0);
  return { name, active: meter.active, failed, durations: outcomes.flatMap(([, durations]) => durations.buckets()) };
}

function toNodeStatus({ nodeId, state, address, gossipAddress, tags, load, lastContactMs, isLocal }: NodeInfo, now: number): NodeStatus {
  const seenMsAgo = isLocal ? 0 : lastContactMs === undefined ? undefined : Math.round(now - lastContactMs);
  return { nodeId, state, address, gossipAddress, tags, load, ...(seenMsAgo === undefined ? {} : { seenMsAgo }) };
}

function expiryOf(cert: string | Uint8Array): number | undefined {
  try {
    return Date.parse(new X509Certificate(Buffer.from(cert as string)).validTo);
  } catch {
    // Certificates of the memory network are not real ones.
    return undefined;
  }
}

/** `expectMember` throws once the caller was expelled. */
async function* watch(
  cluster: ClusterMembership,
  { signal, expectMember }: { readonly signal: AbortSignal; readonly expectMember: () => void },
): AsyncGenerator<ClusterStatusEvent, void> {
  const events = cluster.events();
  // It may wait for the next event for a long time.
  signal.addEventListener('abort', () => void events.return?.(), { once: true });
  for await (const event of events) {
    expectMember();
    const now = cluster.runtime.clock.now();
    yield {
      ...event,
      ...('node' in event ? { node: toNodeStatus(event.node, now) } : {}),
      ...('previous' in event ? { previous: toNodeStatus(event.previous, now) } : {}),
      ...('nodes' in event ? { nodes: event.nodes.map((node) => toNodeStatus(node, now)) } : {}),
    } as ClusterStatusEvent;
  }
}

function act({ security }: ClusterMembership, action: AdminAction): Promise<SecurityChange> {
  switch (action.kind) {
    case 'expel':
      return security.expel(action.nodeId, action.reason);
    case 'readmit':
      return security.readmit(action.nodeId);
    case 'rotateKey':
      return security.rotateKey();
  }
}

function changeTags(cluster: ClusterMembership, tags: TagChange): Tags {
  const entries = Object.entries(tags);
  cluster.updateTags(Object.fromEntries(entries.filter((entry): entry is [string, string] => entry[1] !== null)));
  for (const [key, value] of entries) if (value === null) cluster.removeTag(key);
  return cluster.node(cluster.localNodeId())?.tags ?? {};
}

function beginDrill(cluster: ClusterMembership, drill: DrillOptions): DrillOptions {
  expectDrill(drill);
  cluster.runtime.clock.schedule(DRILL_NOTICE_MS, () => void cluster.drill(drill));
  return drill;
}

function unknownNode(nodeId: string, cluster: ClusterMembership): RpcError {
  return new RpcError('NOT_FOUND', `${cluster.localNodeId()} knows no node ${JSON.stringify(nodeId)}: rpcnet cluster nodes lists them`);
}

function readAction(json: unknown): AdminAction {
  const kind = jsonText(json, 'kind');
  if (kind === 'rotateKey') return { kind };
  if (kind === 'readmit') return { kind, nodeId: jsonText(json, 'nodeId') };
  if (kind === 'expel') return { kind, nodeId: jsonText(json, 'nodeId'), reason: jsonText(json, 'reason', '') };
  throw new TypeError(`expected kind to be expel, readmit or rotateKey, got ${JSON.stringify(kind)}`);
}

function readStatus(json: unknown): ClusterStatus {
  jsonText(json, 'seenBy');
  jsonText(jsonProperty(json, 'security'), 'phase');
  const readLogged = (event: unknown): LoggedEvent => {
    const kind = jsonText(event, 'kind') as LoggedEvent['kind'];
    return { kind, text: jsonText(event, 'text'), ...numbersIn(event, ['atMs']) };
  };
  return { ...(json as ClusterStatus), nodes: jsonList(json, 'nodes', readNode), events: jsonList(json, 'events', readLogged) };
}

function readReport(json: unknown): CallReport {
  const readBucket = (bucket: unknown): DurationBucket => numbersIn(bucket, ['upToMs', 'count']);
  const readMethod = (method: unknown): MethodReport => {
    const durations = jsonList(method, 'durations', readBucket);
    return { name: jsonText(method, 'name'), ...numbersIn(method, ['active', 'failed']), durations };
  };
  const readCalls = (calls: unknown): MadeCalls => {
    const ends = { to: jsonText(calls, 'to'), method: jsonText(calls, 'method') };
    return { ...ends, ...numbersIn(calls, ['active', 'count', 'failed']) };
  };
  const methods = jsonList(json, 'methods', readMethod);
  // Comparing two such reports would block the event loop for seconds.
  if (methods.length > MAX_REPORTED_METHODS || new Set(methods.map(({ name }) => name)).size < methods.length)
    throw new TypeError(`expected at most ${MAX_REPORTED_METHODS} methods, each once`);
  const process = jsonProperty(json, 'process');
  return {
    nodeId: jsonText(json, 'nodeId'),
    ...numbersIn(json, ['atMs']),
    methods,
    made: jsonList(json, 'made', readCalls),
    process: {
      ...numbersIn(process, ['pid', 'uptimeMs', 'busyMs', 'memoryBytes', 'connections']),
      nodeVersion: jsonText(process, 'nodeVersion'),
    },
  };
}

function readTapRequest(json: unknown): TapRequest {
  const failedOnly = jsonProperty(json, 'failedOnly') === true;
  return { nodeId: jsonText(json, 'nodeId', ''), method: jsonText(json, 'method', ''), failedOnly, ...numbersIn(json, ['position']) };
}

function readTapPage(json: unknown): TapPage {
  const readCall = (call: unknown): TappedCall => {
    const code = jsonText(call, 'code') as TappedCall['code'];
    return { method: jsonText(call, 'method'), from: jsonText(call, 'from'), code, ...numbersIn(call, ['atMs', 'ms']) };
  };
  return { calls: jsonList(json, 'calls', readCall), ...numbersIn(json, ['skipped', 'next']) };
}

function numbersIn<T extends string>(json: unknown, names: readonly T[]): Record<T, number> {
  return Object.fromEntries(names.map((name) => [name, Number(jsonProperty(json, name))])) as Record<T, number>;
}

function readEvent(json: unknown): ClusterStatusEvent {
  jsonText(json, 'kind');
  const node = jsonProperty(json, 'node');
  return { ...(json as ClusterStatusEvent), ...(node === undefined ? {} : { node: readNode(node) }) };
}

function readNode(json: unknown): NodeStatus {
  for (const name of ['nodeId', 'state', 'address']) jsonText(json, name);
  return { ...(json as NodeStatus), tags: readTags(jsonProperty(json, 'tags')) as Tags };
}

function readTags(json: unknown, accepts: (value: unknown) => boolean = () => false): Readonly<Record<string, string | null>> {
  if (typeof json !== 'object' || json === null || Array.isArray(json)) throw new TypeError('expected tags to be an object');
  const wrong = Object.entries(json).find(([, value]) => typeof value !== 'string' && !accepts(value));
  if (wrong !== undefined) throw new TypeError(`expected the tag ${wrong[0]} to be a string, got ${typeof wrong[1]}`);
  return json as Record<string, string>;
}

/** How long calls are counted after a question, unless they are counted anyway. */
const COUNTED_MS = 60_000;
/** Time for the answer to leave, and for the operator to disconnect, before the process hangs. */
const DRILL_NOTICE_MS = 250;
/** Each answer has the whole view. */
const MAX_QUESTIONS_SERVED = 8;
/** Each gets every event. */
const MAX_WATCHERS = 16;

/** As many as a {@link CallMeter} tells apart, and one for all others. */
const MAX_REPORTED_METHODS = 1_001;
