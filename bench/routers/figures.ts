// The samples of a run, their tables, and the ratios between routers.
import { formatTable } from '../shared/format.ts';
import { median } from '../shared/statistics.ts';

export const PARTS = ['cost', 'chat', 'faults', 'saturation'] as const;
export type Part = (typeof PARTS)[number];

/** The figures of one contender in one round, by column. */
export interface Sample {
  readonly table: string;
  readonly id: string;
  readonly figures: Readonly<Record<string, number>>;
}

export const TOKEN_CPU = 'CPU for a token, µs';
export const REQUEST_CPU = 'CPU for a small request, µs';
export const PROMPT_CPU = 'CPU for a 200 KB prompt, µs';
export const EMBEDDINGS_CPU = 'CPU for 2 MB of embeddings, µs';
export const HITS_OF_IDEAL = 'hits against the ideal';
export const FIRST_TOKEN_MEAN = 'mean first token, ms';
export const BUSIEST = 'busiest server';
export const DELIVERED = 'tokens a second';
export const BROKEN = 'broken responses';

interface Ratio {
  readonly column: string;
  readonly table?: string;
  readonly id: string;
  readonly otherId: string;
}

const RATIOS: readonly Ratio[] = [
  { column: TOKEN_CPU, id: 'server', otherId: 'one-hop' },
  { column: REQUEST_CPU, id: 'server', otherId: 'one-hop' },
  { column: TOKEN_CPU, id: 'sidecars', otherId: 'two-hops' },
  { column: REQUEST_CPU, id: 'sidecars', otherId: 'two-hops' },
  { column: PROMPT_CPU, id: 'server', otherId: 'sglang' },
  { column: EMBEDDINGS_CPU, id: 'server', otherId: 'sglang' },
  { column: DELIVERED, id: 'server', otherId: 'sglang' },
  { column: FIRST_TOKEN_MEAN, table: 'agent-chat:two', id: 'server', otherId: 'sglang' },
  { column: FIRST_TOKEN_MEAN, table: 'agent-chat:restart', id: 'server', otherId: 'sglang' },
];

/** One table for each title: medians over the rounds, with the lowest and highest. */
export function formatSamples(samples: readonly Sample[]): string {
  const tables = [...new Set(samples.map(({ table }) => table))].map((title) => {
    const own = samples.filter(({ table }) => table === title);
    const columns = Object.keys(own[0]?.figures ?? {});
    const rows = [...new Set(own.map(({ id }) => id))].map((id) => [
      id,
      ...columns.map((column) => toCell(valuesOf(own, id, column))),
    ]);
    return `\n${title}\n\n${formatTable(['router', ...columns], rows)}`;
  });
  return tables.join('\n');
}

/** A row for each ratio whose two sides were measured: the median of the ratios within each round. */
export function ratiosOf(samples: readonly Sample[]): string[][] {
  return RATIOS.flatMap(({ column, table, id, otherId }) => {
    const own = samples.filter((sample) => table === undefined || sample.table === table);
    const values = valuesOf(own, id, column);
    const others = valuesOf(own, otherId, column);
    if (values.length === 0 || others.length === 0) return [];
    const ratio = median(values.map((value, round) => value / (others[round] as number)));
    const title = `${column.split(',')[0]}${table ? ` in ${table}` : ''}: ${id} against ${otherId}`;
    return [[title, ratio.toFixed(2)]];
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
  const show = (value: number): string =>
    String(Math.abs(value) >= 100 ? Math.round(value) : Number(value.toPrecision(3)));
  const [lowest, highest] = [Math.min(...values), Math.max(...values)].map(show);
  return `${show(median(values))}${lowest === highest ? '' : ` (${lowest} to ${highest})`}`;
}
