import { entryOf } from './call-meter.ts';

/** What a gateway has counted for one model, or for one other path. */
export class ModelUsage {
  /** Requests of clients that have ended, by HTTP status. A stream that broke off counts with the status of its error. */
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
}

/** How a request ended at one server: `ok` unless the server failed, else the server's HTTP status or the form of its failure. */
export type RunOutcome = 'ok' | `${number}` | 'aborted' | 'broke_off' | 'stalled' | 'invalid';

export interface TokenCounts {
  input: number;
  output: number;
}
