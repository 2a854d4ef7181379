// What the lists of metrics and their exporters share.
import type { Durations } from '../../rpc/meters/call-meter.ts';

/** The definition of a metric. Names and attributes follow the conventions of OpenTelemetry. */
export interface Metric {
  readonly name: string;
  readonly kind: 'counter' | 'gauge' | 'histogram';
  /** `s` for seconds, `By` for bytes, `1` for no unit, or the counted thing in braces: `{call}`. */
  readonly unit: string;
  readonly description: string;
}

/** The value of a metric for one combination of attributes. */
export interface MetricValue {
  readonly attributes: Readonly<Record<string, string>>;
  /** A `Durations` object for a histogram, and a number for a counter or gauge. */
  readonly value: number | Durations;
}

/** Returns the only value of a metric that has no attributes. */
export function singleValue(value: number): readonly MetricValue[] {
  return [{ attributes: {}, value }];
}
