import { percentile } from '../cluster/percentile.ts';
import { formatRatio, formatTable, formatTime } from '../shared/format.ts';
import { median } from '../shared/statistics.ts';
import { TIERS, type Tier } from './shop.ts';

/** What one mesh did in one round. */
export interface MeshFigures {
  readonly perSecond: number;
  readonly p50Us: number;
  readonly p99Us: number;
  /** CPU for each request, of all processes of a tier together. */
  readonly cpuUs: Readonly<Record<Tier, number>>;
}

/** The rounds at one load. Figures with the same index are of the same round. */
export interface LoadResult {
  readonly inFlight: number;
  readonly rpcnet: readonly MeshFigures[];
  readonly moleculer: readonly MeshFigures[];
}

/** A table of the medians over the rounds. */
export function formatFigures(results: readonly LoadResult[]): string {
  const head = ['at once', '', 'requests a second', 'p50', 'p99', 'CPU, caller', 'CPU, Orders', 'CPU, Stock', 'CPU, Payments'];
  const rows = results.flatMap(({ inFlight, rpcnet, moleculer }) => [
    [String(inFlight), 'RpcNet', ...toCells(rpcnet)],
    [String(inFlight), 'Moleculer', ...toCells(moleculer)],
  ]);
  return formatTable(head, rows);
}

/** A table of RpcNet against Moleculer. Ratios are taken within a round, where both saw the same machine. */
export function formatRatios(results: readonly LoadResult[]): string {
  const rows = results.map(({ inFlight, rpcnet, moleculer }) => {
    const ratios = rpcnet.map(({ perSecond }, round) => perSecond / (moleculer[round] as MeshFigures).perSecond);
    const range = (from: number, to: number): string =>
      `${formatRatio(percentile(ratios, from))} to ${formatRatio(percentile(ratios, to))}`;
    return [String(inFlight), formatRatio(median(ratios)), range(0.25, 0.75), range(0, 1)];
  });
  return formatTable(['at once', 'rate, RpcNet : Moleculer', 'middle half of the rounds', 'all rounds'], rows);
}

function toCells(rounds: readonly MeshFigures[]): string[] {
  const of = (value: (figures: MeshFigures) => number): number => median(rounds.map(value));
  return [
    of(({ perSecond }) => perSecond).toFixed(0),
    formatTime(of(({ p50Us }) => p50Us)),
    formatTime(of(({ p99Us }) => p99Us)),
    ...TIERS.map((tier) => `${of(({ cpuUs }) => cpuUs[tier]).toFixed(1)} us`),
  ];
}
