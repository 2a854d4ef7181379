/**
 * The only place where the core meets `src/deprecated`. Methods can be added to a class from
 * outside, but the arguments of its constructor cannot be translated there. So constructors pass
 * them through {@link adapt}, and the entry points fill in {@link ADAPTERS} when they are loaded.
 */

/**
 * Returns the current form of a value that may have a deprecated one. Not for the path of a call.
 * @internal
 */
export function adapt<T>(what: Adaptable, value: T): T {
  const adapter = ADAPTERS[what];
  return adapter === undefined ? value : (adapter(value as never) as T);
}

/** @internal */
export const ADAPTERS: Partial<Record<Adaptable, (value: never) => unknown>> = {};

type Adaptable = 'clientOptions' | 'serverOptions' | 'channel' | 'strategy' | 'worker';

/** A form that only earlier releases used. @deprecated Use the type that stands beside it. */
export type Deprecated<TName extends string> = DeprecatedForms[TName & keyof DeprecatedForms];

/** Empty in the sources. The published types fill it in, from `deprecated/members.d.ts`. */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be extended from another file
export interface DeprecatedForms {}
