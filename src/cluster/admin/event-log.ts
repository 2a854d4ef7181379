import type { Clock } from '../../base/interfaces/environment.ts';
import type { NodeState } from '../../gossip/swim/node-info.ts';
import type { ClusterEvent } from '../events/net-events.ts';
import { notServingIn } from '../settings/server-tags.ts';
import { eventText, subjectOf } from './event-text.ts';
import { modelServerOf, serverAddressOf, type TaggedNode } from './model-server-status.ts';

/** What happened to the cluster, as one of its nodes saw it. */
export interface LoggedEvent {
  /** When the event happened, in milliseconds since 1970. */
  readonly atMs: number;
  readonly kind: ClusterEvent['kind'] | 'workerNotReady' | 'workerReady';
  /** The event in a few words. */
  readonly text: string;
}

/** Keeps the latest membership events, so that an operator can see what has happened earlier. */
export class EventLog {
  readonly #clock: Clock;
  /** The condition of each worker or model server that is not ready, by node id. */
  readonly #conditions = new Map<string, string>();
  /**
   * The condition in which each worker joined, until it changes. A worker is not ready during its
   * setup, and logging that for every start would push the other events out of the log.
   */
  readonly #conditionsAtJoin = new Map<string, string>();
  /** The address of the model server behind each live sidecar, by the sidecar's node id. */
  readonly #serverAddresses = new Map<string, string>();
  /**
   * The logged joins of nodes that had not announced a model server yet, with their node ids. The
   * text of such an entry is updated when the server becomes known.
   */
  readonly #joins = new WeakMap<LoggedEvent, string>();
  #events: readonly LoggedEvent[] = [];

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** The logged events, oldest first. */
  get events(): readonly LoggedEvent[] {
    return this.#events;
  }

  record(event: ClusterEvent): void {
    const { kind } = event;
    if ('node' in event) this.#trackSidecar(event.node);
    if (!FREQUENT_EVENT_KINDS.has(kind)) this.#addEvent(kind, this.#describeEvent(event));
    if (event.kind === 'nodeJoined' && serverAddressOf(event.node) === undefined)
      this.#joins.set(this.#events.at(-1) as LoggedEvent, event.node.nodeId);
    if (event.kind === 'nodeTagsUpdated' && serverAddressOf(event.node) !== undefined)
      this.#renameJoinEvent(event.node);
    if (event.kind === 'nodeReaped') {
      this.#conditions.delete(event.node.nodeId);
      this.#conditionsAtJoin.delete(event.node.nodeId);
    } else if (event.kind === 'nodeJoined' || event.kind === 'nodeRestarted') {
      this.#conditionsAtJoin.set(event.node.nodeId, workerConditionOf(event.node));
      this.#logConditionChange(event.node);
    } else if (event.kind === 'nodeTagsUpdated') {
      this.#logConditionChange(event.node);
    }
  }

  /**
   * Rewrites the logged join of a sidecar so that it names the sidecar's model server. A sidecar
   * announces its server only just after it has joined.
   */
  #renameJoinEvent(node: TaggedNode): void {
    this.#events = this.#events.map((logged) =>
      this.#joins.get(logged) === node.nodeId ? { ...logged, text: eventText({ kind: 'nodeJoined', node }) } : logged,
    );
  }

  #trackSidecar(node: TaggedNode & { readonly state: NodeState }): void {
    const address = serverAddressOf(node);
    if (address !== undefined && node.state === 'alive') this.#serverAddresses.set(node.nodeId, address);
    else this.#serverAddresses.delete(node.nodeId);
  }

  /**
   * Returns the text of an event. The failure of a killed sidecar is often detected after its
   * replacement has joined. The text then names only the sidecar, so that it does not read as a
   * failure of the model server.
   */
  #describeEvent(event: ClusterEvent): string {
    if (!('node' in event) || event.node.state === 'alive') return eventText(event);
    const address = serverAddressOf(event.node);
    if (address === undefined || ![...this.#serverAddresses.values()].includes(address)) return eventText(event);
    return `sidecar ${eventText({ ...event, node: { ...event.node, tags: {} } })}; ${address} has another one`;
  }

  #logConditionChange(node: TaggedNode): void {
    const modelServer = modelServerOf(node);
    const { condition, reason } = modelServer ?? { condition: workerConditionOf(node) };
    const isAsJoined = modelServer === undefined && condition === this.#conditionsAtJoin.get(node.nodeId);
    if (isAsJoined && !this.#conditions.has(node.nodeId)) return;
    this.#conditionsAtJoin.delete(node.nodeId);
    if (condition === (this.#conditions.get(node.nodeId) ?? 'ready')) return;
    if (condition === 'ready') this.#conditions.delete(node.nodeId);
    else this.#conditions.set(node.nodeId, condition);
    const kind = condition === 'ready' ? 'workerReady' : 'workerNotReady';
    this.#addEvent(kind, `${subjectOf(node)} ${condition}${reason === undefined ? '' : `: ${reason}`}`);
  }

  #addEvent(kind: LoggedEvent['kind'], text: string): void {
    this.#events = [...this.#events.slice(1 - MAX_LOGGED_EVENTS), { atMs: this.#clock.wallNow(), kind, text }];
  }
}

function workerConditionOf({ tags }: TaggedNode): string {
  const services = notServingIn(tags);
  if (services.length === 0) return 'ready';
  return services.includes('') ? 'not ready' : `not ready for ${services.join(', ')}`;
}

/** Kinds of events that are so frequent that they would push the others out of the log. */
const FREQUENT_EVENT_KINDS: ReadonlySet<ClusterEvent['kind']> = new Set([
  'nodeTagsUpdated',
  'localHealth',
  'nodeReaped',
]);
const MAX_LOGGED_EVENTS = 50;
