import { anyMethodOf, type CallReport } from '../../cluster/admin/admin-protocol.ts';
import { isModelRow, MODEL_SERVICE } from '../../cluster/admin/model-tags.ts';
import { serviceOf } from '../../rpc/services/reflection.ts';
import { groupBy, type OutgoingRate, sumOf } from './call-rates.ts';
import { ownCallsIn } from './service-rates.ts';

/** Early calls of one service that have ended within one report interval. */
export interface EndedEarlyCalls {
  readonly service: string;
  readonly count: number;
  /** The time since the report that showed their end. */
  readonly ageSeconds: number;
}

/**
 * The calls that a new node began before its first report, as a runner does that starts with a
 * backlog of jobs. A node counts its calls by worker and method only from that report on. The
 * workers have counted the early calls all the same, which would seem to have come from outside.
 */
export class EarlyCalls {
  #ended: readonly EndedEarlyCalls[];

  constructor(firstReport: CallReport) {
    this.#ended = firstReport.services
      .map(({ name, outcomes }) => ({
        service: isModelRow(name) ? MODEL_SERVICE : name,
        count: ownCallsIn(outcomes),
        ageSeconds: 0,
      }))
      .filter(({ count }) => count > 0);
  }

  get ended(): readonly EndedEarlyCalls[] {
    return this.#ended;
  }

  /** Adds a report interval, given the node's outgoing calls at its start and at its end. */
  add(before: readonly OutgoingRate[], after: readonly OutgoingRate[], seconds: number): void {
    const stillRunning = runningByService(after);
    const newlyEnded = [...runningByService(before)]
      .map(([service, count]) => ({ service, count: count - (stillRunning.get(service) ?? 0), ageSeconds: 0 }))
      .filter(({ count }) => count > 0);
    const aged = this.#ended.map((calls) => ({ ...calls, ageSeconds: calls.ageSeconds + seconds }));
    this.#ended = [...aged, ...newlyEnded];
  }

  /** Discards the calls that ended more than `maxSeconds` ago. */
  trim(maxSeconds: number): void {
    this.#ended = this.#ended.filter(({ ageSeconds }) => ageSeconds <= maxSeconds);
  }
}

/** Counts the early calls that still run, which a report lists without their methods. */
function runningByService(made: readonly OutgoingRate[]): ReadonlyMap<string, number> {
  const earlyCalls = made.filter(({ method }) => method === anyMethodOf(serviceOf(method)));
  const callsByService = groupBy(earlyCalls, ({ method }) => serviceOf(method));
  return new Map([...callsByService].map(([service, calls]) => [service, sumOf(calls, ({ inFlight }) => inFlight)]));
}
