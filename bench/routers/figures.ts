// The samples of a run, their tables, and the ratios that RpcNet is to reach.
import { formatTable } from '../format.ts';
import { median } from '../statistics.ts';

export const PARTS = ['cost', 'chat', 'faults'] as const;
export type Part = (typeof PARTS)[number];

/** The figures of one contender in one round, by column. */
export interface Sample {
  readonly table: string;
  readonly id: string;
  readonly figures: Readonly<Record<string, number>>;
}

export const TOKEN_CPU = 'CPU for a token, µs';
export const REQUEST_CPU = 'CPU for a small request, µs';
export const CACHE_HITS = 'cache hits, %';
export const FIRST_TOKEN_P99 = 'first token p99, ms';
export const BROKEN = 'broken responses';

type Target = readonly [column: string, id: string, otherId: string, must: number | undefined, aim: number];

const TARGETS: readonly Target[] = [
  [TOKEN_CPU, 'server', 'one-hop', 1.3, 0.9],
  [REQUEST_CPU, 'server', 'one-hop', 2.5, 1.5],
  [TOKEN_CPU, 'sidecars', 'two-hops', 1, 0.8],
  [REQUEST_CPU, 'sidecars', 'two-hops', 1.6, 1.2],
  [CACHE_HITS, 'sidecars', 'sglang', 0.97, 1],
  [CACHE_HITS, 'server', 'sglang', 0.97, 1],
  [FIRST_TOKEN_P99, 'sidecars', 'sglang', undefined, 0.9],
  [FIRST_TOKEN_P99, 'server', 'sglang', undefined, 0.9],
  [FIRST_TOKEN_P99, 'sidecars-no-capacity', 'sidecars', 1.3, 1],
  [FIRST_TOKEN_P99, 'server-no-capacity', 'server', 1.3, 1],
];

/** One table for each title: medians over the rounds, with the lowest and highest. */
export function formatSamples(samples: readonly Sample[]): string {
  const tables = [...new Set(samples.map(({ table }) => table))].map((title) => {
    const own = samples.filter(({ table }) => table === title);
    const columns = Object.keys(own[0]?.figures ?? {});
    const rows = [...new Set(own.map(({ id }) => id))].map((id) => [id, ...columns.map((column) => toCell(valuesOf(own, id, column)))]);
    return `\n${title}\n\n${formatTable(['router', ...columns], rows)}`;
  });
  return tables.join('\n');
}

/** A row for each target whose two sides were measured: the median of the ratios within each round, must and aim. */
export function compareWithTargets(samples: readonly Sample[]): string[][] {
  return TARGETS.flatMap(([column, id, otherId, must, aim]) => {
    const others = valuesOf(samples, otherId, column);
    const ratios = valuesOf(samples, id, column).map((value, round) => value / (others[round] as number));
    if (ratios.length === 0 || others.length === 0) return [];
    const ratio = median(ratios);
    const isMet = must === undefined || (column === CACHE_HITS ? ratio >= must : ratio <= must);
    const measured = `${ratio.toFixed(2)}${isMet ? '' : ' (missed)'}`;
    return [[`${column.split(',')[0]}: ${id} against ${otherId}`, measured, String(must ?? '-'), String(aim)]];
  });
}

export function quantile(values: readonly number[], share: number): number {
  return values.toSorted((a, b) => a - b)[Math.round(share * (values.length - 1))] ?? Number.NaN;
}

export function sum(values: readonly number[]): number {
  return values.reduce((a, b) => a + b, 0);
}

function valuesOf(samples: readonly Sample[], id: string, column: string): number[] {
  return samples.filter((sample) => sample.id === id).flatMap(({ figures }) => figures[column] ?? []);
}

function toCell(values: readonly number[]): string {
  const show = (value: number): string => String(Math.abs(value) >= 100 ? Math.round(value) : Number(value.toPrecision(3)));
  const [lowest, highest] = [Math.min(...values), Math.max(...values)].map(show);
  return `${show(median(values))}${lowest === highest ? '' : ` (${lowest} to ${highest})`}`;
}
