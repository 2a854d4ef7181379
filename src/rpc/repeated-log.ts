import type { Clock, LogFields, Logger } from '../ports/environment.ts';
import { keepRecent } from '../util/lists.ts';
import { shorten } from '../util/shorten.ts';

/**
 * Logs what may happen again and again: the first time, and then once a minute with how often it happened in between, and at most 100 lines a minute for each message. Neither a method that always fails nor a hostile
 * client must fill the disk, or crowd out other messages.
 */
export class RepeatedLog {
  readonly #runtime: { readonly clock: Pick<Clock, 'now'>; readonly logger: Logger };
  readonly #byMessage = new Map<string, Lines>();

  constructor(runtime: { readonly clock: Pick<Clock, 'now'>; readonly logger: Logger }) {
    this.#runtime = runtime;
  }

  /** `message` is fixed text, and `key` says what counts as the same. `fields` is called only when a line is written. */
  note(level: 'warn' | 'error', message: string, { key, fields }: { readonly key: string; readonly fields: () => LogFields }): void {
    const { clock, logger } = this.#runtime;
    const lines: Lines = this.#byMessage.get(message) ?? new Map();
    this.#byMessage.set(message, lines);
    const id = shorten(key);
    const known = lines.get(id);
    const now = clock.now();
    if (known !== undefined && now - known.loggedAt < LOG_EVERY_MS) {
      known.unlogged++;
      return;
    }
    if (known === undefined && isFull(lines, now)) return;
    const repeated = known === undefined || known.unlogged === 0 ? {} : { repeated: known.unlogged };
    logger[level](message, { ...fields(), ...repeated });
    keepRecent(lines, { key: id, value: { loggedAt: now, unlogged: 0 }, limit: MOST_KNOWN });
  }
}

/** By key, oldest first. */
type Lines = Map<string, { readonly loggedAt: number; unlogged: number }>;

/** A client can come from a new address each time. */
function isFull(lines: Lines, now: number): boolean {
  const [oldest] = lines.values();
  return oldest !== undefined && lines.size >= MOST_KNOWN && now - oldest.loggedAt < LOG_EVERY_MS;
}

const LOG_EVERY_MS = 60_000;
const MOST_KNOWN = 100;
