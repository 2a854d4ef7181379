import type { Clock, LogFields, Logger } from '../../base/interfaces/environment.ts';
import { findOrAdd, keepRecent } from '../../base/util/lists.ts';
import { shorten } from '../../base/util/shorten.ts';
import { callLoggerOf } from './application-logger.ts';

/**
 * Logs an event that may repeat: the first time, and then once a minute with the number of
 * repetitions. Each message has its own {@link LogThrottle}, so that a method that always fails can
 * neither fill the disk nor crowd out other messages.
 */
export class ThrottledLog {
  readonly #runtime: { readonly clock: Pick<Clock, 'now'>; readonly logger: Logger };
  readonly #throttlesByMessage = new Map<string, LogThrottle>();

  constructor(runtime: { readonly clock: Pick<Clock, 'now'>; readonly logger: Logger }) {
    this.#runtime = runtime;
  }

  /**
   * Logs an event, unless the same event was logged within the last minute. `message` must be a
   * constant text, and events with the same message and `key` count as repetitions. `fields` is
   * called only if a line is written. Set `isInCallContext` if the line is about one call and the
   * current async context is that call's, so that the application's logger sees this context.
   * Events with the same `source` get at most {@link MAX_KEYS_PER_SOURCE} lines a minute, whatever
   * their keys.
   */
  note(
    level: 'warn' | 'error',
    message: string,
    {
      key,
      fields,
      isInCallContext,
      source,
    }: {
      readonly key: string;
      readonly fields: () => LogFields;
      readonly isInCallContext?: boolean;
      readonly source?: string;
    },
  ): void {
    const { clock, logger: sharedLogger } = this.#runtime;
    const logger = isInCallContext ? callLoggerOf(sharedLogger) : sharedLogger;
    const throttle = findOrAdd(this.#throttlesByMessage, message, () => new LogThrottle(clock, LOG_INTERVAL_MS));
    const repeatCount = throttle.take(shorten(key), source && shorten(source));
    if (repeatCount !== undefined)
      logger[level](message, { ...fields(), ...(repeatCount === 0 ? {} : { repeated: repeatCount }) });
  }
}

/**
 * A rate limiter for log lines that allows one line for each key in each interval. Remote peers can
 * produce any number of keys, so an interval also has at most {@link MAX_THROTTLED_KEYS} lines in
 * total, and at most {@link MAX_KEYS_PER_SOURCE} from one source.
 */
export class LogThrottle {
  readonly #clock: Pick<Clock, 'now'>;
  readonly #intervalMs: number;
  /** The most recent line for each combination of source and key, oldest first. */
  readonly #loggedLines = new Map<string, LoggedLine>();

  constructor(clock: Pick<Clock, 'now'>, intervalMs: number = DEFAULT_INTERVAL_MS) {
    this.#clock = clock;
    this.#intervalMs = intervalMs;
  }

  /** Returns whether a line with this key may be written now, and counts the line if so. */
  allows(key: string, source?: string): boolean {
    return this.take(key, source) !== undefined;
  }

  /**
   * Requests permission to write a line. Returns undefined if the line must be suppressed, and
   * otherwise the number of lines with this key that were suppressed since the last one was
   * written.
   */
  take(key: string, source?: string): number | undefined {
    const lineKey = `${source} ${key}`;
    const now = this.#clock.now();
    const isRecent = (line: LoggedLine | undefined): boolean =>
      line !== undefined && now - line.loggedAt < this.#intervalMs;
    const previousLine = this.#loggedLines.get(lineKey);
    if (previousLine !== undefined && isRecent(previousLine)) {
      previousLine.suppressed++;
      return undefined;
    }
    if (this.#loggedLines.size >= MAX_THROTTLED_KEYS && isRecent(this.#loggedLines.values().next().value))
      return undefined;
    const recentFromSource =
      source === undefined
        ? []
        : [...this.#loggedLines.values()].filter((line) => line.source === source && isRecent(line));
    if (recentFromSource.length >= MAX_KEYS_PER_SOURCE) return undefined;
    keepRecent(this.#loggedLines, {
      key: lineKey,
      value: { loggedAt: now, source, suppressed: 0 },
      limit: MAX_THROTTLED_KEYS,
    });
    return previousLine?.suppressed ?? 0;
  }
}

interface LoggedLine {
  readonly loggedAt: number;
  readonly source: string | undefined;
  suppressed: number;
}

const LOG_INTERVAL_MS = 60_000;
const DEFAULT_INTERVAL_MS = 600_000;
const MAX_THROTTLED_KEYS = 100;
const MAX_KEYS_PER_SOURCE = 10;
