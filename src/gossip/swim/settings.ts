import { expectInteger, expectNames, expectNumber, invalidArgument } from '../../base/errors/expect.ts';

/**
 * The timing and the resource limits of the membership protocol. Every setting has a default for
 * each {@link Profile}. In the formulas, `n` is the number of nodes that are alive or suspect,
 * including the local node. If you set the interval of probes, gossip or heartbeats, any defaults
 * that would conflict with it are adjusted automatically.
 */
export interface SwimSettings {
  /**
   * Milliseconds between two probes by the local node. A lower value detects failures sooner, and
   * causes proportionally more traffic. Default 1000 (wan 5000).
   */
  readonly probeIntervalMs: number;
  /**
   * The longest wait for a direct response to a probe, in milliseconds, before other nodes (relays)
   * are asked to ping the target. The relays then get this much time too. The direct wait adapts to
   * the network: it is 4 times the 99th percentile of the round-trip times, between
   * `probeTimeoutMinMs` and this value. Default 500 (wan 3000, local 200).
   */
  readonly probeTimeoutMs: number;
  /**
   * The shortest wait for a direct response to a probe, in milliseconds. Default 100 (wan 500,
   * local 50).
   */
  readonly probeTimeoutMinMs: number;
  /**
   * How many other nodes are asked to ping a node that did not respond to a direct probe. Each of
   * them costs four small datagrams. Default 3 (local 1).
   */
  readonly indirectProbes: number;
  /**
   * Whether a node that did not respond to a direct probe is also pinged over the reliable
   * transport, so that blocked UDP is not mistaken for a failure. Default true.
   */
  readonly reliablePing: boolean;
  /**
   * Milliseconds between two rounds of gossip, while there are membership updates to spread.
   * Default 200 (wan 500, local 100).
   */
  readonly gossipIntervalMs: number;
  /** How many nodes receive the membership updates in each round of gossip. Default 3 (wan 4). */
  readonly gossipFanout: number;
  /**
   * For how many milliseconds a failed node still receives gossip, so that it can refute its
   * failure. Default 30,000 (wan 60,000, local 15,000).
   */
  readonly gossipToFailedMs: number;
  /**
   * Each membership update is sent `retransmitMult * ceil(log10(n + 1))` times, and up to twice as
   * often if probes show that datagrams are being lost. Default 4 (local 2).
   */
  readonly retransmitMult: number;
  /**
   * A node stays suspect for at least `suspicionMult * max(1, log10(n)) * probeIntervalMs` before
   * it is declared failed. A higher value gives slow nodes more time to refute the suspicion, and
   * delays `nodeFailed` by the same amount. Default 4 (wan 6, local 3).
   */
  readonly suspicionMult: number;
  /**
   * Replaces `suspicionMult * probeIntervalMs`: the shortest suspicion then lasts
   * `suspicionTimeoutMs * max(1, log10(n))`. Default 0: not used.
   */
  readonly suspicionTimeoutMs: number;
  /**
   * The duration of a suspicion that no other node confirms, as a multiple of the shortest
   * duration. Default 6.
   */
  readonly suspicionMaxMult: number;
  /**
   * The exclusive upper limit of Lifeguard's local health score. A node with the worst score probes
   * this many times more slowly than a healthy node. Default 8.
   */
  readonly localHealthMax: number;
  /**
   * Milliseconds between two exchanges of the whole membership view with a random node. Above 32
   * nodes, the interval is multiplied by `ceil(log2(n) - 5) + 1`. 0 turns the exchanges off. An
   * exchange costs about 30 bytes for each member. Default 30,000 (wan 60,000, local 15,000).
   */
  readonly syncIntervalMs: number;
  /**
   * Milliseconds between two attempts to reach a failed node again. Each attempt is made with a
   * probability of the number of failed nodes divided by `n`. After a failure, the first three
   * attempts come after 1/8, 1/4 and 1/2 of the interval. 0 turns the attempts off. Default 30,000
   * (wan 60,000, local 5000).
   */
  readonly reconnectIntervalMs: number;
  /**
   * How long a failed node is remembered and retried, in milliseconds. A node that a partition has
   * cut off is kept for longer. Default 24 hours (local 10 minutes).
   */
  readonly failedRetentionMs: number;
  /**
   * How long a node that has left is remembered, in milliseconds, so that a delayed membership
   * update cannot bring it back. Default 24 hours (local 5 minutes).
   */
  readonly leftRetentionMs: number;
  /**
   * The maximum number of nodes that may be alive or suspect, including the local node. At this
   * limit, seeds refuse joins with `RESOURCE_EXHAUSTED`, and gossip about further nodes is dropped
   * and counted as `membersFull`. Use the same value on all nodes. Each member costs about 2 KB of
   * memory. Default 10,000.
   */
  readonly maxMembers: number;
  /**
   * The maximum number of failed and left nodes to remember. If twice the size of the cluster is
   * larger, that is the limit instead. The oldest entries are forgotten first. Default 1000.
   */
  readonly maxTombstones: number;
  /**
   * Milliseconds between two repeated joins through the seeds, while the local node knows other
   * live nodes. The first repetition comes after a random fraction of the interval. 0 turns the
   * repetitions off. Default 60,000 (wan 120,000, local 5000).
   */
  readonly seedRejoinIntervalMs: number;
  /**
   * The longest pause between two attempts to join through the seeds while the local node is alone,
   * in milliseconds. The pause starts at 1 s and doubles, with up to 25 % jitter. Default 5000.
   */
  readonly aloneRejoinMs: number;
  /**
   * The longest time for which a leaving node keeps gossiping its leave message, in milliseconds.
   * Default 1000 (wan 3000, local 200).
   */
  readonly leaveLingerMs: number;
  /** Milliseconds from the end of one round of heartbeats to the next. Default 1000 (wan 5000). */
  readonly heartbeatIntervalMs: number;
  /**
   * How old a worker's reported load may get while calls are balanced over that worker, in
   * milliseconds. At most 50 loads are refreshed each second, so with the value 1000 and more than
   * 50 workers, the age grows to 20 ms times the number of workers. A lower value balances better,
   * and costs up to 200 bytes for each worker and interval. Default 1000 (wan 2000).
   */
  readonly loadIntervalMs: number;
  /**
   * The maximum size of a gossip datagram in bytes before encryption, which adds 34 bytes. The
   * default results in 1200 bytes, which every network path can carry. Default 1166.
   */
  readonly maxDatagramBytes: number;
}

