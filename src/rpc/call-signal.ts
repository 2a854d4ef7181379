/**
 * How the options of a call carry a {@link LazySignal}, so that no `AbortSignal` is created on its
 * way.
 *
 * - Options that the library makes for its own channels have the internal option `lazySignal`.
 *   Interceptors never see it.
 * - Options that an application gets have a getter `signal`. It may copy, replace or delete that
 *   like any property.
 */
import { type AnySignal, LazySignal } from '../base/util/abort.ts';
import { type CallOptions, NO_OPTIONS } from './channel.ts';

/**
 * Returns the signal that ends a call. Code on the path of every call reads it here, and not from
 * `options.signal`.
 */
export function signalOf(options: GetterOptions): AnySignal | undefined {
  if (options.lazySignal !== undefined) return options.lazySignal;
  const hasGetter =
    options[SOURCE] !== undefined && Object.getOwnPropertyDescriptor(options, 'signal')?.get === SIGNAL_GETTER.get;
  return hasGetter ? options[SOURCE] : options.signal || undefined;
}

/**
 * Returns a copy of the options with `signal` in place of their own, if they have one. Only for the
 * library's own channels.
 */
export function withSignal(
  options: GetterOptions,
  signal: AnySignal | undefined,
): { -readonly [Name in keyof CallOptions]: CallOptions[Name] } {
  // A literal that begins with a spread would give each call a hidden class of its own in Node.js 20.
  const copy: Record<string | symbol, unknown> = {};
  if (options[SOURCE] !== undefined) {
    for (const name in options) if (name !== 'signal') copy[name] = options[name as keyof CallOptions];
    for (const name of Object.getOwnPropertySymbols(options))
      if (name !== SOURCE) copy[name] = Reflect.get(options, name);
  } else if (options !== NO_OPTIONS) Object.assign(copy, options);
  if (signal instanceof LazySignal) copy.lazySignal = signal;
  else if (signal !== undefined) copy.signal = signal;
  return copy;
}

/**
 * Gives the options a `signal` that is created when it is read. It is their own property, so that
 * `{ ...options }` has it.
 */
export function addSignalGetter(
  options: CallOptions,
  source: LazySignal,
): CallOptions & { readonly signal: AbortSignal } {
  Object.defineProperty(options, SOURCE, { value: source });
  return Object.defineProperty(options, 'signal', SIGNAL_GETTER) as CallOptions & { readonly signal: AbortSignal };
}

/** Another copy of the package does not know this key, and reads the getter. */
const SOURCE: unique symbol = Symbol('signal');

type GetterOptions = CallOptions & { readonly [SOURCE]?: LazySignal };

/** One pair of accessors for all options, so that they keep one hidden class. */
const SIGNAL_GETTER: PropertyDescriptor & ThisType<GetterOptions> = {
  enumerable: true,
  configurable: true,
  get() {
    return this[SOURCE]?.signal;
  },
  set(value: unknown) {
    Object.defineProperty(this, 'signal', { value, writable: true, enumerable: true, configurable: true });
  },
};
