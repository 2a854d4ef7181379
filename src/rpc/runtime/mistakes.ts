/**
 * Warnings about input that is valid but probably a mistake, such as a service name that looks
 * misspelled. Input that cannot be right is an error instead: see `base/errors/expect.ts`.
 */
import type { Logger } from '../../base/interfaces/environment.ts';

/**
 * A logger for warnings. Each client and server has its own wrapper around the program's logger,
 * and `wrapped` is the program's logger itself. Warnings are remembered for that logger, so several
 * clients that share it log each warning only once.
 */
type WarningLogger = Pick<Logger, 'warn'> & { readonly wrapped?: Logger };

/**
 * Logs a warning only once for each logger and key, however many clients or calls repeat the
 * mistake.
 */
export function warnOnce(logger: WarningLogger, message: string, key: string = message): void {
  const loggedWarnings = WARNINGS_BY_LOGGER.get(logger.wrapped ?? logger) ?? new Set();
  if (loggedWarnings.has(key) || loggedWarnings.size >= MAX_WARNINGS) return;
  WARNINGS_BY_LOGGER.set(logger.wrapped ?? logger, loggedWarnings.add(key));
  logger.warn(message);
}

/**
 * Warns if `service` looks like a misspelling of a `known` service name. `usedIn` names the
 * function to which the program passed the name.
 */
export function warnOfMisspelledService(
  logger: WarningLogger,
  { usedIn, service }: { usedIn: string; service: string },
  known: readonly string[],
): void {
  const similarService = findSimilarService(service, known);
  if (similarService !== undefined)
    warnOnce(logger, `${usedIn} got the name "${service}", which no service has: write "${similarService}"`);
}

/**
 * Returns a `known` name that differs from `service` only by case, by separators, or by the suffix
 * `Service` or `Client`. Returns undefined if there is none, or if `service` itself is known.
 */
export function findSimilarService(service: string, known: readonly string[]): string | undefined {
  const stemOf = (name: string): string => name.toLowerCase().replace(/[-_ ]|(?<=.)(?:service|client)$/gu, '');
  return known.includes(service) ? undefined : known.find((name) => stemOf(name) === stemOf(service));
}

const WARNINGS_BY_LOGGER = new WeakMap<WarningLogger, Set<string>>();
/**
 * Limits the warnings that are remembered for each logger. Their keys can contain names that come
 * from the program's own callers, so their number is otherwise unbounded.
 */
const MAX_WARNINGS = 100;