/** The highest allowed value of `maxDatagramBytes`, which still fits into a jumbo frame. */
export const MAX_DATAGRAM_BYTES = 8_900;

/**
 * A set of defaults for the membership protocol.
 *
 * - `lan` is the default. Keep it between regions too: it was measured with round trips of up to
 *   150 ms.
 * - `wan` is only for networks whose round trips approach the default probe timeout of 500 ms. With
 *   this profile, a crash takes about 40 s to be noticed.
 * - `local` is for development and tests on one machine.
 */
export type Profile = 'lan' | 'wan' | 'local';

/** A profile, and the settings that override its defaults. */
export interface SwimSettingsOptions extends Partial<SwimSettings> {
  /**
   * The set of defaults to use. Keep `lan` between regions too: it was measured with round trips of
   * up to 150 ms. Choose `wan` only if round trips approach the default probe timeout of 500 ms,
   * because a crash then takes about 40 s to be noticed. `local` is for one machine. Default `lan`.
   */
  readonly profile?: Profile;
}

/**
 * Returns the complete settings. Missing values are taken from the profile, and are adjusted to fit
 * the intervals that `options` sets.
 * @throws RpcError `INVALID_ARGUMENT` naming the first value that is out of range or conflicts with
 * another setting.
 */
export function resolveSwimSettings(options: SwimSettingsOptions = {}): SwimSettings {
  expectNames('tuning', options, { profile: true, ...SETTING_DEFINITIONS });
  const { profile = 'lan', ...given } = options;
  if (!PROFILES.includes(profile)) throw invalidArgument('profile', '"lan", "wan" or "local"', profile);
  const settingEntries = Object.entries(SETTING_DEFINITIONS).map(([name, setting]) => {
    const value = given[name as keyof SwimSettings] ?? setting[profile] ?? setting.lan;
    expectInRange(name, value, setting);
    return [name, value];
  });
  const settings = fitDefaults(Object.fromEntries(settingEntries), given);
  for (const rule of SETTING_RULES) {
    if (!rule.isSatisfied(settings)) throw invalidArgument(rule.name, rule.expected(settings), settings[rule.name]);
  }
  if (settings.suspicionTimeoutMs > 0 && given.suspicionMult !== undefined) {
    throw invalidArgument(
      'suspicionMult',
      'left out, because suspicionTimeoutMs replaces it: set only one of them',
      given.suspicionMult,
    );
  }
  return settings;
}

