import type { Durations } from '../../rpc/meters/call-meter.ts';
import type { Metric, MetricValue } from './metric.ts';
import { type MonitoredServer, readMetrics } from './metrics.ts';

/** Returns all metrics in the text format of Prometheus. */
export function prometheusText(server?: MonitoredServer): string {
  return readMetrics(server)
    .map((metric) => {
      const name = prometheusName(metric);
      const lines = metric.values.flatMap((value) => linesOf(name, value));
      return `# HELP ${name} ${metric.description}\n# TYPE ${name} ${metric.kind}\n${lines.join('\n')}\n`;
    })
    .join('');
}

/**
 * Returns a metric's name for Prometheus: dots become underscores, the unit is appended, and a
 * counter ends in `_total`.
 */
export function prometheusName({ name, kind, unit }: Pick<Metric, 'name' | 'kind' | 'unit'>): string {
  const baseName = name.replaceAll('.', '_');
  const unitSuffix = UNIT_SUFFIXES[unit] ?? '';
  return `${baseName}${baseName.endsWith(unitSuffix) ? '' : unitSuffix}${kind === 'counter' ? '_total' : ''}`;
}

const UNIT_SUFFIXES: Readonly<Record<string, string>> = { s: '_seconds', By: '_bytes' };

function linesOf(name: string, { attributes, value }: MetricValue): readonly string[] {
  const labels = Object.entries(attributes).map(([key, text]) => `${key.replaceAll('.', '_')}="${escapeValue(text)}"`);
  if (typeof value === 'number') return [`${name}${inBraces(labels)} ${value}`];
  return histogramLines(name, labels, value);
}

function histogramLines(name: string, labels: readonly string[], durations: Durations): readonly string[] {
  const bucketLine = (le: string, count: number): string =>
    `${name}_bucket${inBraces([...labels, `le="${le}"`])} ${count}`;
  return [
    ...BUCKET_BOUNDS_SECONDS.map((bound) => bucketLine(String(bound), durations.countUpTo(1000 * bound))),
    bucketLine('+Inf', durations.count),
    `${name}_sum${inBraces(labels)} ${durations.sumMs / 1000}`,
    `${name}_count${inBraces(labels)} ${durations.count}`,
  ];
}

/**
 * The upper bounds of the histogram buckets. They are the bounds that OpenTelemetry recommends for
 * calls (5 ms to 10 s), plus five smaller ones, because most calls on a fast network take less than
 * 5 ms, plus larger ones up to ten minutes.
 */
export const BUCKET_BOUNDS_SECONDS: readonly number[] = [
  0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10, 16,
  25, 40, 63, 100, 160, 250, 400, 600,
];

function inBraces(labels: readonly string[]): string {
  return labels.length === 0 ? '' : `{${labels.join(',')}}`;
}

function escapeValue(text: string): string {
  return text.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n');
}
