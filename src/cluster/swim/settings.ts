import { expectInteger, expectNames, expectNumber, invalidArgument } from '../../base/errors/expect.ts';

/**
 * How fast the membership engine works and what it may cost. Every setting has a default for each
 * {@link Profile}. `n` is the number of nodes that are alive or suspect, this one included. If you
 * set the interval of probes, gossip or heartbeats, defaults that would contradict it move to fit.
 */
export interface SwimSettings {
  /**
   * Milliseconds between two probes by this node. Lower finds failures sooner, at the price of
   * traffic in proportion. Default 1000 (wan 5000).
   */
  readonly probeIntervalMs: number;
  /**
   * Longest wait for a direct response before relays are asked, in milliseconds, and how long the
   * relays have. The wait adapts to the network: 4 times the 99th percentile of the round trips,
   * between `probeTimeoutMinMs` and this. Default 500 (wan 3000, local 200).
   */
  readonly probeTimeoutMs: number;
  /** Shortest wait for a direct response. Default 100 (wan 500, local 50). */
  readonly probeTimeoutMinMs: number;
  /**
   * How many others to ask to probe a node that did not answer. Each costs four small datagrams.
   * Default 3 (local 1).
   */
  readonly indirectProbes: number;
  /**
   * Whether to also ask such a node over the reliable transport, so that blocked UDP does not look
   * like a failure. Default true.
   */
  readonly reliablePing: boolean;
  /**
   * Milliseconds between two rounds of gossip while there is news. Default 200 (wan 500, local
   * 100).
   */
  readonly gossipIntervalMs: number;
  /** How many nodes hear the news in each round. Default 3 (wan 4). */
  readonly gossipFanout: number;
  /**
   * How long a failed node still hears the news, so that it can refute. Default 30,000 (wan 60,000,
   * local 15,000).
   */
  readonly gossipToFailedMs: number;
  /**
   * Each piece of news is sent `retransmitMult * ceil(log10(n + 1))` times, and up to twice as
   * often if probes show that datagrams are lost. Default 4 (local 2).
   */
  readonly retransmitMult: number;
  /**
   * The shortest suspicion lasts `suspicionMult * max(1, log10(n)) * probeIntervalMs`. Higher gives
   * slow nodes more time to refute, and delays `nodeFailed` by as much. Default 4 (wan 6, local 3).
   */
  readonly suspicionMult: number;
  /**
   * Replaces `suspicionMult * probeIntervalMs`: the shortest suspicion then lasts
   * `suspicionTimeoutMs * max(1, log10(n))`. Default 0: not used.
   */
  readonly suspicionTimeoutMs: number;
  /** The longest suspicion, that of a single accuser, in multiples of the shortest. Default 6. */
  readonly suspicionMaxMult: number;
  /**
   * Lifeguard's health score stays below this. At worst, a node probes this many times more slowly.
   * Default 8.
   */
  readonly localHealthMax: number;
  /**
   * Milliseconds between two exchanges of whole views with a random node, times
   * `ceil(log2(n) - 5) + 1` above 32 nodes. 0 turns them off. An exchange costs about 30 bytes for
   * each member. Default 30,000 (wan 60,000, local 15,000).
   */
  readonly syncIntervalMs: number;
  /**
   * Milliseconds between two attempts to reach a failed node again, each made with probability
   * failed / alive. The first three come after 1/8, 1/4 and 1/2 of it. 0 turns them off. Default
   * 30,000 (wan 60,000, local 5000).
   */
  readonly reconnectIntervalMs: number;
  /**
   * How long a failed node is retried and remembered. Longer while it is missed in a partition.
   * Default 24 hours (local 10 minutes).
   */
  readonly failedRetentionMs: number;
  /**
   * How long a node that left is remembered, so that late news does not bring it back. Default 24
   * hours (local 5 minutes).
   */
  readonly leftRetentionMs: number;
  /**
   * The most nodes that may be alive or suspect, this one included. Above it, seeds refuse joins
   * with `RESOURCE_EXHAUSTED`, and gossip about further nodes is dropped and counted
   * (`membersFull`). Use the same value on all nodes. Each member costs about 2 KB of memory.
   * Default 10,000.
   */
  readonly maxMembers: number;
  /**
   * The most failed and left nodes to remember: this, or `2 n` if that is more. The oldest are
   * forgotten first. Default 1000.
   */
  readonly maxTombstones: number;
  /**
   * Milliseconds between two joins with the seeds while there are other nodes. The first comes
   * after a random part of it. 0 turns them off. Default 60,000 (wan 120,000, local 5000).
   */
  readonly seedRejoinIntervalMs: number;
  /**
   * Longest pause between two joins with the seeds while this node is alone: 1 s at first,
   * doubling, with up to 25 % jitter. Default 5000.
   */
  readonly aloneRejoinMs: number;
  /**
   * How long a leaving node stays at most to pass its goodbye on. Default 1000 (wan 3000, local
   * 200).
   */
  readonly leaveLingerMs: number;
  /** Milliseconds from the end of one round of heartbeats to the next. Default 1000 (wan 5000). */
  readonly heartbeatIntervalMs: number;
  /**
   * How old a worker's load may get while calls are balanced over it, in milliseconds. With more
   * than 50 workers at 1000, it gets as old as 20 ms for each worker. Lower balances better and
   * costs up to 200 bytes for each worker and interval. Default 1000 (wan 2000).
   */
  readonly loadIntervalMs: number;
  /**
   * Largest datagram before encryption, which adds 34 bytes. Every path carries 1200 in all.
   * Default 1166.
   */
  readonly maxDatagramBytes: number;
}

