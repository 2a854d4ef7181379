import { findOrAdd } from '../../base/util/lists.ts';
import type { MembershipEvent } from '../../gossip/swim/effects.ts';
import { isActive } from '../../gossip/swim/node-info.ts';
import { hasSameTags } from '../../gossip/swim/tags.ts';

/**
 * A membership event as subscribers get it. `version` counts the changes of this node's member
 * list. It never decreases, differs between nodes, and restarts with the process. No event after a
 * `snapshot` or `eventsDropped` repeats a change that is already in the `nodes` of that event.
 */
export type ClusterEvent = MembershipEvent & { readonly version: number };

/**
 * Coalesces a series of events. For each node, keeps only the few events that lead to the same
 * final state, in their original order. The result follows the usual order of events: `nodeJoined`
 * comes first, and `nodeFailed` or `nodeLeft` is followed only by the node's return. Only the last
 * `localHealth` is kept. Expulsions and events that are not about a node are all kept.
 */
export function netEvents(events: readonly ClusterEvent[]): readonly ClusterEvent[] {
  const eventsByNode = new Map<string, NodeEvent[]>();
  const keptEvents: ClusterEvent[] = [];
  let healthEvent: ClusterEvent | undefined;
  for (const event of events) {
    if (event.kind === 'localHealth') healthEvent = event;
    else if (!isAboutPresence(event)) keptEvents.push(event);
    else findOrAdd(eventsByNode, event.node.nodeId, () => []).push(event);
  }
  if (healthEvent !== undefined) keptEvents.push(healthEvent);
  const netNodeEvents = [...eventsByNode.values()].flatMap(netOfNode);
  // The sort is stable, so an event that is not about a node stays behind a node's event with the
  // same version.
  return [...netNodeEvents, ...keptEvents].sort((a, b) => a.version - b.version);
}

/**
 * The events that change a node's entry in the member list. `nodeExpelled` is not among them,
 * because the `nodeLeft` before it has already made the change.
 */
type NodeEvent = Exclude<Extract<ClusterEvent, { readonly node: unknown }>, { readonly kind: 'nodeExpelled' }>;
type ListedState = 'absent' | 'alive' | 'suspect' | 'failed' | 'left';

/**
 * Whether the event changes a node's entry in the member list, so that a later snapshot of all
 * nodes makes the event redundant.
 */
export function isAboutPresence(event: ClusterEvent): event is NodeEvent {
  return 'node' in event && event.kind !== 'nodeExpelled';
}

/**
 * Coalesces the events of one node. The node may have left and rejoined several times, so its
 * events are split into periods of membership. The last period is always kept. The first period is
 * kept too if the subscriber already knew the node, so that the subscriber sees that period end.
 * All other periods are dropped.
 */
function netOfNode(events: readonly NodeEvent[]): readonly NodeEvent[] {
  const memberships = splitIntoMemberships(events);
  const [first = []] = memberships;
  const lastMembership = memberships.at(-1) ?? first;
  return memberships.length === 1 || stateBefore(first) === 'absent'
    ? netOfMembership(lastMembership)
    : [...netOfMembership(first), ...netOfMembership(lastMembership)];
}

/**
 * Splits the events of a node into its periods of membership. A period ends when the node leaves,
 * or when it is removed from the member list.
 */
function splitIntoMemberships(events: readonly NodeEvent[]): readonly (readonly NodeEvent[])[] {
  const memberships: NodeEvent[][] = [];
  let membership: NodeEvent[] = [];
  events.forEach((event, i) => {
    membership.push(event);
    const endsMembership =
      event.kind === 'nodeReaped' || (event.kind === 'nodeLeft' && events[i + 1]?.kind !== 'nodeReaped');
    if (!endsMembership && i < events.length - 1) return;
    memberships.push(membership);
    membership = [];
  });
  return memberships;
}

function netOfMembership(events: readonly NodeEvent[]): readonly NodeEvent[] {
  const initialState = stateBefore(events);
  const finalState = stateAfter(events);
  if (finalState === 'absent') return netOfEnd(events, initialState);
  const openingEvent = findOpeningEvent(events, initialState, finalState);
  const fromState = openingEvent === undefined ? initialState : 'alive';
  const candidateEvents = [
    openingEvent,
    stateChangeEvent(events, fromState, finalState),
    openingEvent === undefined || openingEvent.kind === 'nodeRecovered' ? netTagsEvent(events, finalState) : undefined,
  ];
  const keptEvents = candidateEvents.filter((event) => event !== undefined);
  const { node } = events.at(-1) as NodeEvent;
  if (finalState === 'alive') return keptEvents.map((event) => ({ ...event, node }));
  // If the node ends up suspect or gone, it was still alive when it joined or recovered. So only
  // the last event gets the node's current state.
  const lastVersion = Math.max(...keptEvents.map((event) => event.version));
  return keptEvents.map((event) => (event.version === lastVersion ? { ...event, node } : event));
}

