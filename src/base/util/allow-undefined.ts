/**
 * The options `T`, where each optional one may also be `undefined`, which is the same as leaving it
 * out. This matters only with the compiler option `exactOptionalPropertyTypes`.
 */
export type AllowUndefined<T> = {
  [K in keyof T]:
    | (K extends OptionGroup ? AllowUndefined<T[K]> : K extends 'services' ? InEach<T[K]> : T[K])
    | (undefined extends T[K] ? undefined : never);
};

/** The options that hold further options. */
type OptionGroup = 'closeOnSignal' | 'connection' | 'identity' | 'phi' | 'server' | 'tls' | 'tuning' | 'workers';

type InEach<TList> = TList extends readonly (infer Item)[] ? readonly AllowUndefined<Item>[] : never;

/** Returns the options that have a value, so that they can be spread over defaults. @internal */
export function withoutUndefined<T extends object>(
  options: T | undefined,
): { [K in keyof T]?: Exclude<T[K], undefined> } {
  return Object.fromEntries(Object.entries(options ?? {}).filter(([, value]) => value !== undefined)) as never;
}