/** The highest `maxDatagramBytes`, which fits into a jumbo frame. */
export const MAX_DATAGRAM_BYTES = 8_900;

/**
 * `lan`: one data center. `wan`: round trips up to a second. `local`: one machine, for development
 * and tests.
 */
export type Profile = 'lan' | 'wan' | 'local';

/** A profile, and the settings that differ from it. */
export interface SwimSettingsOptions extends Partial<SwimSettings> {
  /** Default `lan`. */
  readonly profile?: Profile;
}

/**
 * Fills in the defaults of the profile, fitted to the intervals that are given.
 * @throws RpcError `INVALID_ARGUMENT` naming the first value that makes no sense, alone or with the
 * others.
 */
export function resolveSwimSettings(options: SwimSettingsOptions = {}): SwimSettings {
  expectNames('tuning', options, { profile: true, ...SETTINGS });
  const { profile = 'lan', ...given } = options;
  if (!PROFILES.includes(profile)) throw invalidArgument('profile', '"lan", "wan" or "local"', profile);
  const values = Object.entries(SETTINGS).map(([name, setting]) => {
    const value = given[name as keyof SwimSettings] ?? setting[profile] ?? setting.lan;
    expectInRange(name, value, setting);
    return [name, value];
  });
  const settings = fitDefaults(Object.fromEntries(values), given);
  for (const rule of RULES) {
    if (!rule.isKept(settings)) throw invalidArgument(rule.name, rule.expected(settings), settings[rule.name]);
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

/** The shortest suspicion in a cluster of up to ten nodes. */
export function baseSuspicionMs(settings: SwimSettings): number {
  return settings.suspicionTimeoutMs > 0
    ? settings.suspicionTimeoutMs
    : settings.suspicionMult * settings.probeIntervalMs;
}

const PROFILES: readonly string[] = ['lan', 'wan', 'local'] satisfies Profile[];

/**
 * The range of a setting, and its defaults. Other profiles have that of `lan` unless they are
 * given. A switch has no range.
 */
interface Setting {
  readonly min?: number;
  readonly max?: number;
  readonly lan: number | boolean;
  readonly wan?: number;
  readonly local?: number;
}

const SECOND = 1000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;
/** The longest timer of Node.js. A longer one would fire at once. */
const LONGEST_TIMER_MS = 2 ** 31 - 1;

/**
 * The upper limits keep products with the health score or the size of the cluster below the longest
 * timer.
 */
const SETTINGS: Readonly<Record<keyof SwimSettings, Setting>> = {
  probeIntervalMs: { min: 10, max: HOUR, lan: SECOND, wan: 5 * SECOND },
  probeTimeoutMs: { min: 5, max: HOUR, lan: 500, wan: 3 * SECOND, local: 200 },
  probeTimeoutMinMs: { min: 1, max: HOUR, lan: 100, wan: 500, local: 50 },
  indirectProbes: { min: 0, max: 100, lan: 3, local: 1 },
  reliablePing: { lan: true },
  gossipIntervalMs: { min: 1, max: HOUR, lan: 200, wan: 500, local: 100 },
  gossipFanout: { min: 1, max: 100, lan: 3, wan: 4 },
  gossipToFailedMs: { min: 0, lan: 30 * SECOND, wan: MINUTE, local: 15 * SECOND },
  retransmitMult: { min: 1, max: 100, lan: 4, local: 2 },
  suspicionMult: { min: 1, max: 1000, lan: 4, wan: 6, local: 3 },
  suspicionTimeoutMs: { min: 0, max: DAY, lan: 0 },
  suspicionMaxMult: { min: 1, max: 100, lan: 6 },
  localHealthMax: { min: 1, max: 100, lan: 8 },
  syncIntervalMs: { min: 0, max: DAY, lan: 30 * SECOND, wan: MINUTE, local: 15 * SECOND },
  reconnectIntervalMs: { min: 0, max: DAY, lan: 30 * SECOND, wan: MINUTE, local: 5 * SECOND },
  failedRetentionMs: { min: 1000, lan: DAY, local: 10 * MINUTE },
  leftRetentionMs: { min: 1000, lan: DAY, local: 5 * MINUTE },
  maxMembers: { min: 1, max: 100_000, lan: 10_000 },
  maxTombstones: { min: 0, max: 1_000_000, lan: 1000 },
  seedRejoinIntervalMs: { min: 0, max: DAY, lan: MINUTE, wan: 2 * MINUTE, local: 5 * SECOND },
  aloneRejoinMs: { min: 100, max: DAY, lan: 5 * SECOND },
  leaveLingerMs: { min: 0, max: HOUR, lan: SECOND, wan: 3 * SECOND, local: 200 },
  heartbeatIntervalMs: { min: 10, max: HOUR, lan: SECOND, wan: 5 * SECOND },
  loadIntervalMs: { min: 100, max: HOUR, lan: SECOND, wan: 2 * SECOND },
  maxDatagramBytes: { min: 1166, max: MAX_DATAGRAM_BYTES, lan: 1166 },
};

function expectInRange(name: string, value: unknown, { min, max = Number.MAX_SAFE_INTEGER }: Setting): void {
  if (min === undefined) {
    if (typeof value !== 'boolean') throw invalidArgument(name, 'true or false', value);
    return;
  }
  if (name.endsWith('Ms') || name.startsWith('suspicion')) expectNumber(name, value, min);
  else expectInteger(name, value, min);
  if (value > max) throw invalidArgument(name, `at most ${max}`, value);
}

/**
 * Moves the defaults that would break one of the {@link RULES}, so that the interval of probes,
 * gossip or heartbeats can be set alone. Given values never move, nor do settings that already fit.
 * Each step depends on those before it.
 */
function fitDefaults(settings: SwimSettings, given: Partial<SwimSettings>): SwimSettings {
  if ((given.probeIntervalMs ?? given.gossipIntervalMs ?? given.heartbeatIntervalMs) === undefined) return settings;
  const s = { ...settings };
  const raise = (name: NumericSetting, least: number): void => {
    s[name] = given[name] ?? Math.max(s[name], least);
  };
  const lower = (name: NumericSetting, most: number): void => {
    s[name] = given[name] ?? Math.min(s[name], most);
  };
  raise('probeIntervalMs', s.gossipIntervalMs);
  lower('gossipIntervalMs', s.probeIntervalMs);
  if (s.probeTimeoutMs + s.probeTimeoutMinMs > s.probeIntervalMs)
    lower('probeTimeoutMs', Math.floor(s.probeIntervalMs / 2));
  lower('probeTimeoutMs', s.heartbeatIntervalMs);
  lower('probeTimeoutMinMs', s.probeTimeoutMs);
  if (baseSuspicionMs(s) < minSuspicionMs(s)) raise('suspicionMult', Math.ceil(minSuspicionMs(s) / s.probeIntervalMs));
  raise('syncIntervalMs', s.gossipIntervalMs);
  raise('leaveLingerMs', s.gossipIntervalMs);
  raise('failedRetentionMs', leastRetentionMs(s));
  raise('leftRetentionMs', leastRetentionMs(s));
  return s;
}

type NumericSetting = Exclude<keyof SwimSettings, 'reliablePing'>;

/** How one setting depends on others. */
interface Rule {
  readonly name: keyof SwimSettings;
  readonly isKept: (settings: SwimSettings) => boolean;
  /** What the value must be, then why, then what to do. */
  readonly expected: (settings: SwimSettings) => string;
}

const RULES: readonly Rule[] = [
  {
    name: 'probeTimeoutMinMs',
    isKept: (s) => s.probeTimeoutMinMs <= s.probeTimeoutMs,
    expected: (s) => `at most probeTimeoutMs (${s.probeTimeoutMs}): lower it or raise probeTimeoutMs`,
  },
  {
    name: 'probeTimeoutMs',
    isKept: (s) => s.probeTimeoutMs + s.probeTimeoutMinMs <= s.probeIntervalMs,
    expected: (s) =>
      `at most probeIntervalMs - probeTimeoutMinMs (${s.probeIntervalMs - s.probeTimeoutMinMs}), so that relays have time to answer before the next probe: lower it or raise probeIntervalMs`,
  },
  {
    name: 'gossipIntervalMs',
    isKept: (s) => s.gossipIntervalMs <= s.probeIntervalMs,
    expected: (s) =>
      `at most probeIntervalMs (${s.probeIntervalMs}), so that a suspect can refute before the next probe: lower it`,
  },
  {
    name: 'suspicionTimeoutMs',
    isKept: (s) => s.suspicionTimeoutMs === 0 || s.suspicionTimeoutMs >= minSuspicionMs(s),
    expected: (s) =>
      `0 or at least ${minSuspicionMs(s)} (${MIN_SUSPICION}), so that a suspect has time to refute: raise it`,
  },
  {
    name: 'suspicionMult',
    isKept: (s) => baseSuspicionMs(s) >= minSuspicionMs(s),
    expected: (s) => {
      const least = Math.ceil((minSuspicionMs(s) / s.probeIntervalMs) * 100) / 100;
      return `at least ${least} (${MIN_SUSPICION}), so that a suspect has time to refute: raise it or lower gossipIntervalMs`;
    },
  },
  {
    name: 'suspicionMaxMult',
    isKept: (s) => longestSuspicionMs(s) <= LONGEST_TIMER_MS,
    expected: (s) =>
      `low enough for suspicions to end within ${LONGEST_TIMER_MS} ms (now ${Math.round(longestSuspicionMs(s))}): lower it or suspicionMult`,
  },
  {
    name: 'heartbeatIntervalMs',
    isKept: (s) => s.heartbeatIntervalMs >= s.probeTimeoutMs,
    expected: (s) =>
      `at least probeTimeoutMs (${s.probeTimeoutMs}), so that each heartbeat is answered before the next: raise it`,
  },
  {
    name: 'syncIntervalMs',
    isKept: (s) => s.syncIntervalMs === 0 || s.syncIntervalMs >= s.gossipIntervalMs,
    expected: (s) =>
      `0 or at least gossipIntervalMs (${s.gossipIntervalMs}), because an exchange of views costs more than a round of gossip: raise it`,
  },
  {
    name: 'gossipToFailedMs',
    isKept: (s) => s.gossipToFailedMs <= s.failedRetentionMs,
    expected: (s) =>
      `at most failedRetentionMs (${s.failedRetentionMs}), after which the node is forgotten: lower it or raise failedRetentionMs`,
  },
  {
    name: 'failedRetentionMs',
    isKept: (s) => s.failedRetentionMs >= 2 * s.reconnectIntervalMs,
    expected: (s) =>
      `at least twice reconnectIntervalMs (${2 * s.reconnectIntervalMs}), so that a failed node is retried before it is forgotten: raise it or lower reconnectIntervalMs`,
  },
  retentionRule('failedRetentionMs'),
  retentionRule('leftRetentionMs'),
  {
    name: 'aloneRejoinMs',
    isKept: (s) => s.seedRejoinIntervalMs === 0 || s.aloneRejoinMs <= s.seedRejoinIntervalMs,
    expected: (s) =>
      `at most seedRejoinIntervalMs (${s.seedRejoinIntervalMs}), because a node that is alone needs its seeds more: lower it`,
  },
  {
    name: 'leaveLingerMs',
    isKept: (s) => s.leaveLingerMs === 0 || s.leaveLingerMs >= s.gossipIntervalMs,
    expected: (s) =>
      `0 or at least gossipIntervalMs (${s.gossipIntervalMs}), so that the goodbye is passed on once: raise it`,
  },
];

function retentionRule(name: 'failedRetentionMs' | 'leftRetentionMs'): Rule {
  return {
    name,
    isKept: (s) => s[name] >= leastRetentionMs(s),
    expected: (s) =>
      `at least ${leastRetentionMs(s)} (the longest suspicion plus syncIntervalMs), so that late news does not bring the node back: raise it`,
  };
}

const MIN_SUSPICION = 'one probe, then gossip there and back';

/**
 * What {@link MIN_SUSPICION} takes among ten nodes. In larger clusters, suspicions and the rounds
 * of gossip both grow with the logarithm of the size.
 */
function minSuspicionMs(settings: SwimSettings): number {
  const rounds = Math.ceil(Math.log(10) / Math.log(1 + settings.gossipFanout));
  return settings.probeIntervalMs + 2 * rounds * settings.gossipIntervalMs;
}

/** The longest suspicion in a cluster of `maxMembers`. */
function longestSuspicionMs(settings: SwimSettings): number {
  return baseSuspicionMs(settings) * Math.max(1, Math.log10(settings.maxMembers)) * settings.suspicionMaxMult;
}

/** By then a node that missed a goodbye has found the absence itself and told the rest. */
function leastRetentionMs(settings: SwimSettings): number {
  return baseSuspicionMs(settings) * settings.suspicionMaxMult + settings.syncIntervalMs;
}
