import type { Clock } from '../../ports/environment.ts';
import { type ModelServerStatus, modelServerOf, type TaggedNode } from '../model-server-status.ts';
import { eventText, subjectOf } from './event-text.ts';
import type { ClusterEvent } from './net-events.ts';

/** What happened to the cluster, as one of its nodes saw it. */
export interface LoggedEvent {
  /** When, in milliseconds since 1970. */
  readonly atMs: number;
  readonly kind: ClusterEvent['kind'];
  /** The same in a few words. */
  readonly text: string;
}

/** Remembers the last events of a node, for operators who come later. */
export class EventLog {
  readonly #clock: Clock;
  /** The model servers that are not ready or not responding, by node id. */
  readonly #conditions = new Map<string, ModelServerStatus['condition']>();
  #events: readonly LoggedEvent[] = [];

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** The latest last. */
  get events(): readonly LoggedEvent[] {
    return this.#events;
  }

  note(event: ClusterEvent): void {
    const { kind } = event;
    if (!FREQUENT.has(kind)) this.#add(kind, eventText(event));
    if (event.kind === 'nodeReaped') this.#conditions.delete(event.node.nodeId);
    else if (event.kind === 'nodeJoined' || event.kind === 'nodeRestarted' || event.kind === 'nodeTagsUpdated')
      this.#noteCondition(event.node);
  }

  #noteCondition(node: TaggedNode): void {
    const { condition = 'ready', reason } = modelServerOf(node) ?? {};
    if (condition === (this.#conditions.get(node.nodeId) ?? 'ready')) return;
    if (condition === 'ready') this.#conditions.delete(node.nodeId);
    else this.#conditions.set(node.nodeId, condition);
    this.#add('nodeTagsUpdated', `${subjectOf(node)} ${condition}${reason === undefined ? '' : `: ${reason}`}`);
  }

  #add(kind: LoggedEvent['kind'], text: string): void {
    this.#events = [...this.#events.slice(1 - MAX_EVENTS), { atMs: this.#clock.wallNow(), kind, text }];
  }
}

/** They would push out the others. */
const FREQUENT: ReadonlySet<ClusterEvent['kind']> = new Set(['nodeTagsUpdated', 'localHealth', 'nodeReaped']);
const MAX_EVENTS = 50;