/** Returns the minimum duration of a suspicion in a cluster of up to ten nodes. */
export function baseSuspicionMs(settings: SwimSettings): number {
  return settings.suspicionTimeoutMs > 0
    ? settings.suspicionTimeoutMs
    : settings.suspicionMult * settings.probeIntervalMs;
}

const PROFILES: readonly string[] = ['lan', 'wan', 'local'] satisfies Profile[];

/**
 * The valid range of a setting, and its default for each profile. A profile without a value uses
 * the default of `lan`. A boolean setting has no range.
 */
interface SettingDefinition {
  readonly min?: number;
  readonly max?: number;
  readonly lan: number | boolean;
  readonly wan?: number;
  readonly local?: number;
}

const SECOND_MS = 1000;
const MINUTE_MS = 60 * SECOND_MS;
const HOUR_MS = 60 * MINUTE_MS;
const DAY_MS = 24 * HOUR_MS;
/**
 * The longest delay that a Node.js timer supports. A timer with a longer delay fires immediately.
 */
const LONGEST_TIMER_MS = 2 ** 31 - 1;

/**
 * The range and defaults of each setting. The upper limits ensure that a delay still fits into a
 * timer after it has been scaled by the health score or by the cluster's size.
 */
const SETTING_DEFINITIONS: Readonly<Record<keyof SwimSettings, SettingDefinition>> = {
  probeIntervalMs: { min: 10, max: HOUR_MS, lan: SECOND_MS, wan: 5 * SECOND_MS },
  probeTimeoutMs: { min: 5, max: HOUR_MS, lan: 500, wan: 3 * SECOND_MS, local: 200 },
  probeTimeoutMinMs: { min: 1, max: HOUR_MS, lan: 100, wan: 500, local: 50 },
  indirectProbes: { min: 0, max: 100, lan: 3, local: 1 },
  reliablePing: { lan: true },
  gossipIntervalMs: { min: 1, max: HOUR_MS, lan: 200, wan: 500, local: 100 },
  gossipFanout: { min: 1, max: 100, lan: 3, wan: 4 },
  gossipToFailedMs: { min: 0, lan: 30 * SECOND_MS, wan: MINUTE_MS, local: 15 * SECOND_MS },
  retransmitMult: { min: 1, max: 100, lan: 4, local: 2 },
  suspicionMult: { min: 1, max: 1000, lan: 4, wan: 6, local: 3 },
  suspicionTimeoutMs: { min: 0, max: DAY_MS, lan: 0 },
  suspicionMaxMult: { min: 1, max: 100, lan: 6 },
  localHealthMax: { min: 1, max: 100, lan: 8 },
  syncIntervalMs: { min: 0, max: DAY_MS, lan: 30 * SECOND_MS, wan: MINUTE_MS, local: 15 * SECOND_MS },
  reconnectIntervalMs: { min: 0, max: DAY_MS, lan: 30 * SECOND_MS, wan: MINUTE_MS, local: 5 * SECOND_MS },
  failedRetentionMs: { min: 1000, lan: DAY_MS, local: 10 * MINUTE_MS },
  leftRetentionMs: { min: 1000, lan: DAY_MS, local: 5 * MINUTE_MS },
  maxMembers: { min: 1, max: 100_000, lan: 10_000 },
  maxTombstones: { min: 0, max: 1_000_000, lan: 1000 },
  seedRejoinIntervalMs: { min: 0, max: DAY_MS, lan: MINUTE_MS, wan: 2 * MINUTE_MS, local: 5 * SECOND_MS },
  aloneRejoinMs: { min: 100, max: DAY_MS, lan: 5 * SECOND_MS },
  leaveLingerMs: { min: 0, max: HOUR_MS, lan: SECOND_MS, wan: 3 * SECOND_MS, local: 200 },
  heartbeatIntervalMs: { min: 10, max: HOUR_MS, lan: SECOND_MS, wan: 5 * SECOND_MS },
  loadIntervalMs: { min: 100, max: HOUR_MS, lan: SECOND_MS, wan: 2 * SECOND_MS },
  maxDatagramBytes: { min: 1166, max: MAX_DATAGRAM_BYTES, lan: 1166 },
};

