/**
 * The options type `T`, in which each optional property may also be `undefined`. Passing
 * `undefined` is the same as leaving the option out. This matters only with the compiler option
 * `exactOptionalPropertyTypes`.
 */
export type AllowUndefined<T> = {
  [K in keyof T]:
    | (K extends OptionGroup ? AllowUndefined<T[K]> : K extends 'services' ? InEach<T[K]> : T[K])
    | (undefined extends T[K] ? undefined : never);
};

/** The names of the options whose values are nested options objects. */
type OptionGroup = 'closeOnSignal' | 'connection' | 'identity' | 'phi' | 'server' | 'tls' | 'tuning' | 'workers';

type InEach<TList> = TList extends readonly (infer Item)[] ? readonly AllowUndefined<Item>[] : never;

/**
 * Returns the options without those that are `undefined`, so that spreading the result over the
 * defaults does not erase a default. @internal
 */
export function withoutUndefined<T extends object>(
  options: T | undefined,
): { [K in keyof T]?: Exclude<T[K], undefined> } {
  return Object.fromEntries(Object.entries(options ?? {}).filter(([, value]) => value !== undefined)) as never;
}
