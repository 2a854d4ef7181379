import type { SideFigures } from './report.ts';
import { type Comparison, type ContenderResult, compare, type PointRatio } from './summary.ts';

/** One of the figures that RpcNet is to reach, beside what was measured. */
export interface TargetRow {
  readonly figure: string;
  /** With its unit. */
  readonly measured: string;
  readonly mustReach: string;
  readonly aim: string;
}

interface Results extends SideFigures {
  readonly contenders: readonly ContenderResult[];
  readonly comparisons: readonly Comparison[];
}

/** A figure with the bounds that it is held against. */
interface Target {
  readonly figure: string;
  readonly value: number | undefined;
  readonly mustReach: number | undefined;
  readonly aim: number | string | undefined;
  readonly better: 'higher' | 'lower';
  readonly format: (value: number) => string;
}

/** The table of targets, without those that the run did not measure. */
export function compareWithTargets(results: Results): TargetRow[] {
  const targets: Target[] = [...unaryTargets(results), ...ceilingReports(results), ...sideTargets(results), ...reports(results)];
  return targets.flatMap(toRow);
}

function unaryTargets({ contenders, comparisons }: Results): Target[] {
  const peers = comparisons.filter(({ subjectId, role }) => subjectId === QUIC && role === 'peer');
  const grpc = peers.find(({ otherId }) => otherId === GRPC);
  const others = peers.filter(({ otherId }) => otherId !== GRPC && contenders.some(({ id }) => id === otherId));
  const rates = others.map((comparison) => ({ name: comparison.other, rate: ratioOf(comparison, 'unary x 256')?.rate ?? Number.NaN }));
  const fastest = rates.filter(({ rate }) => !Number.isNaN(rate)).sort((a, b) => a.rate - b.rate)[0];
  const peerName = fastest === undefined ? '' : ` (${fastest.name})`;
  return [
    rateTarget('unary, 256 in flight, QUIC, against grpc-js on TLS', ratioOf(grpc, 'unary x 256')?.rate, [25, 40]),
    rateTarget(`the same against the fastest other peer${peerName}`, fastest?.rate, [2.5, 4]),
    rateTarget('server streaming, 64 streams, QUIC, against grpc-js', ratioOf(grpc, 'stream x 64')?.rate, [10, 18]),
    rateTarget('server streaming, 1 stream, QUIC, against grpc-js', ratioOf(grpc, 'stream x 1')?.rate, [10, 18]),
  ];
}

function ceilingReports({ contenders }: Results): Target[] {
  const against = (id: string, otherId: string, point: string): PointRatio | undefined => {
    const [subject, other] = [id, otherId].map((wanted) => contenders.find((contender) => contender.id === wanted));
    return subject && other && ratioOf(compare(subject, other), point);
  };
  return [
    rateTarget('items of one stream on TLS against raw frames', against(TLS, RAW_TLS, 'stream x 1')?.rate),
    rateTarget('256 calls in flight on TLS against raw frames', against(TLS, RAW_TLS, 'unary x 256')?.rate),
    {
      figure: 'one call at a time on QUIC: p50 against raw TLS frames',
      value: against(QUIC, RAW_TLS, 'unary x 1')?.p50,
      mustReach: undefined,
      aim: undefined,
      better: 'lower',
      format: times,
    },
    rateTarget('1 MB messages on TLS against raw bytes', against(TLS, RAW_TLS, 'bulk x 8')?.rate),
    rateTarget('256 calls in flight, with metrics against without', against(METRICS, TLS, 'unary x 256')?.rate),
  ];
}

function sideTargets({ cluster, openStreams }: Results): Target[] {
  const memory = TRANSPORTS.map(({ name, id }): Target => {
    const use = openStreams[id];
    const value = use && use.client.heldBytes + use.server.heldBytes;
    return {
      figure: `an open stream of 10,000, both sides together, ${name}`,
      value,
      mustReach: 20e3,
      aim: 8e3,
      better: 'lower',
      format: kilobytes,
    };
  });
  const figure = 'director and three workers through ClusterClient against direct calls: added p50';
  return [
    { figure, value: cluster?.addedP50Us, mustReach: 30, aim: 10, better: 'lower', format: microseconds },
    rateTarget('64 calls through a ClusterClient against direct calls', cluster?.rateOfDirect),
    ...memory,
  ];
}

function reports({ contenders, handshakes }: Results): Target[] {
  const report = { mustReach: undefined, aim: undefined, better: 'lower' } as const;
  return TRANSPORTS.flatMap(({ name, id }): Target[] => [
    {
      ...report,
      figure: `garbage per unary call on the client, ${name}`,
      value: contenders.find((contender) => contender.id === id)?.allocatedBytes,
      aim: 'lowest',
      format: kilobytes,
    },
    { ...report, figure: `connect to first answer, full handshake, ${name}`, value: handshakes[id]?.fullUs, format: milliseconds },
    {
      ...report,
      // Without certainty the time may be that of full handshakes whose tickets were refused.
      figure: `connect to first answer, ${handshakes[id]?.isResumptionCertain === false ? 'ticket shown, acceptance unknown' : 'resumed session'}, ${name}`,
      value: handshakes[id]?.resumedUs,
      format: milliseconds,
    },
  ]);
}

/** Without bounds, the figure is only reported. */
function rateTarget(figure: string, value: number | undefined, [mustReach, aim]: readonly number[] = []): Target {
  return { figure, value, mustReach, aim, better: 'higher', format: times };
}

function ratioOf(comparison: Comparison | undefined, point: string): PointRatio | undefined {
  return comparison?.ratios.find((ratio) => ratio.point === point);
}

function toRow({ figure, value, mustReach, aim, better, format }: Target): TargetRow[] {
  const bound = (limit: number | string | undefined): string => (typeof limit === 'number' ? format(limit) : (limit ?? ''));
  if (value === undefined || Number.isNaN(value)) return [];
  const isMissed = mustReach !== undefined && (better === 'higher' ? value < mustReach : value > mustReach);
  const measured = `${format(value)}${isMissed ? ' (missed)' : ''}`;
  return [{ figure, measured, mustReach: mustReach === undefined ? 'report' : format(mustReach), aim: bound(aim) }];
}

function times(value: number): string {
  return `${Number(value.toPrecision(3))}x`;
}

function kilobytes(bytes: number): string {
  return `${Number((bytes / 1_000).toPrecision(3))} KB`;
}

function microseconds(value: number): string {
  return `${Number(value.toPrecision(3))} us`;
}

function milliseconds(us: number): string {
  return `${Number((us / 1_000).toPrecision(3))} ms`;
}

const QUIC = 'rpcnet-quic';
const TLS = 'rpcnet-tls';
const METRICS = 'rpcnet-tls-metrics';
const RAW_TLS = 'raw-frames-tls';
const GRPC = 'grpc-js-tls';
const TRANSPORTS = [
  { name: 'QUIC', id: QUIC },
  { name: 'TLS', id: TLS },
] as const;
