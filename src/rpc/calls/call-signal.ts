/**
 * Lets call options carry a {@link LazySignal} in place of an `AbortSignal`. Creating an
 * `AbortSignal` is expensive, so the library creates one only if application code reads it.
 *
 * - Options that the library passes to its own channels have the internal option `lazySignal`.
 *   Interceptors never see that option.
 * - Options that the library hands to an application have a getter named `signal`. The application
 *   may copy, replace or delete the getter like any other property.
 */
import { type AnySignal, LazySignal } from '../../base/util/abort.ts';
import { type CallOptions, NO_OPTIONS } from './channel.ts';

/**
 * Returns the signal that cancels a call. Code that runs for every call must use this function,
 * because reading `options.signal` may create an `AbortSignal`.
 */
export function signalOf(options: OptionsWithLazySignal): AnySignal | undefined {
  if (options.lazySignal !== undefined) return options.lazySignal;
  const hasGetter =
    options[LAZY_SIGNAL_KEY] !== undefined &&
    Object.getOwnPropertyDescriptor(options, 'signal')?.get === SIGNAL_GETTER.get;
  return hasGetter ? options[LAZY_SIGNAL_KEY] : options.signal || undefined;
}

/**
 * Returns a copy of the options in which `signal` replaces the original signal, if there was one.
 * The copy may have the internal option `lazySignal`, so pass it only to the library's own
 * channels.
 */
export function withSignal(
  options: OptionsWithLazySignal,
  signal: AnySignal | undefined,
): { -readonly [Name in keyof CallOptions]: CallOptions[Name] } {
  // The copy starts empty because, in Node.js 20, an object literal that begins with a spread gets
  // a new V8 hidden class each time, which makes property access slow.
  const copiedOptions: Record<string | symbol, unknown> = {};
  if (options[LAZY_SIGNAL_KEY] !== undefined) {
    for (const name in options) if (name !== 'signal') copiedOptions[name] = options[name as keyof CallOptions];
    for (const name of Object.getOwnPropertySymbols(options))
      if (name !== LAZY_SIGNAL_KEY) copiedOptions[name] = Reflect.get(options, name);
  } else if (options !== NO_OPTIONS) Object.assign(copiedOptions, options);
  if (signal instanceof LazySignal) copiedOptions.lazySignal = signal;
  else if (signal !== undefined) copiedOptions.signal = signal;
  return copiedOptions;
}

/**
 * Adds a `signal` getter that creates the `AbortSignal` when it is first read. The getter is an
 * own, enumerable property, so that `{ ...options }` copies the signal.
 */
export function addSignalGetter(
  options: CallOptions,
  source: LazySignal,
): CallOptions & { readonly signal: AbortSignal } {
  Object.defineProperty(options, LAZY_SIGNAL_KEY, { value: source });
  return Object.defineProperty(options, 'signal', SIGNAL_GETTER) as CallOptions & { readonly signal: AbortSignal };
}

/**
 * The key under which options store the `LazySignal` behind their `signal` getter. A second
 * installed copy of this package has a different symbol, so it falls back to reading the getter.
 */
const LAZY_SIGNAL_KEY: unique symbol = Symbol('signal');

type OptionsWithLazySignal = CallOptions & { readonly [LAZY_SIGNAL_KEY]?: LazySignal };

/**
 * The descriptor of the `signal` getter. All options objects share these two functions, so that V8
 * gives the objects the same hidden class.
 */
const SIGNAL_GETTER: PropertyDescriptor & ThisType<OptionsWithLazySignal> = {
  enumerable: true,
  configurable: true,
  get() {
    return this[LAZY_SIGNAL_KEY]?.signal;
  },
  set(value: unknown) {
    Object.defineProperty(this, 'signal', { value, writable: true, enumerable: true, configurable: true });
  },
};
