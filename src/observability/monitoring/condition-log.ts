import type { Overview, OverviewEvent } from './overview.ts';

/**
 * Adds an event to the overviews when callers begin or cease to avoid a worker. Only the callers
 * know that, so the events come from comparing overviews, and not from the membership log.
 */
export class AvoidanceLog {
  /** What each worker was avoided for in the previous overview, by node id. */
  #avoidedByNode: ReadonlyMap<string, string> = new Map();
  #events: readonly OverviewEvent[] = [];

  addTo(overview: Overview): Overview {
    const { nodes, atMs } = overview;
    const avoidedByNode = new Map<string, string>();
    const newEvents: OverviewEvent[] = [];
    for (const { nodeId, label, state, avoidedBy, avoidedMethods } of nodes) {
      if (state !== 'alive') continue;
      const avoidedText = avoidedMethods.length > 0 ? `avoided for ${avoidedMethods.join(', ')}` : 'avoided';
      const earlierText = this.#avoidedByNode.get(nodeId);
      if (avoidedBy > 0) avoidedByNode.set(nodeId, avoidedText);
      if (avoidedBy > 0 && avoidedText !== earlierText)
        newEvents.push({ atMs, kind: 'workerAvoided', text: `${label} ${avoidedText}` });
      if (avoidedBy === 0 && earlierText !== undefined)
        newEvents.push({ atMs, kind: 'workerRestored', text: `${label} no longer ${earlierText}` });
    }
    this.#avoidedByNode = avoidedByNode;
    this.#events = [...this.#events, ...newEvents].slice(-MAX_EVENTS);
    return { ...overview, events: [...overview.events, ...this.#events].sort((a, b) => a.atMs - b.atMs) };
  }
}

const MAX_EVENTS = 20;
