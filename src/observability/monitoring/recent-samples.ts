/**
 * Sliding windows whose length adapts to the traffic. A window covers a few report intervals, or
 * reaches back as far as it must to hold enough calls in the whole cluster.
 */

import { findOrAdd } from '../../base/util/lists.ts';
import { sumOf } from './call-rates.ts';

/** What one node counted for one method or service in the interval between two of its reports. */
export interface Sample<T> {
  /** The method or service. All samples of one name share a window, on all nodes. */
  readonly name: string;
  /** The sample's calls or stream items, or the growth of the running calls. */
  readonly count: number;
  /** How many values the sample keeps in memory. */
  readonly size: number;
  readonly value: T;
}

/**
 * The length of a window, as a number of report intervals. A window includes only a fraction of its
 * oldest interval if that has more calls than are needed. Otherwise a burst would be shown as
 * heavy traffic for minutes after its end.
 */
export type WindowOf = (name: string) => number;

/** A sample's value, and the fraction of it that lies within the window. */
export interface Weighted<T> {
  readonly value: T;
  readonly weight: number;
}

/** One node's samples of one kind, such as the calls that it has served. */
export class RecentSamples<T> {
  /** The samples of each name, with the number of their interval, oldest first. */
  readonly #samplesByName = new Map<string, (Sample<T> & { readonly serial: number })[]>();
  /** The newest interval from which a sample was discarded, by name. */
  readonly #discardedSerials = new Map<string, number>();
  /** The number of the newest interval. */
  #serial = 0;
  /** The newest interval that {@link clear} has discarded. */
  #clearedSerial = 0;

  /** Adds the samples of a new interval. Samples without calls take no memory. */
  add(samples: readonly Sample<T>[]): void {
    this.#serial++;
    for (const sample of samples)
      if (Math.abs(sample.count) > 0)
        findOrAdd(this.#samplesByName, sample.name, () => []).push({ ...sample, serial: this.#serial });
  }

  /** Discards all samples, so that every window begins with the next interval. */
  clear(): void {
    this.#samplesByName.clear();
    this.#discardedSerials.clear();
    this.#clearedSerial = this.#serial;
  }

  /** Adds this node's counts to the {@link Totals} of all nodes. */
  addCountsTo(totals: Map<string, number[]>): void {
    for (const [name, samples] of this.#samplesByName) {
      const counts = findOrAdd(totals, name, () => []);
      for (const { serial, count } of samples) {
        const age = this.#serial - serial;
        counts[age] = (counts[age] ?? 0) + count;
      }
    }
  }

  /**
   * Discards the samples that lie before their windows, or before the last `intervalCount`
   * intervals. Returns the size of what remains.
   */
  trim(windowOf: WindowOf, intervalCount: number): number {
    let size = 0;
    for (const [name, samples] of this.#samplesByName) {
      const window = Math.min(windowOf(name), intervalCount);
      while (samples[0] !== undefined && this.#serial - samples[0].serial >= window) {
        this.#discardedSerials.set(name, samples[0].serial);
        samples.shift();
      }
      if (samples.length === 0) this.#samplesByName.delete(name);
      for (const sample of samples) size += sample.size;
    }
    for (const [name, serial] of this.#discardedSerials)
      if (this.#serial - serial >= intervalCount) this.#discardedSerials.delete(name);
    return size + this.#discardedSerials.size;
  }

  get names(): Iterable<string> {
    return this.#samplesByName.keys();
  }

  /** Shortens a window so that it covers no interval whose sample was discarded. */
  knownPartOf(window: number, name: string): number {
    return Math.min(window, this.#serial - (this.#discardedSerials.get(name) ?? this.#clearedSerial));
  }

  /** Returns the values of a name, which {@link trim} has already limited to this window. */
  within(window: number, name: string): readonly Weighted<T>[] {
    const samples = this.#samplesByName.get(name) ?? [];
    return samples.map(({ serial, value }) => ({ value, weight: Math.min(1, window - (this.#serial - serial)) }));
  }
}

/** The counts of all nodes for each name and interval, with the newest interval first. */
export type Totals = ReadonlyMap<string, readonly (number | undefined)[]>;

/**
 * Chooses the window of each name from the sum of `allTotals`. A window is infinite if even all
 * intervals hold too few calls. `nodeCounts` says how many nodes report each name.
 */
export function chooseWindows(
  allTotals: readonly Totals[],
  nodeCounts: ReadonlyMap<string, number>,
  shortestWindow: number,
): WindowOf {
  const windows = new Map<string, number>();
  return (name) =>
    findOrAdd(windows, name, () => {
      const neededCalls = Math.max(MIN_CALLS, MIN_CALLS_PER_NODE * (nodeCounts.get(name) ?? 0));
      const countLists = allTotals.map((totals) => totals.get(name) ?? []);
      return Math.max(shortestWindow, intervalsToHold(neededCalls, countLists));
    });
}

function intervalsToHold(neededCalls: number, countLists: readonly (readonly (number | undefined)[])[]): number {
  const intervalCount = Math.max(...countLists.map(({ length }) => length));
  let missingCalls = neededCalls;
  for (let age = 0; age < intervalCount; age++) {
    const count = sumOf(countLists, (counts) => counts[age] ?? 0);
    if (count >= missingCalls) return age + missingCalls / count;
    missingCalls -= count;
  }
  return Number.POSITIVE_INFINITY;
}

/** The fewest calls that can show a share of 5 %, from which the page is red. */
const MIN_CALLS = 20;
/** Makes it likely that a window has calls of each worker of a large pool. */
const MIN_CALLS_PER_NODE = 5;
