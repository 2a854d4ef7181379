import { RpcError } from '../base/errors/rpc-error.ts';
import type { CallStatus } from '../rpc/meters/call-meter.ts';

/** The statistics of a benchmark, as `rpcnet bench --json` prints them. */
export interface BenchStatistics {
  readonly calls: number;
  readonly callsPerSecond: number;
  /** The share of the calls that failed, from 0 to 1. */
  readonly failedShare: number;
  readonly p50Ms: number;
  readonly p90Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  readonly slowestMs: number;
  /** For each status code, the number of calls that ended with it and the first error message. */
  readonly outcomes: readonly { readonly code: CallStatus; readonly calls: number; readonly message?: string }[];
}

/**
 * Collects the outcomes and durations of a benchmark's calls. Durations go into a logarithmic
 * histogram, so percentiles are accurate to 1 % for any number of calls.
 */
export class BenchResult {
  readonly #outcomes = new Map<CallStatus, { calls: number; readonly message?: string }>();
  /**
   * The histogram. Entry `i` counts the calls that took more than 1.01^(i-1) and at most 1.01^i
   * microseconds.
   */
  readonly #counts: number[] = [];
  #calls = 0;
  #slowestMs = 0;

  record(ms: number, error?: RpcError): void {
    const code = error?.code ?? 'OK';
    const outcome = this.#outcomes.get(code) ?? { calls: 0, ...(error && { message: error.message }) };
    outcome.calls++;
    this.#outcomes.set(code, outcome);
    const step = Math.max(0, Math.ceil(Math.log(ms * 1_000) / LOG_BUCKET_RATIO));
    this.#counts[step] = (this.#counts[step] ?? 0) + 1;
    this.#calls++;
    this.#slowestMs = Math.max(this.#slowestMs, ms);
  }

  statistics(seconds: number): BenchStatistics {
    const calls = this.#calls;
    return {
      calls,
      callsPerSecond: calls / seconds,
      failedShare: calls === 0 ? 0 : 1 - (this.#outcomes.get('OK')?.calls ?? 0) / calls,
      p50Ms: this.#percentile(0.5),
      p90Ms: this.#percentile(0.9),
      p99Ms: this.#percentile(0.99),
      p999Ms: this.#percentile(0.999),
      slowestMs: this.#slowestMs,
      outcomes: [...this.#outcomes].map(([code, outcome]) => ({ code, ...outcome })).sort((a, b) => b.calls - a.calls),
    };
  }

  #percentile(share: number): number {
    let left = share * this.#calls;
    const step = this.#counts.findIndex((count = 0) => {
      left -= count;
      return count > 0 && left <= 0;
    });
    return step === -1 ? this.#slowestMs : Math.min(Math.exp(step * LOG_BUCKET_RATIO) / 1_000, this.#slowestMs);
  }
}

const LOG_BUCKET_RATIO = Math.log(1.01);

/** Formats the statistics as lines of text for the terminal. */
export function statisticsLines(statistics: BenchStatistics): readonly string[] {
  const { calls, callsPerSecond, failedShare, outcomes } = statistics;
  const rows = [
    ['calls', `${calls} (${callsPerSecond.toFixed(callsPerSecond < 100 ? 1 : 0)} a second)`],
    ['failed', failedShare === 0 ? 'none' : shareText(failedShare)],
    ['p50', timeText(statistics.p50Ms)],
    ['p90', timeText(statistics.p90Ms)],
    ['p99', timeText(statistics.p99Ms)],
    ['p99.9', timeText(statistics.p999Ms)],
    ['slowest', timeText(statistics.slowestMs)],
  ];
  const errors = outcomes
    .filter(({ code }) => code !== 'OK')
    .map(({ code, calls: count, message }) => `${count} ${code}, the first: ${message}`);
  return [...rows.map(([name = '', value]) => `${name.padEnd(10)}${value}`), ...errors];
}

function timeText(ms: number): string {
  return ms < 999.5 ? `${ms.toPrecision(3)} ms` : `${(ms / 1_000).toPrecision(3)} s`;
}

function shareText(share: number): string {
  return `${Number((100 * share).toPrecision(2))} %`;
}

/**
 * Parses the value of `--fail-if`, for example `p99>50ms,failed>0.1%,rate<1000`. Returns a function
 * that checks a benchmark's statistics and returns one message for each exceeded limit.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readLimits(text: string): (statistics: BenchStatistics) => readonly string[] {
  const checks = text.split(',').map((part) => {
    const [, name = '', sign, number, unit = ''] =
      /^\s*([a-z][\w.]*)\s*([<>])\s*(\d+(?:\.\d+)?)\s*([a-z%]*)\s*$/u.exec(part) ?? [];
    const quantity = QUANTITIES.get(name);
    const factor = quantity?.units[unit];
    if (quantity === undefined || factor === undefined)
      throw new RpcError(
        'INVALID_ARGUMENT',
        `expected limits such as p99>50ms,failed>0.1%,rate<1000, got ${JSON.stringify(part)}`,
      );
    const limit = Number(number) * factor;
    return (statistics: BenchStatistics): readonly string[] => {
      const value = quantity.read(statistics);
      return (sign === '>' ? value > limit : value < limit) ? [`${part.trim()}: it was ${quantity.text(value)}`] : [];
    };
  });
  return (statistics) => checks.flatMap((check) => check(statistics));
}

interface Quantity {
  readonly read: (statistics: BenchStatistics) => number;
  readonly text: (value: number) => string;
  /** The factor that converts each accepted unit to the unit of `read`. */
  readonly units: Readonly<Record<string, number>>;
}

const time = (read: Quantity['read']): Quantity => ({ read, text: timeText, units: { ms: 1, s: 1_000 } });

const QUANTITIES: ReadonlyMap<string, Quantity> = new Map([
  ['p50', time(({ p50Ms }) => p50Ms)],
  ['p90', time(({ p90Ms }) => p90Ms)],
  ['p99', time(({ p99Ms }) => p99Ms)],
  ['p99.9', time(({ p999Ms }) => p999Ms)],
  ['slowest', time(({ slowestMs }) => slowestMs)],
  ['failed', { read: ({ failedShare }) => failedShare, text: shareText, units: { '%': 0.01 } }],
  ['rate', { read: ({ callsPerSecond }) => callsPerSecond, text: (value) => value.toFixed(0), units: { '': 1 } }],
]);