function expectInRange(name: string, value: unknown, { min, max = Number.MAX_SAFE_INTEGER }: SettingDefinition): void {
  if (min === undefined) {
    if (typeof value !== 'boolean') throw invalidArgument(name, 'true or false', value);
    return;
  }
  if (name.endsWith('Ms') || name.startsWith('suspicion')) expectNumber(name, value, min);
  else expectInteger(name, value, min);
  if (value > max) throw invalidArgument(name, `at most ${max}`, value);
}

/**
 * Adjusts the defaults that would violate one of the {@link SETTING_RULES}, so that a user can set
 * the interval of probes, gossip or heartbeats without setting anything else. Values that the user
 * has given, and defaults that already fit, stay unchanged. Each step depends on the steps before
 * it.
 */
function fitDefaults(settings: SwimSettings, given: Partial<SwimSettings>): SwimSettings {
  if ((given.probeIntervalMs ?? given.gossipIntervalMs ?? given.heartbeatIntervalMs) === undefined) return settings;
  const fittedSettings = { ...settings };
  const raiseDefault = (name: NumericSetting, least: number): void => {
    fittedSettings[name] = given[name] ?? Math.max(fittedSettings[name], least);
  };
  const lowerDefault = (name: NumericSetting, most: number): void => {
    fittedSettings[name] = given[name] ?? Math.min(fittedSettings[name], most);
  };
  raiseDefault('probeIntervalMs', fittedSettings.gossipIntervalMs);
  lowerDefault('gossipIntervalMs', fittedSettings.probeIntervalMs);
  if (fittedSettings.probeTimeoutMs + fittedSettings.probeTimeoutMinMs > fittedSettings.probeIntervalMs)
    lowerDefault('probeTimeoutMs', Math.floor(fittedSettings.probeIntervalMs / 2));
  lowerDefault('probeTimeoutMs', fittedSettings.heartbeatIntervalMs);
  lowerDefault('probeTimeoutMinMs', fittedSettings.probeTimeoutMs);
  if (baseSuspicionMs(fittedSettings) < minSuspicionMs(fittedSettings))
    raiseDefault('suspicionMult', Math.ceil(minSuspicionMs(fittedSettings) / fittedSettings.probeIntervalMs));
  raiseDefault('syncIntervalMs', fittedSettings.gossipIntervalMs);
  raiseDefault('leaveLingerMs', fittedSettings.gossipIntervalMs);
  raiseDefault('failedRetentionMs', minRetentionMs(fittedSettings));
  raiseDefault('leftRetentionMs', minRetentionMs(fittedSettings));
  return fittedSettings;
}

type NumericSetting = Exclude<keyof SwimSettings, 'reliablePing'>;

/** A constraint that one setting must satisfy in relation to the other settings. */
interface SettingRule {
  readonly name: keyof SwimSettings;
  readonly isSatisfied: (settings: SwimSettings) => boolean;
  /** Returns the text for the error message: the allowed values, the reason, and the remedy. */
  readonly expected: (settings: SwimSettings) => string;
}

