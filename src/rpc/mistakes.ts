/**
 * Logs warnings about option values that are probably mistakes. These cannot be errors, because
 * released versions accept the values, and some of them may be intentional.
 */
import { describe } from '../base/errors/expect.ts';
import type { Logger } from '../base/interfaces/environment.ts';
import type { CallOptions } from './channel.ts';
import type { AnyMethod } from './wire/method.ts';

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
 * Logs a warning for each entry of `options` whose value is not of the expected `type`. The warning
 * uses the entry's key as the name of the option.
 */
export function warnOfWrongTypes(
  logger: WarningLogger,
  type: keyof typeof TYPE_HINTS,
  options: Readonly<Record<string, unknown>>,
): void {
  for (const [name, value] of Object.entries(options)) {
    if (
      value === undefined ||
      value === null ||
      (typeof value === type && (type !== 'object' || !(Symbol.iterator in Object(value))))
    )
      continue;
    warnOnce(
      logger,
      `the option ${name} is ${describe(value)}, which has the wrong type: write ${TYPE_HINTS[type]}`,
      name,
    );
  }
}

/**
 * Warns of wrong types in the call options that are not validated elsewhere. This runs for every
 * call, so it allocates nothing if the options are correct.
 */
export function warnOfWrongCall(
  logger: WarningLogger,
  method: AnyMethod,
  { idempotent = false, tenant = '', metadata }: CallOptions,
): void {
  if (typeof metadata === 'string' || Array.isArray(metadata) || metadata instanceof Map)
    warnOfWrongTypes(logger, 'object', { metadata });
  if (
    typeof idempotent === 'boolean' &&
    typeof tenant === 'string' &&
    typeof (method.idempotent ?? false) === 'boolean'
  )
    return;
  warnOfWrongTypes(logger, 'boolean', { idempotent });
  warnOfWrongTypes(logger, 'string', { tenant });
  warnOfWrongMethod(logger, method);
}

/**
 * Warns of wrong types in the method options that were passed to `defineService` or `rawMethod`.
 */
export function warnOfWrongMethod(
  logger: WarningLogger,
  { name, idempotent, safe, maxAttempts, timeoutMs }: AnyMethod,
): void {
  warnOfWrongTypes(logger, 'boolean', { [`idempotent of ${name}`]: idempotent, [`safe of ${name}`]: safe });
  warnOfWrongTypes(logger, 'number', { [`maxAttempts of ${name}`]: maxAttempts, [`timeoutMs of ${name}`]: timeoutMs });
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

const TYPE_HINTS = {
  boolean: 'true or false',
  number: 'a number',
  string: 'a string',
  object: "an object, such as { name: 'value' }",
} as const;
const WARNINGS_BY_LOGGER = new WeakMap<WarningLogger, Set<string>>();
/**
 * Limits the warnings that are remembered for each logger. Their keys can contain names that come
 * from the program's own callers, so their number is otherwise unbounded.
 */
const MAX_WARNINGS = 100;
