import { expectInteger, expectNames, expectNumber, invalidArgument } from '../../base/errors/expect.ts';
import { WatchSet } from './watch-set.ts';

/**
 * A phi accrual failure detector (Hayashibara et al., 2004). It tracks the heartbeats of a few
 * peers, and computes a suspicion level, phi, from the length of each peer's silence. It watches
 * the peers of its {@link WatchSet}, and the peers to which a connection is open. It never declares
 * a node failed by itself. Times are monotonic milliseconds.
 *
 * The detectors in this folder do not depend on the membership engine that feeds them.
 */
export class PhiDetector {
  readonly #settings: PhiSettings;
  readonly #watchSet: WatchSet;
  readonly #connectedIds = new Set<string>();
  readonly #accruals = new Map<string, PhiAccrual>();
  #watchedIds: readonly string[] | undefined;

  /**
   * @param nodeId the id of the local node
   * @throws RpcError `INVALID_ARGUMENT` if a setting is invalid.
   */
  constructor(nodeId: string, options: PhiOptions = {}, heartbeatIntervalMs = 1000) {
    this.#settings = resolvePhiSettings(options, heartbeatIntervalMs);
    this.#watchSet = new WatchSet(nodeId, this.#settings.watchCount);
  }

  add(nodeId: string): void {
    this.#watchSet.add(nodeId);
    this.#watchedIds = undefined;
  }

  /** Removes a member that is no longer active, and discards its heartbeat history. */
  remove(nodeId: string): void {
    this.#watchSet.remove(nodeId);
    this.#accruals.delete(nodeId);
    this.#watchedIds = undefined;
  }

  /**
   * Records whether a connection to a node is open. A connected node is watched while it is an
   * active member, up to the limit `maxConnectedWatched`.
   */
  setConnected(nodeId: string, isConnected: boolean): void {
    if (isConnected) this.#connectedIds.add(nodeId);
    else this.#connectedIds.delete(nodeId);
    this.#watchedIds = undefined;
  }

  /** Returns the ids of the peers to which the local node should send heartbeats. */
  watched(): readonly string[] {
    this.#watchedIds ??= this.#chooseWatchedIds();
    return this.#watchedIds;
  }

  isWatched(nodeId: string): boolean {
    return this.watched().includes(nodeId);
  }

