/**
 * Warnings about likely mistakes. They cannot be errors, because released versions accept these
 * values, and some may be meant.
 */
import { describe } from '../base/errors/expect.ts';
import type { Logger } from '../base/interfaces/environment.ts';
import type { CallOptions } from './channel.ts';
import type { AnyMethod } from './wire/method.ts';

/**
 * `wrapped` is the program's own logger, behind the wrapper that each client or server makes of it.
 */
type Log = Pick<Logger, 'warn'> & { readonly wrapped?: Logger };

/** Logs each message once for a logger, however many clients or calls repeat the mistake. */
export function warnOnce(logger: Log, message: string, key: string = message): void {
  const warned = WARNED.get(logger.wrapped ?? logger) ?? new Set();
  if (warned.has(key) || warned.size >= MAX_WARNINGS) return;
  WARNED.set(logger.wrapped ?? logger, warned.add(key));
  logger.warn(message);
}

/**
 * Warns of each of these options that has a value of another type. Their keys are the names that
 * the warning shows.
 */
export function warnOfWrongTypes(
  logger: Log,
  type: keyof typeof TYPES,
  options: Readonly<Record<string, unknown>>,
): void {
  for (const [name, value] of Object.entries(options)) {
    if (
      value === undefined ||
      value === null ||
      (typeof value === type && (type !== 'object' || !(Symbol.iterator in Object(value))))
    )
      continue;
    warnOnce(logger, `the option ${name} is ${describe(value)}, which has the wrong type: write ${TYPES[type]}`, name);
  }
}

/** Checks the options of a call that nothing else checks. Allocates nothing for right ones. */
export function warnOfWrongCall(
  logger: Log,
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

/** Checks the options that `defineService` or `rawMethod` got for a method. */
export function warnOfWrongMethod(logger: Log, { name, idempotent, safe, maxAttempts, timeoutMs }: AnyMethod): void {
  warnOfWrongTypes(logger, 'boolean', { [`idempotent of ${name}`]: idempotent, [`safe of ${name}`]: safe });
  warnOfWrongTypes(logger, 'number', { [`maxAttempts of ${name}`]: maxAttempts, [`timeoutMs of ${name}`]: timeoutMs });
}

/**
 * Warns if `service` is a near miss of a `known` one. `usedIn` is the function that got the name.
 */
export function warnOfMisnamed(
  logger: Log,
  { usedIn, service }: { usedIn: string; service: string },
  known: readonly string[],
): void {
  const similar = findSimilarService(service, known);
  if (similar !== undefined)
    warnOnce(logger, `${usedIn} got the name "${service}", which no service has: write "${similar}"`);
}

/**
 * For a name that is not `known`, returns one that differs only by case, by separators, or by the
 * suffix `Service` or `Client`.
 */
export function findSimilarService(service: string, known: readonly string[]): string | undefined {
  const stemOf = (name: string): string => name.toLowerCase().replace(/[-_ ]|(?<=.)(?:service|client)$/gu, '');
  return known.includes(service) ? undefined : known.find((name) => stemOf(name) === stemOf(service));
}

const TYPES = {
  boolean: 'true or false',
  number: 'a number',
  string: 'a string',
  object: "an object, such as { name: 'value' }",
} as const;
const WARNED = new WeakMap<Log, Set<string>>();
/** Names may come from a program's own callers. */
const MAX_WARNINGS = 100;