const SETTING_RULES: readonly SettingRule[] = [
  {
    name: 'probeTimeoutMinMs',
    isSatisfied: (s) => s.probeTimeoutMinMs <= s.probeTimeoutMs,
    expected: (s) => `at most probeTimeoutMs (${s.probeTimeoutMs}): lower it or raise probeTimeoutMs`,
  },
  {
    name: 'probeTimeoutMs',
    isSatisfied: (s) => s.probeTimeoutMs + s.probeTimeoutMinMs <= s.probeIntervalMs,
    expected: (s) =>
      `at most probeIntervalMs - probeTimeoutMinMs (${s.probeIntervalMs - s.probeTimeoutMinMs}), so that relays have time to answer before the next probe: lower it or raise probeIntervalMs`,
  },
  {
    name: 'gossipIntervalMs',
    isSatisfied: (s) => s.gossipIntervalMs <= s.probeIntervalMs,
    expected: (s) =>
      `at most probeIntervalMs (${s.probeIntervalMs}), so that a suspect can refute before the next probe: lower it`,
  },
  {
    name: 'suspicionTimeoutMs',
    isSatisfied: (s) => s.suspicionTimeoutMs === 0 || s.suspicionTimeoutMs >= minSuspicionMs(s),
    expected: (s) =>
      `0 or at least ${minSuspicionMs(s)} (${MIN_SUSPICION_REASON}), so that a suspect has time to refute: raise it`,
  },
  {
    name: 'suspicionMult',
    isSatisfied: (s) => baseSuspicionMs(s) >= minSuspicionMs(s),
    expected: (s) => {
      const minMultiplier = Math.ceil((minSuspicionMs(s) / s.probeIntervalMs) * 100) / 100;
      return `at least ${minMultiplier} (${MIN_SUSPICION_REASON}), so that a suspect has time to refute: raise it or lower gossipIntervalMs`;
    },
  },
  {
    name: 'suspicionMaxMult',
    isSatisfied: (s) => longestSuspicionMs(s) <= LONGEST_TIMER_MS,
    expected: (s) =>
      `low enough for suspicions to end within ${LONGEST_TIMER_MS} ms (now ${Math.round(longestSuspicionMs(s))}): lower it or suspicionMult`,
  },
  {
    name: 'heartbeatIntervalMs',
    isSatisfied: (s) => s.heartbeatIntervalMs >= s.probeTimeoutMs,
    expected: (s) =>
      `at least probeTimeoutMs (${s.probeTimeoutMs}), so that each heartbeat is answered before the next: raise it`,
  },
  {
    name: 'syncIntervalMs',
    isSatisfied: (s) => s.syncIntervalMs === 0 || s.syncIntervalMs >= s.gossipIntervalMs,
    expected: (s) =>
      `0 or at least gossipIntervalMs (${s.gossipIntervalMs}), because an exchange of views costs more than a round of gossip: raise it`,
  },
  {
    name: 'gossipToFailedMs',
    isSatisfied: (s) => s.gossipToFailedMs <= s.failedRetentionMs,
    expected: (s) =>
      `at most failedRetentionMs (${s.failedRetentionMs}), after which the node is forgotten: lower it or raise failedRetentionMs`,
  },
  {
    name: 'failedRetentionMs',
    isSatisfied: (s) => s.failedRetentionMs >= 2 * s.reconnectIntervalMs,
    expected: (s) =>
      `at least twice reconnectIntervalMs (${2 * s.reconnectIntervalMs}), so that a failed node is retried before it is forgotten: raise it or lower reconnectIntervalMs`,
  },
  retentionRule('failedRetentionMs'),
  retentionRule('leftRetentionMs'),
  {
    name: 'aloneRejoinMs',
    isSatisfied: (s) => s.seedRejoinIntervalMs === 0 || s.aloneRejoinMs <= s.seedRejoinIntervalMs,
    expected: (s) =>
      `at most seedRejoinIntervalMs (${s.seedRejoinIntervalMs}), because a node that is alone needs its seeds more: lower it`,
  },
  {
    name: 'leaveLingerMs',
    isSatisfied: (s) => s.leaveLingerMs === 0 || s.leaveLingerMs >= s.gossipIntervalMs,
    expected: (s) =>
      `0 or at least gossipIntervalMs (${s.gossipIntervalMs}), so that the leave message is passed on once: raise it`,
  },
];

function retentionRule(name: 'failedRetentionMs' | 'leftRetentionMs'): SettingRule {
  return {
    name,
    isSatisfied: (s) => s[name] >= minRetentionMs(s),
    expected: (s) =>
      `at least ${minRetentionMs(s)} (the longest suspicion plus syncIntervalMs), so that a late update does not bring the node back: raise it`,
  };
}

const MIN_SUSPICION_REASON = 'one probe, then gossip there and back';

/**
 * Returns the time that a suspect needs to refute a suspicion in a cluster of ten nodes: one probe
 * interval, plus gossip to the suspect and back. Larger clusters need no separate check, because
 * suspicions and the rounds of gossip both grow with the logarithm of the size.
 */
function minSuspicionMs(settings: SwimSettings): number {
  const gossipRounds = Math.ceil(Math.log(10) / Math.log(1 + settings.gossipFanout));
  return settings.probeIntervalMs + 2 * gossipRounds * settings.gossipIntervalMs;
}

/** Returns the longest possible duration of a suspicion, in a cluster of `maxMembers` nodes. */
function longestSuspicionMs(settings: SwimSettings): number {
  return baseSuspicionMs(settings) * Math.max(1, Math.log10(settings.maxMembers)) * settings.suspicionMaxMult;
}

/**
 * Returns the minimum time for which a departed node must be remembered. A peer that missed the
 * leave message still reports that node as alive, and could bring it back if it were forgotten.
 * After this time, such a peer has detected the absence itself and told the others.
 */
function minRetentionMs(settings: SwimSettings): number {
  return baseSuspicionMs(settings) * settings.suspicionMaxMult + settings.syncIntervalMs;
}
