import { entryOf } from './call-meter.ts';

/** What a gateway has counted for one model, or for one other path. */
export class ModelUsage {
  /**
   * Requests of clients that have ended, by HTTP status. A stream that broke off counts with the
   * status of its error.
   */
  readonly requests: Map<number, number> = new Map();
  /** By the name of a server: the requests that it ran, by outcome. */
  readonly runs: Map<string, Map<RunOutcome, number>> = new Map();
  /** By the name of an API key, which is empty without keys. */
  readonly tokens: Map<string, TokenCounts> = new Map();

  noteRequest(status: number): void {
    this.requests.set(status, (this.requests.get(status) ?? 0) + 1);
  }

  noteRun(server: string, outcome: RunOutcome): void {
    const outcomes = entryOf(this.runs, server, () => new Map<RunOutcome, number>());
    outcomes.set(outcome, (outcomes.get(outcome) ?? 0) + 1);
  }

  noteTokens(keyName: string, { input, output }: TokenCounts): void {
    const sums = entryOf(this.tokens, keyName, () => ({ input: 0, output: 0 }));
    sums.input += input;
    sums.output += output;
  }

  /** The sums over all statuses and servers. */
  totals(): UsageTotals {
    const totals = { requests: 0, failedRequests: 0, runs: 0, failedRuns: 0 };
    for (const [status, count] of this.requests) {
      totals.requests += count;
      if (isFailedStatus(status)) totals.failedRequests += count;
    }
    for (const [outcome, count] of [...this.runs.values()].flatMap((outcomes) => [...outcomes])) {
      totals.runs += count;
      if (outcome !== 'ok') totals.failedRuns += count;
    }
    return totals;
  }
}

/**
 * The requests of clients, and their runs at servers. A request that moves to another server has
 * several runs.
 */
export interface UsageTotals {
  readonly requests: number;
  readonly failedRequests: number;
  readonly runs: number;
  readonly failedRuns: number;
}

/** Whether an HTTP status is a failure of the pool. Other 4xx statuses are the client's own. */
export function isFailedStatus(status: number): boolean {
  return status >= 500 || status === 429;
}

/**
 * How a request ended at one server: `ok` unless the server failed, else the server's HTTP status
 * or the form of its failure.
 */
export type RunOutcome = 'ok' | `${number}` | 'aborted' | 'broke_off' | 'stalled' | 'invalid';

export interface TokenCounts {
  input: number;
  output: number;
}
