import { RpcError } from '../../base/errors/rpc-error.ts';
import type { CallStatus } from '../../rpc/meters/call-meter.ts';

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
  readonly #bucketCounts: number[] = [];
  #callCount = 0;
  #slowestMs = 0;

  record(ms: number, error?: RpcError): void {
    const statusCode = error?.code ?? 'OK';
    const outcome = this.#outcomes.get(statusCode) ?? { calls: 0, ...(error && { message: error.message }) };
    outcome.calls++;
    this.#outcomes.set(statusCode, outcome);
    const bucketIndex = Math.max(0, Math.ceil(Math.log(ms * 1_000) / LOG_BUCKET_RATIO));
    this.#bucketCounts[bucketIndex] = (this.#bucketCounts[bucketIndex] ?? 0) + 1;
    this.#callCount++;
    this.#slowestMs = Math.max(this.#slowestMs, ms);
  }

  statistics(seconds: number): BenchStatistics {
    const callCount = this.#callCount;
    return {
      calls: callCount,
      callsPerSecond: callCount / seconds,
      failedShare: callCount === 0 ? 0 : 1 - (this.#outcomes.get('OK')?.calls ?? 0) / callCount,
      p50Ms: this.#percentileMs(0.5),
      p90Ms: this.#percentileMs(0.9),
      p99Ms: this.#percentileMs(0.99),
      p999Ms: this.#percentileMs(0.999),
      slowestMs: this.#slowestMs,
      outcomes: [...this.#outcomes].map(([code, outcome]) => ({ code, ...outcome })).sort((a, b) => b.calls - a.calls),
    };
  }

  #percentileMs(share: number): number {
    let callsLeft = share * this.#callCount;
    const bucketIndex = this.#bucketCounts.findIndex((count = 0) => {
      callsLeft -= count;
      return count > 0 && callsLeft <= 0;
    });
    return bucketIndex === -1
      ? this.#slowestMs
      : Math.min(Math.exp(bucketIndex * LOG_BUCKET_RATIO) / 1_000, this.#slowestMs);
  }
}

const LOG_BUCKET_RATIO = Math.log(1.01);

/** Formats the statistics as lines of text for the terminal. */
export function statisticsLines(statistics: BenchStatistics): readonly string[] {
  const { calls, callsPerSecond, failedShare, outcomes } = statistics;
  const rows = [
    ['calls', `${calls} (${callsPerSecond.toFixed(callsPerSecond < 100 ? 1 : 0)} a second)`],
    ['failed', failedShare === 0 ? 'none' : formatPercent(failedShare)],
    ['p50', formatDuration(statistics.p50Ms)],
    ['p90', formatDuration(statistics.p90Ms)],
    ['p99', formatDuration(statistics.p99Ms)],
    ['p99.9', formatDuration(statistics.p999Ms)],
    ['slowest', formatDuration(statistics.slowestMs)],
  ];
  const errors = outcomes
    .filter(({ code }) => code !== 'OK')
    .map(({ code, calls: count, message }) => `${count} ${code}, the first: ${message}`);
  return [...rows.map(([name = '', value]) => `${name.padEnd(10)}${value}`), ...errors];
}

function formatDuration(ms: number): string {
  return ms < 999.5 ? `${ms.toPrecision(3)} ms` : `${(ms / 1_000).toPrecision(3)} s`;
}

function formatPercent(share: number): string {
  return `${Number((100 * share).toPrecision(2))} %`;
}

/**
 * Parses the value of `--fail-if`, for example `p99>50ms,failed>0.1%,rate<1000`. Returns a function
 * that checks a benchmark's statistics and returns one message for each exceeded limit.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function readLimits(text: string): (statistics: BenchStatistics) => readonly string[] {
  const limitChecks = text.split(',').map((part) => {
    const [, name = '', comparison, numberText, unit = ''] =
      /^\s*([a-z][\w.]*)\s*([<>])\s*(\d+(?:\.\d+)?)\s*([a-z%]*)\s*$/u.exec(part) ?? [];
    const quantity = BENCH_QUANTITIES.get(name);
    const unitFactor = quantity?.units[unit];
    if (quantity === undefined || unitFactor === undefined)
      throw new RpcError(
        'INVALID_ARGUMENT',
        `expected limits such as p99>50ms,failed>0.1%,rate<1000, got ${JSON.stringify(part)}`,
      );
    const limit = Number(numberText) * unitFactor;
    return (statistics: BenchStatistics): readonly string[] => {
      const value = quantity.read(statistics);
      return (comparison === '>' ? value > limit : value < limit)
        ? [`${part.trim()}: it was ${quantity.text(value)}`]
        : [];
    };
  });
  return (statistics) => limitChecks.flatMap((check) => check(statistics));
}

interface BenchQuantity {
  readonly read: (statistics: BenchStatistics) => number;
  readonly text: (value: number) => string;
  /** The factor that converts each accepted unit to the unit of `read`. */
  readonly units: Readonly<Record<string, number>>;
}

const timeQuantity = (read: BenchQuantity['read']): BenchQuantity => ({
  read,
  text: formatDuration,
  units: { ms: 1, s: 1_000 },
});

const BENCH_QUANTITIES: ReadonlyMap<string, BenchQuantity> = new Map([
  ['p50', timeQuantity(({ p50Ms }) => p50Ms)],
  ['p90', timeQuantity(({ p90Ms }) => p90Ms)],
  ['p99', timeQuantity(({ p99Ms }) => p99Ms)],
  ['p99.9', timeQuantity(({ p999Ms }) => p999Ms)],
  ['slowest', timeQuantity(({ slowestMs }) => slowestMs)],
  ['failed', { read: ({ failedShare }) => failedShare, text: formatPercent, units: { '%': 0.01 } }],
  ['rate', { read: ({ callsPerSecond }) => callsPerSecond, text: (value) => value.toFixed(0), units: { '': 1 } }],
]);
