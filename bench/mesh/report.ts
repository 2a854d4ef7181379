import { percentile } from '../cluster/percentile.ts';
import { formatRatio, formatTable, formatTime } from '../shared/format.ts';
import { median } from '../shared/statistics.ts';
import { LIBRARIES, type Library, TIERS, type Tier } from './shop.ts';

/** What one mesh did in one round. */
export interface MeshFigures {
  readonly perSecond: number;
  readonly p50Us: number;
  readonly p99Us: number;
  /** CPU for each request, of all processes of a tier together. */
  readonly cpuUs: Readonly<Record<Tier, number>>;
}

/** The rounds at one load. Figures with the same index are of the same round. */
export type LoadResult = { readonly inFlight: number } & { [Name in Library]?: readonly MeshFigures[] };

/** A table of the medians over the rounds. */
export function formatFigures(results: readonly LoadResult[]): string {
  const head = [
    'at once',
    '',
    'requests a second',
    'p50',
    'p99',
    'CPU, caller',
    'CPU, Orders',
    'CPU, Stock',
    'CPU, Payments',
  ];
  const rows = results.flatMap((result) =>
    roundsOf(result).map(([name, rounds]) => [String(result.inFlight), name, ...toCells(rounds)]),
  );
  return formatTable(head, rows);
}

/** A table of RpcNet against each other library. Ratios are taken within a round, where both saw the same machine. */
export function formatRatios(results: readonly LoadResult[]): string {
  const rows = results.flatMap(({ rpcnet = [], ...peers }) =>
    roundsOf(peers).map(([name, rounds]) => {
      const ratios = rpcnet.map(({ perSecond }, round) => perSecond / (rounds[round] as MeshFigures).perSecond);
      const range = (from: number, to: number): string =>
        `${formatRatio(percentile(ratios, from))} to ${formatRatio(percentile(ratios, to))}`;
      return [name, String(peers.inFlight), formatRatio(median(ratios)), range(0.25, 0.75), range(0, 1)];
    }),
  );
  return formatTable(['against', 'at once', "RpcNet's rate", 'middle half of the rounds', 'all rounds'], rows);
}

/** A table of the time that each library has taken for its first requests. */
export function formatColdStart(requests: number, elapsedMs: ReadonlyMap<Library, number>): string {
  const ownMs = elapsedMs.get('rpcnet') as number;
  const rows = [...elapsedMs].map(([library, ms]) => [
    LIBRARIES[library],
    ((1_000 * requests) / ms).toFixed(0),
    formatRatio(ms / ownMs),
  ]);
  return formatTable([`the first ${requests} requests`, 'requests a second', "RpcNet's rate"], rows);
}

function roundsOf({ inFlight: _, ...libraries }: LoadResult): readonly (readonly [string, readonly MeshFigures[]])[] {
  return Object.entries(libraries).map(([library, rounds]) => [LIBRARIES[library as Library], rounds]);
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