/**
 * Coalesces a node's events when the last of them removes the node from the member list. If the
 * subscriber already knew that the node had failed or left, only the removal is kept. Otherwise the
 * `nodeFailed` or `nodeLeft` event is kept too, and so is any `nodeJoined`.
 *
 * A join and a removal do not cancel each other out. The subscriber may still list an earlier
 * process of the same node as departed, and must remove that entry too.
 */
function netOfEnd(events: readonly NodeEvent[], initialState: ListedState): readonly NodeEvent[] {
  const endEvents = events.slice(-1);
  if (initialState === 'failed' || initialState === 'left') return endEvents;
  return [
    lastEventOfKind(events, 'nodeJoined'),
    lastEventOfKind(events, 'nodeFailed') ?? lastEventOfKind(events, 'nodeLeft'),
    ...endEvents,
  ].filter((event) => event !== undefined);
}

/**
 * Returns the event by which the node appeared: it joined, restarted, or recovered from a failure
 * without failing again.
 */
function findOpeningEvent(
  events: readonly NodeEvent[],
  initialState: ListedState,
  finalState: ListedState,
): NodeEvent | undefined {
  if (initialState === 'absent') return lastEventOfKind(events, 'nodeJoined');
  const restartEvent = lastEventOfKind(events, 'nodeRestarted');
  if (restartEvent !== undefined)
    return { ...restartEvent, previous: firstEventOfKind(events, 'nodeRestarted')?.previous ?? restartEvent.previous };
  const recoveryEvent =
    initialState === 'failed' && finalState !== 'failed' ? firstEventOfKind(events, 'nodeRecovered') : undefined;
  return recoveryEvent;
}

/** Returns the event that takes a node from the state `from` to the state `to`. */
function stateChangeEvent(events: readonly NodeEvent[], from: ListedState, to: ListedState): NodeEvent | undefined {
  if (from === to) return undefined;
  switch (to) {
    case 'alive': {
      const recoveryEvent = lastEventOfKind(events, 'nodeRecovered');
      return recoveryEvent && { ...recoveryEvent, previousState: 'suspect' };
    }
    case 'suspect':
      return lastEventOfKind(events, 'nodeSuspect');
    case 'failed':
      return lastEventOfKind(events, 'nodeFailed');
    case 'left':
      return lastEventOfKind(events, 'nodeLeft');
    case 'absent':
      return undefined;
  }
}

function netTagsEvent(events: readonly NodeEvent[], finalState: ListedState): NodeEvent | undefined {
  const lastTagsEvent = lastEventOfKind(events, 'nodeTagsUpdated');
  if (lastTagsEvent === undefined || finalState === 'absent' || !isActive(finalState)) return undefined;
  const previousTags = firstEventOfKind(events, 'nodeTagsUpdated')?.previousTags ?? lastTagsEvent.previousTags;
  // Adding a service also causes a `nodeTagsUpdated` event, in which the old and new tags are
  // equal. Such an event must not be dropped as a change without effect.
  const hasNewService = events.some(
    (event) => event.kind === 'nodeTagsUpdated' && hasSameTags(event.previousTags, event.node.tags),
  );
  return hasSameTags(previousTags, lastTagsEvent.node.tags) && !hasNewService
    ? undefined
    : { ...lastTagsEvent, previousTags };
}

/** Returns the state in which the subscriber knew the node before the first of these events. */
function stateBefore(events: readonly NodeEvent[]): ListedState {
  const firstEvent = events[0] as NodeEvent;
  switch (firstEvent.kind) {
    case 'nodeJoined':
      return 'absent';
    case 'nodeRestarted':
      return firstEvent.previous.state;
    case 'nodeRecovered':
      return firstEvent.previousState;
    case 'nodeSuspect':
    case 'nodeLeft':
      return 'alive';
    case 'nodeFailed':
      return 'suspect';
    case 'nodeTagsUpdated':
    case 'nodeReaped':
      return firstEvent.node.state;
  }
}

function stateAfter(events: readonly NodeEvent[]): ListedState {
  const lastEvent = events.at(-1) as NodeEvent;
  return lastEvent.kind === 'nodeReaped' ? 'absent' : lastEvent.node.state;
}

function lastEventOfKind<K extends NodeEvent['kind']>(
  events: readonly NodeEvent[],
  kind: K,
): Extract<NodeEvent, { readonly kind: K }> | undefined {
  return firstEventOfKind([...events].reverse(), kind);
}

function firstEventOfKind<K extends NodeEvent['kind']>(
  events: readonly NodeEvent[],
  kind: K,
): Extract<NodeEvent, { readonly kind: K }> | undefined {
  return events.find((event): event is Extract<NodeEvent, { readonly kind: K }> => event.kind === kind);
}
