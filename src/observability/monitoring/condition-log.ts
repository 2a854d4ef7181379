import type { Overview, OverviewEvent } from './overview.ts';

/**
 * Adds an event to the overviews when a condition begins or ends that the membership log cannot
 * know, such as an avoided worker or an outage of Redis. The events come from comparing overviews.
 * The log outlasts a closed page, so that an event keeps its time when the page is opened again.
 */
export class ConditionLog {
  /** The conditions that held in the previous overview, by subject. */
  #conditions: ReadonlyMap<string, Condition> = new Map();
  #events: readonly OverviewEvent[] = [];
  #hasGap = true;

  /** Records that overviews were missed, so the changes in the next one have no known time. */
  noteGap(): void {
    this.#hasGap = true;
  }

  addTo(overview: Overview): Overview {
    const conditions = new Map<string, Condition>();
    const time = { atMs: overview.atMs, ...(this.#hasGap && { isEarlier: true }) };
    const events = [...this.#events];
    for (const { subject, condition: observed } of [...avoidanceOf(overview), ...outagesOf(overview)]) {
      const previous = this.#conditions.get(subject);
      const condition = observed === 'unknown' ? previous : observed;
      if (condition === undefined) {
        if (previous !== undefined) events.push({ ...previous.end, ...time });
        continue;
      }
      if (condition.begin.text !== previous?.begin.text) events.push({ ...condition.begin, ...time });
      conditions.set(subject, condition);
    }
    this.#conditions = conditions;
    this.#events = events.slice(-MAX_EVENTS);
    this.#hasGap = false;
    return { ...overview, events: [...overview.events, ...this.#events].sort((a, b) => a.atMs - b.atMs) };
  }
}

/** What an overview says about one subject. The condition is undefined if the subject is well. */
interface Observation {
  readonly subject: string;
  readonly condition: Condition | 'unknown' | undefined;
}

/** The events that report the beginning and the end of a condition. */
interface Condition {
  readonly begin: Pick<OverviewEvent, 'kind' | 'text'>;
  readonly end: Pick<OverviewEvent, 'kind' | 'text'>;
}

function outagesOf({ jobs }: Overview): readonly Observation[] {
  return jobs.map(({ method, outage, queue }): Observation => {
    const subject = `jobs ${method}`;
    if (outage === undefined) return { subject, condition: queue ? undefined : 'unknown' };
    return {
      subject,
      condition: {
        begin: { kind: 'redisDown', text: `jobs of ${method}: ${outage}` },
        end: { kind: 'redisUp', text: `jobs of ${method}: Redis responds again` },
      },
    };
  });
}

function avoidanceOf({ nodes, isPartial }: Overview): readonly Observation[] {
  return nodes
    .filter(({ state }) => state === 'alive')
    .map(({ nodeId, label, avoidedBy, avoidedMethods }): Observation => {
      const subject = `node ${nodeId}`;
      // The caller that avoids the worker may be a node whose figures are missing.
      if (avoidedBy === 0) return { subject, condition: isPartial ? 'unknown' : undefined };
      const avoidedText = avoidedMethods.length > 0 ? `avoided for ${avoidedMethods.join(', ')}` : 'avoided';
      return {
        subject,
        condition: {
          begin: { kind: 'workerAvoided', text: `${label} ${avoidedText}` },
          end: { kind: 'workerRestored', text: `${label} no longer ${avoidedText}` },
        },
      };
    });
}

const MAX_EVENTS = 20;
