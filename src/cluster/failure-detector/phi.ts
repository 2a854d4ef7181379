import { expectInteger, expectNames, expectNumber, invalidArgument } from '../../base/errors/expect.ts';
import { hashText } from '../../base/util/hash-text.ts';

/**
 * Watches the heartbeats of a few peers, and measures how suspicious their silence is. It watches
 * the peers of its {@link WatchSet} and those with an open connection. It never decides that a node
 * has failed. Times are monotonic milliseconds.
 *
 * This folder holds the detectors, which know nothing of the membership engine that feeds them.
 */
export class PhiDetector {
  readonly #settings: PhiSettings;
  readonly #watchSet: WatchSet;
  readonly #connected = new Set<string>();
  readonly #accruals = new Map<string, PhiAccrual>();
  #watched: readonly string[] | undefined;

  /**
   * `nodeId`: the watching node. @throws RpcError `INVALID_ARGUMENT` for settings that make no
   * sense.
   */
  constructor(nodeId: string, options: PhiOptions = {}, heartbeatIntervalMs = 1000) {
    this.#settings = resolvePhiSettings(options, heartbeatIntervalMs);
    this.#watchSet = new WatchSet(nodeId, this.#settings.watchCount);
  }

  /** A node takes part, so it may be watched. */
  add(nodeId: string): void {
    this.#watchSet.add(nodeId);
    this.#watched = undefined;
  }

  /** A node no longer takes part. Its history is dropped. */
  remove(nodeId: string): void {
    this.#watchSet.remove(nodeId);
    this.#accruals.delete(nodeId);
    this.#watched = undefined;
  }

  /** A node with an open connection is watched, as soon as it takes part. */
  setConnected(nodeId: string, isConnected: boolean): void {
    if (isConnected) this.#connected.add(nodeId);
    else this.#connected.delete(nodeId);
    this.#watched = undefined;
  }

  /** The peers to send heartbeats to. */
  watched(): readonly string[] {
    this.#watched ??= this.#choose();
    return this.#watched;
  }

  isWatched(nodeId: string): boolean {
    return this.watched().includes(nodeId);
  }