  /**
   * Starts measuring a peer's silence, unless it is already being measured. Call this method before
   * sending each heartbeat.
   */
  begin(nodeId: string, nowMs: number): void {
    if (!this.#accruals.has(nodeId)) this.#accruals.set(nodeId, new PhiAccrual(this.#settings, nowMs));
  }

  /** Records that a peer has acknowledged a heartbeat, or has sent its own. */
  heartbeat(nodeId: string, nowMs: number): void {
    this.#accruals.get(nodeId)?.heartbeat(nowMs);
  }

  /**
   * Records a message other than a heartbeat's ack from a peer, which also ends the peer's silence.
   */
  contact(nodeId: string, nowMs: number): void {
    this.#accruals.get(nodeId)?.contact(nowMs);
  }

  /**
   * Resets the silence of all peers after the event loop was blocked, because the local node could
   * not receive their messages during that time.
   */
  restart(nowMs: number): void {
    for (const accrual of this.#accruals.values()) accrual.restart(nowMs);
  }

  /**
   * Resets one peer's silence, and leaves the interval up to its next heartbeat out of the
   * statistics.
   */
  restartPeer(nodeId: string, nowMs: number): void {
    this.#accruals.get(nodeId)?.restart(nowMs);
  }

  /** Returns a peer's current suspicion level, or undefined if the peer is not watched. */
  phi(nodeId: string, nowMs: number): number | undefined {
    return this.#accruals.get(nodeId)?.phi(nowMs);
  }

  /**
   * Returns the time at which a peer's phi will reach the threshold if the peer stays silent, or
   * undefined if the peer is not watched.
   */
  crossingMs(nodeId: string): number | undefined {
    return this.#accruals.get(nodeId)?.crossingMs;
  }

  /** Returns the measured intervals between a peer's heartbeats in milliseconds, oldest first. */
  history(nodeId: string): readonly number[] {
    return this.#accruals.get(nodeId)?.history() ?? [];
  }

  #chooseWatchedIds(): readonly string[] {
    const chosenIds = [...this.#watchSet.chosen()];
    const extraConnectedIds = [...this.#connectedIds].filter(
      (nodeId) => this.#watchSet.has(nodeId) && !chosenIds.includes(nodeId),
    );
    const watchedIds = [...chosenIds, ...extraConnectedIds.slice(0, this.#settings.maxConnectedWatched)];
    for (const nodeId of this.#accruals.keys()) if (!watchedIds.includes(nodeId)) this.#accruals.delete(nodeId);
    return watchedIds;
  }
}

/**
 * The settings of the phi accrual failure detector: how much silence it tolerates, and how many
 * peers it watches.
 */
export interface PhiSettings {
  /**
   * The suspicion level (phi) at which a silent peer is immediately probed, both directly and
   * indirectly. At 8, the model gives a chance of one in 10^8 that a healthy peer is silent for so
   * long. A lower value detects failures sooner and causes unnecessary probes, but a peer that
   * responds to the probe is never declared failed. From 0.1 to 100. Default 8.
   */
  readonly threshold: number;
  /**
   * How many heartbeat intervals are remembered for each watched peer, at 8 bytes each. A larger
   * window gives a steadier standard deviation (accurate to about `70 / sqrt(windowSize)` percent),
   * but follows changes of the network more slowly. From 2 to 10,000. Default 100.
   */
  readonly windowSize: number;
  /**
   * The lower limit for the measured standard deviation of heartbeat intervals, in milliseconds.
   * Without it, a small delay on a very steady network would cause an unnecessary probe. Each
   * additional millisecond makes phi reach the default threshold 5.6 ms later. At least 1. Default
   * `heartbeatIntervalMs / 10`, at least 100.
   */
  readonly minDeviationMs: number;
  /**
   * The extra silence that is tolerated in addition to the mean heartbeat interval, in
   * milliseconds. It allows for pauses of the peer and for one lost heartbeat. Default
   * `heartbeatIntervalMs`, at least 1000.
   */
  readonly acceptablePauseMs: number;
  /**
   * The interval between heartbeats that is assumed until real intervals have been measured, in
   * milliseconds. Default and minimum `heartbeatIntervalMs`.
   */
  readonly firstEstimateMs: number;
  /**
   * How many peers each node watches. Each watched peer costs the node about one small datagram
   * every `heartbeatIntervalMs`, because the two share their heartbeats. At most 1000. Default 4.
   */
  readonly watchCount: number;
  /**
   * The maximum number of peers that are watched in addition to `watchCount` because a connection
   * to them is open. Each one costs two small datagrams every `heartbeatIntervalMs`. At most 1000.
   * Default 16.
   */
  readonly maxConnectedWatched: number;
}

/** The settings of the phi detector that override the defaults. */
export type PhiOptions = Partial<PhiSettings>;

/**
 * Returns the complete settings, with defaults for the missing values.
 * @throws RpcError `INVALID_ARGUMENT` naming the first value that is out of range or conflicts with
 * another setting.
 */
export function resolvePhiSettings(options: PhiOptions = {}, heartbeatIntervalMs = 1000): PhiSettings {
  const defaults = defaultPhiSettings(heartbeatIntervalMs);
  expectNames('tuning.phi', options, defaults);
  const settings = { ...defaults } as Record<string, unknown>;
  for (const [name, value] of Object.entries(options)) {
    if (value !== undefined) settings[name] = value;
  }
  const resolvedSettings = settings as unknown as PhiSettings;
  checkEachSetting(resolvedSettings);
  checkSettingsTogether(resolvedSettings, heartbeatIntervalMs);
  return resolvedSettings;
}

function defaultPhiSettings(heartbeatIntervalMs: number): PhiSettings {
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

function checkEachSetting(settings: PhiSettings): void {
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
  const expectedText = 'at most 1000, because each peer costs two datagrams a heartbeat';
  if (watchCount > 1000) throw invalidArgument('phi.watchCount', expectedText, watchCount);
  if (maxConnectedWatched > 1000) throw invalidArgument('phi.maxConnectedWatched', expectedText, maxConnectedWatched);
}

function checkSettingsTogether(settings: PhiSettings, heartbeatIntervalMs: number): void {
  const { firstEstimateMs, acceptablePauseMs, minDeviationMs } = settings;
  if (firstEstimateMs < heartbeatIntervalMs) {
    const expectedText = `at least heartbeatIntervalMs (${heartbeatIntervalMs}), because no heartbeat comes sooner: raise it or leave it out`;
    throw invalidArgument('phi.firstEstimateMs', expectedText, firstEstimateMs);
  }
  const minAllowedMs = heartbeatIntervalMs - DEVIATIONS_TOLERATED * minDeviationMs;
  if (acceptablePauseMs < minAllowedMs) {
    const expectedText = `at least ${minAllowedMs} (heartbeatIntervalMs less ${DEVIATIONS_TOLERATED} times phi.minDeviationMs), so that one lost heartbeat starts no probe: raise it or lower heartbeatIntervalMs`;
    throw invalidArgument('phi.acceptablePauseMs', expectedText, acceptablePauseMs);
  }
}

/**
 * Used to check that the settings tolerate one lost heartbeat. The check assumes that a peer is
 * probed only after an extra silence of this many standard deviations. With the default threshold,
 * the exact number is 5.6.
 */
const DEVIATIONS_TOLERATED = 5;

/**
 * Computes the suspicion level of one peer (Hayashibara et al., 2004). The level is
 * `phi = -log10(P)`, where P is the probability that a heartbeat still arrives after the current
 * silence, assuming that the intervals are normally distributed. Suspecting the peer at phi 1 is
 * therefore wrong one time in ten, and at phi 8 one time in a hundred million.
 */
export class PhiAccrual {
  readonly #settings: PhiSettings;
  readonly #heartbeatWindow: HeartbeatWindow;
  readonly #deviationsAtThreshold: number;
  /** When the peer last sent any message, which is the start of the current silence. */
  #lastContactMs: number;
  /**
   * When the latest heartbeat was acknowledged, which is the start of the current interval. It is
   * reset to undefined after the event loop was blocked, because the interval would then measure
   * the local stall instead of the peer.
   */
  #lastHeartbeatMs: number | undefined;

  constructor(settings: PhiSettings, nowMs: number) {
    this.#settings = settings;
    this.#deviationsAtThreshold = deviationsAt(settings.threshold);
    this.#heartbeatWindow = new HeartbeatWindow(settings.windowSize, settings.firstEstimateMs);
    this.#lastContactMs = nowMs;
  }

  /**
   * Records an acknowledged heartbeat, and adds the interval since the previous one to the
   * statistics. An interval that was long enough to reach the threshold is an outlier, and is left
   * out.
   */
  heartbeat(nowMs: number): void {
    const previousHeartbeatMs = this.#lastHeartbeatMs;
    if (
      previousHeartbeatMs !== undefined &&
      nowMs > previousHeartbeatMs &&
      this.#phiAfterSilence(nowMs - previousHeartbeatMs) < this.#settings.threshold
    )
      this.#heartbeatWindow.add(nowMs - previousHeartbeatMs);
    this.#lastHeartbeatMs = nowMs;
    this.contact(nowMs);
  }

  /**
   * Records any message from the peer. This ends the silence, but adds no interval to the
   * statistics.
   */
  contact(nowMs: number): void {
    this.#lastContactMs = Math.max(this.#lastContactMs, nowMs);
  }

  /**
   * Restarts the silence after the event loop was blocked, and excludes the current interval from
   * the statistics.
   */
  restart(nowMs: number): void {
    this.contact(nowMs);
    this.#lastHeartbeatMs = undefined;
  }

  phi(nowMs: number): number {
    return this.#phiAfterSilence(nowMs - this.#lastContactMs);
  }

  /** The time at which phi will reach the threshold if the peer stays silent. */
  get crossingMs(): number {
    return this.#lastContactMs + this.#acceptableSilenceMs() + this.#deviationsAtThreshold * this.#deviationMs();
  }

  history(): readonly number[] {
    return this.#heartbeatWindow.history();
  }

  #phiAfterSilence(silenceMs: number): number {
    return phiOf((silenceMs - this.#acceptableSilenceMs()) / this.#deviationMs());
  }

  #acceptableSilenceMs(): number {
    return this.#heartbeatWindow.meanMs + this.#settings.acceptablePauseMs;
  }

  #deviationMs(): number {
    return Math.max(this.#settings.minDeviationMs, this.#heartbeatWindow.deviationMs);
  }
}

/**
 * Returns phi for a silence that is this many standard deviations above the mean. A logistic
 * function approximates the tail of the normal distribution, as in Akka. If the probability would
 * underflow a double, phi is computed directly from the exponent, so that it keeps growing.
 */
export function phiOf(deviations: number): number {
  const exponent = deviations * (1.5976 + 0.070566 * deviations * deviations);
  if (exponent > 700) return exponent / Math.LN10;
  const odds = Math.exp(-exponent);
  return deviations > 0 ? -Math.log10(odds / (1 + odds)) : -Math.log10(1 - 1 / (1 + odds)) + 0;
}

/**
 * Returns the number of standard deviations at which {@link phiOf} reaches `phi`, found by
 * bisection.
 */
export function deviationsAt(phi: number): number {
  let lowerBound = -10;
  let upperBound = 10;
  while (phiOf(upperBound) < phi) upperBound *= 2;
  for (let i = 0; i < 60; i++) {
    const midpoint = (lowerBound + upperBound) / 2;
    if (phiOf(midpoint) < phi) lowerBound = midpoint;
    else upperBound = midpoint;
  }
  return upperBound;
}

/**
 * A sliding window of the intervals between one peer's heartbeats, with their mean and standard
 * deviation. The window starts with two synthetic samples around the expected interval, so that the
 * first real samples do not have too much weight.
 */
class HeartbeatWindow {
  readonly #intervalSamples: Float64Array;
  #oldestIndex = 0;
  #sampleCount = 0;
  #estimateCount = 0;
  #sampleSum = 0;
  #sumOfSquares = 0;

  /**
   * @param size the number of samples to keep, at least 2
   * @param estimateMs the expected interval between heartbeats
   */
  constructor(size: number, estimateMs: number) {
    this.#intervalSamples = new Float64Array(size);
    this.add(estimateMs * (1 - ESTIMATE_SPREAD));
    this.add(estimateMs * (1 + ESTIMATE_SPREAD));
    this.#estimateCount = 2;
  }

  add(intervalMs: number): void {
    const windowSize = this.#intervalSamples.length;
    if (this.#sampleCount === windowSize) {
      this.#oldestIndex = (this.#oldestIndex + 1) % windowSize;
      this.#sampleCount -= 1;
      if (this.#estimateCount > 0) this.#estimateCount -= 1;
    }
    this.#intervalSamples[(this.#oldestIndex + this.#sampleCount) % windowSize] = intervalMs;
    this.#sampleCount += 1;
    this.#recomputeSums();
  }

  get meanMs(): number {
    return this.#sampleSum / this.#sampleCount;
  }

  get deviationMs(): number {
    const meanMs = this.meanMs;
    return Math.sqrt(Math.max(0, this.#sumOfSquares / this.#sampleCount - meanMs * meanMs));
  }

  /** Returns the measured intervals, oldest first, without the two synthetic initial samples. */
  history(): readonly number[] {
    const intervals: number[] = [];
    for (let i = this.#estimateCount; i < this.#sampleCount; i++) intervals.push(this.#sampleAt(i));
    return intervals;
  }

  #sampleAt(index: number): number {
    return this.#intervalSamples[(this.#oldestIndex + index) % this.#intervalSamples.length] as number;
  }

  /**
   * Recomputes the sums from all samples instead of updating them, so that rounding errors do not
   * accumulate. With the default settings, that is a few hundred additions a second for each peer.
   */
  #recomputeSums(): void {
    this.#sampleSum = 0;
    this.#sumOfSquares = 0;
    for (let i = 0; i < this.#sampleCount; i++) {
      const sample = this.#sampleAt(i);
      this.#sampleSum += sample;
      this.#sumOfSquares += sample * sample;
    }
  }
}

const ESTIMATE_SPREAD = 0.25;
