/**
 * The hook through which `src/deprecated` converts the arguments of earlier releases. It is the
 * only link between the core and that folder. Deprecated methods can be added to a class from
 * outside, but constructor arguments cannot be converted that way. Constructors therefore pass
 * their arguments through {@link adapt}, and the entry points fill in {@link ADAPTERS} when they
 * are loaded.
 */

/**
 * Converts a value that may be in a deprecated form to its current form. Use it during setup only,
 * not for each call.
 * @internal
 */
export function adapt<T>(what: AdaptableKind, value: T): T {
  const adapter = ADAPTERS[what];
  return adapter === undefined ? value : (adapter(value as never) as T);
}

/** The converter for each kind of value, registered by `src/deprecated`. @internal */
export const ADAPTERS: Partial<Record<AdaptableKind, (value: never) => unknown>> = {};

type AdaptableKind = 'clientOptions' | 'serverOptions' | 'channel' | 'strategy' | 'worker';

/**
 * The form that a value had in earlier releases. @deprecated Use the other type that is accepted in
 * the same place.
 */
export type Deprecated<TName extends string> = DeprecatedForms[TName & keyof DeprecatedForms];

/**
 * The deprecated forms by name. The interface is empty in the sources. In the published types,
 * `deprecated/members.d.ts` adds its members.
 */
// biome-ignore lint/suspicious/noEmptyInterface: only an interface can be extended from another file
export interface DeprecatedForms {}