  /** A heartbeat is about to be sent. From the first one on, silence counts. */
  begin(nodeId: string, nowMs: number): void {
    if (!this.#accruals.has(nodeId)) this.#accruals.set(nodeId, new PhiAccrual(this.#settings, nowMs));
  }

  /** A heartbeat was answered. */
  heartbeat(nodeId: string, nowMs: number): void {
    this.#accruals.get(nodeId)?.heartbeat(nowMs);
  }

  /** Something other than a heartbeat proved that the node is there. */
  contact(nodeId: string, nowMs: number): void {
    this.#accruals.get(nodeId)?.contact(nowMs);
  }

  /** This process was blocked, so silence until now is not the peers' fault. */
  restart(nowMs: number): void {
    for (const accrual of this.#accruals.values()) accrual.restart(nowMs);
  }

  /** The suspicion level. Undefined if the node is not watched. */
  phi(nodeId: string, nowMs: number): number | undefined {
    return this.#accruals.get(nodeId)?.phi(nowMs);
  }

  /** When phi reaches the threshold if nothing is heard. Undefined if the node is not watched. */
  crossingMs(nodeId: string): number | undefined {
    return this.#accruals.get(nodeId)?.crossingMs;
  }

  /** The measured intervals in milliseconds, oldest first. */
  history(nodeId: string): readonly number[] {
    return this.#accruals.get(nodeId)?.history() ?? [];
  }

  #choose(): readonly string[] {
    const chosen = [...this.#watchSet.chosen()];
    const extra = [...this.#connected].filter((nodeId) => this.#watchSet.has(nodeId) && !chosen.includes(nodeId));
    const watched = [...chosen, ...extra.slice(0, this.#settings.maxConnectedWatched)];
    for (const nodeId of this.#accruals.keys()) if (!watched.includes(nodeId)) this.#accruals.delete(nodeId);
    return watched;
  }
}

/** How the phi detector judges silence, and how many peers it watches. */
export interface PhiSettings {
  /**
   * Phi at which a full probe starts at once. At 8 the model gives a chance of one in 10^8 that the
   * peer is still there. Lower is faster and costs needless probes, but never a false failure. From
   * 0.1 to 100. Default 8.
   */
  readonly threshold: number;
  /**
   * Intervals remembered for each watched peer, 8 bytes each. More intervals give a steadier
   * deviation (known to about `70 / sqrt(windowSize)` percent) and follow changes of the network
   * more slowly. From 2 to 10,000. Default 100.
   */
  readonly windowSize: number;
  /**
   * Lower limit for the measured deviation, in milliseconds. Without it, a very steady network
   * would cause needless probes. Each millisecond more delays the threshold by 5.6. At least 1.
   * Default `heartbeatIntervalMs / 10`, at least 100.
   */
  readonly minDeviationMs: number;
  /**
   * Extra silence to accept, for pauses of the peer and one lost heartbeat, in milliseconds.
   * Default `heartbeatIntervalMs`, at least 1000.
   */
  readonly acceptablePauseMs: number;
  /**
   * The expected interval between heartbeats in milliseconds, until it is measured. Default and
   * minimum `heartbeatIntervalMs`.
   */
  readonly firstEstimateMs: number;
  /**
   * Peers that each node watches. Each costs two small datagrams every `heartbeatIntervalMs`. At
   * most 1000. Default 4.
   */
  readonly watchCount: number;
  /**
   * The most peers to watch in addition because there is an open connection to them, at the same
   * cost. At most 1000. Default 16.
   */
  readonly maxConnectedWatched: number;
}

/** The settings that differ from the defaults. */
export type PhiOptions = Partial<PhiSettings>;

/**
 * Fills in the defaults. @throws RpcError `INVALID_ARGUMENT` naming the first value that makes no
 * sense, alone or with the others.
 */
export function resolvePhiSettings(options: PhiOptions = {}, heartbeatIntervalMs = 1000): PhiSettings {
  const defaults = defaultsFor(heartbeatIntervalMs);
  expectNames('tuning.phi', options, defaults);
  const settings = { ...defaults } as Record<string, unknown>;
  for (const [name, value] of Object.entries(options)) {
    if (value !== undefined) settings[name] = value;
  }
  const resolved = settings as unknown as PhiSettings;
  checkEach(resolved);
  checkTogether(resolved, heartbeatIntervalMs);
  return resolved;
}

function defaultsFor(heartbeatIntervalMs: number): PhiSettings {
  return {
    threshold: 8,
    windowSize: 100,
    minDeviationMs: Math.max(100, heartbeatIntervalMs / 10),
    acceptablePauseMs: Math.max(1000, heartbeatIntervalMs),
    firstEstimateMs: heartbeatIntervalMs,
    watchCount: 4,
    maxConnectedWatched: 16,
  };
}

function checkEach(settings: PhiSettings): void {
  const { threshold, windowSize, minDeviationMs, acceptablePauseMs, firstEstimateMs, watchCount, maxConnectedWatched } =
    settings;
  expectNumber('phi.threshold', threshold, 0.1);
  expectInteger('phi.windowSize', windowSize, 2);
  expectNumber('phi.minDeviationMs', minDeviationMs, 1);
  expectNumber('phi.acceptablePauseMs', acceptablePauseMs, 0);
  expectNumber('phi.firstEstimateMs', firstEstimateMs, 1);
  expectInteger('phi.watchCount', watchCount, 0);
  expectInteger('phi.maxConnectedWatched', maxConnectedWatched, 0);
  if (threshold > 100)
    throw invalidArgument('phi.threshold', 'at most 100, because no silence is long enough to reach more', threshold);
  if (windowSize > 10_000)
    throw invalidArgument(
      'phi.windowSize',
      'at most 10000, because each interval takes 8 bytes for each watched peer',
      windowSize,
    );
  const expected = 'at most 1000, because each peer costs two datagrams a heartbeat';
  if (watchCount > 1000) throw invalidArgument('phi.watchCount', expected, watchCount);
  if (maxConnectedWatched > 1000) throw invalidArgument('phi.maxConnectedWatched', expected, maxConnectedWatched);
}

function checkTogether(settings: PhiSettings, heartbeatIntervalMs: number): void {
  const { firstEstimateMs, acceptablePauseMs, minDeviationMs } = settings;
  if (firstEstimateMs < heartbeatIntervalMs) {
    const expected = `at least heartbeatIntervalMs (${heartbeatIntervalMs}), because no heartbeat comes sooner: raise it or leave it out`;
    throw invalidArgument('phi.firstEstimateMs', expected, firstEstimateMs);
  }
  const leastMs = heartbeatIntervalMs - DEVIATIONS_TOLERATED * minDeviationMs;
  if (acceptablePauseMs < leastMs) {
    const expected = `at least ${leastMs} (heartbeatIntervalMs less ${DEVIATIONS_TOLERATED} times phi.minDeviationMs), so that one lost heartbeat starts no probe: raise it or lower heartbeatIntervalMs`;
    throw invalidArgument('phi.acceptablePauseMs', expected, acceptablePauseMs);
  }
}

/** The default threshold is reached after 5.6 deviations. */
const DEVIATIONS_TOLERATED = 5;

/**
 * Phi accrual for one peer (Hayashibara et al., 2004): how surprising its silence is.
 * `phi = -log10(P)`, where P is the probability that a heartbeat still comes after this silence, if
 * intervals follow a normal distribution. So at phi 1, one suspicion in ten is wrong, and at phi 8
 * one in a hundred million.
 */
export class PhiAccrual {
  readonly #settings: PhiSettings;
  readonly #window: HeartbeatWindow;
  readonly #deviationsAtThreshold: number;
  /** Start of the present silence. */
  #heardMs: number;
  /**
   * Start of the present interval. Undefined after this process was blocked, because the interval
   * would measure that and not the peer.
   */
  #lastHeartbeatMs: number | undefined;

  constructor(settings: PhiSettings, nowMs: number) {
    this.#settings = settings;
    this.#deviationsAtThreshold = deviationsAt(settings.threshold);
    this.#window = new HeartbeatWindow(settings.windowSize, settings.firstEstimateMs);
    this.#heardMs = nowMs;
  }

  /**
   * A heartbeat was answered. An interval that reached the threshold is not normal, so it is no
   * sample.
   */
  heartbeat(nowMs: number): void {
    const last = this.#lastHeartbeatMs;
    if (last !== undefined && nowMs > last && this.#phiAfter(nowMs - last) < this.#settings.threshold)
      this.#window.add(nowMs - last);
    this.#lastHeartbeatMs = nowMs;
    this.contact(nowMs);
  }

  /** The peer was heard by other means. That ends the silence, but is no sample. */
  contact(nowMs: number): void {
    this.#heardMs = Math.max(this.#heardMs, nowMs);
  }

  /** This process was blocked: the silence starts anew, and the present interval is no sample. */
  restart(nowMs: number): void {
    this.contact(nowMs);
    this.#lastHeartbeatMs = undefined;
  }

  phi(nowMs: number): number {
    return this.#phiAfter(nowMs - this.#heardMs);
  }

  /** When phi reaches the threshold if nothing is heard. */
  get crossingMs(): number {
    return this.#heardMs + this.#expectedMs() + this.#deviationsAtThreshold * this.#deviationMs();
  }

  history(): readonly number[] {
    return this.#window.history();
  }

  #phiAfter(silenceMs: number): number {
    return phiOf((silenceMs - this.#expectedMs()) / this.#deviationMs());
  }

  #expectedMs(): number {
    return this.#window.meanMs + this.#settings.acceptablePauseMs;
  }

  #deviationMs(): number {
    return Math.max(this.#settings.minDeviationMs, this.#window.deviationMs);
  }
}

/**
 * Phi for a silence of this many standard deviations above the mean. A logistic function
 * approximates the tail of the normal distribution, as in Akka. Where a double cannot tell it from
 * 0, the exponent is used, so that phi keeps growing.
 */
export function phiOf(deviations: number): number {
  const exponent = deviations * (1.5976 + 0.070566 * deviations * deviations);
  if (exponent > 700) return exponent / Math.LN10;
  const odds = Math.exp(-exponent);
  return deviations > 0 ? -Math.log10(odds / (1 + odds)) : -Math.log10(1 - 1 / (1 + odds)) + 0;
}

/** The inverse of {@link phiOf}, by bisection. */
export function deviationsAt(phi: number): number {
  let low = -10;
  let high = 10;
  while (phiOf(high) < phi) high *= 2;
  for (let i = 0; i < 60; i++) {
    const middle = (low + high) / 2;
    if (phiOf(middle) < phi) low = middle;
    else high = middle;
  }
  return high;
}

/**
 * The last intervals between the heartbeats of one peer, with their mean and deviation. It starts
 * with two estimated samples around the expected interval, so that the first real ones do not count
 * too much.
 */
class HeartbeatWindow {
  readonly #samples: Float64Array;
  #first = 0;
  #count = 0;
  #estimates = 0;
  #sum = 0;
  #sumOfSquares = 0;

  /** `size`: samples to keep, at least 2. `estimateMs`: the expected interval. */
  constructor(size: number, estimateMs: number) {
    this.#samples = new Float64Array(size);
    this.add(estimateMs * (1 - ESTIMATE_SPREAD));
    this.add(estimateMs * (1 + ESTIMATE_SPREAD));
    this.#estimates = 2;
  }

  add(intervalMs: number): void {
    const size = this.#samples.length;
    if (this.#count === size) {
      this.#first = (this.#first + 1) % size;
      this.#count -= 1;
      if (this.#estimates > 0) this.#estimates -= 1;
    }
    this.#samples[(this.#first + this.#count) % size] = intervalMs;
    this.#count += 1;
    this.#sumUp();
  }

  get meanMs(): number {
    return this.#sum / this.#count;
  }

  get deviationMs(): number {
    const mean = this.meanMs;
    return Math.sqrt(Math.max(0, this.#sumOfSquares / this.#count - mean * mean));
  }

  /** The measured intervals, oldest first, without the estimates. */
  history(): readonly number[] {
    const intervals: number[] = [];
    for (let i = this.#estimates; i < this.#count; i++) intervals.push(this.#at(i));
    return intervals;
  }

  #at(index: number): number {
    return this.#samples[(this.#first + index) % this.#samples.length] as number;
  }

  /**
   * Adds from scratch each time, so that rounding errors do not accumulate. That is at most a few
   * hundred additions a second for each peer.
   */
  #sumUp(): void {
    this.#sum = 0;
    this.#sumOfSquares = 0;
    for (let i = 0; i < this.#count; i++) {
      const sample = this.#at(i);
      this.#sum += sample;
      this.#sumOfSquares += sample * sample;
    }
  }
}

const ESTIMATE_SPREAD = 0.25;

/**
 * Chooses the peers that a node watches: the `count` peers with the highest hash of watcher and
 * peer (rendezvous hashing). No node has to ask for that, a change of the membership moves few
 * choices, and in a large cluster about `count` nodes watch each one.
 */
export class WatchSet {
  readonly #watcher: string;
  readonly #count: number;
  readonly #weights = new Map<string, number>();
  /** The chosen peers, heaviest first. */
  #best: WeightedPeer[] = [];
  /** A chosen peer has gone, and its successor must be found. */
  #isStale = false;

  constructor(watcher: string, count: number) {
    this.#watcher = watcher;
    this.#count = count;
  }

  add(peer: string): void {
    if (this.#weights.has(peer)) return;
    const weight = hashText(`${this.#watcher}\n${peer}`);
    this.#weights.set(peer, weight);
    if (!this.#isStale) this.#consider({ peer, weight });
  }

  remove(peer: string): void {
    if (this.#weights.delete(peer) && this.#best.some((chosen) => chosen.peer === peer)) this.#isStale = true;
  }

  has(peer: string): boolean {
    return this.#weights.has(peer);
  }

  /**
   * The chosen peers, heaviest first. Takes time in proportion to the number of peers only after a
   * chosen one has gone.
   */
  chosen(): readonly string[] {
    if (this.#isStale) this.#choose();
    return this.#best.map(({ peer }) => peer);
  }

  #choose(): void {
    this.#isStale = false;
    this.#best = [];
    for (const [peer, weight] of this.#weights) this.#consider({ peer, weight });
  }

  #consider(candidate: WeightedPeer): void {
    const best = this.#best;
    const place = best.findIndex((other) => isHeavier(candidate, other));
    if (place === -1) best.push(candidate);
    else best.splice(place, 0, candidate);
    if (best.length > this.#count) best.pop();
  }
}

interface WeightedPeer {
  readonly peer: string;
  readonly weight: number;
}

function isHeavier(a: WeightedPeer, b: WeightedPeer): boolean {
  return a.weight === b.weight ? a.peer < b.peer : a.weight > b.weight;
}
