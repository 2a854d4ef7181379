import type { AnyMethod } from '../../codecs/layout/method.ts';
import type { Served } from './admission.ts';
import type { CallLimit } from './call-limit.ts';
import type { IncomingCall, ServerCall } from './server-call.ts';

/**
 * A method and its handler. Registering the method again changes the slot in place, so that open
 * connections use the new handler too.
 */
export interface MethodSlot extends Served {
  readonly open: (incoming: IncomingCall) => ServerCall;
}

/** The methods of one server, by name. */
export class MethodTable {
  readonly #slotsByName = new Map<string, MethodSlot>();
  /** The methods that can be called by name, but that HELLO does not announce. */
  readonly #unannouncedSlots = new Map<string, MethodSlot>();

  /**
   * Adds a method, or replaces its handler. `serviceLimit` is the concurrency limit of the method's
   * service, or `'always'` for a method that is served even when the server is full.
   */
  set(method: AnyMethod, open: MethodSlot['open'], serviceLimit?: CallLimit | 'always'): void {
    const slot: MethodSlot = {
      method,
      open,
      isAlwaysTaken: serviceLimit === 'always',
      limit: serviceLimit === 'always' ? undefined : serviceLimit,
    };
    const existingSlot = this.#slotsByName.get(method.name);
    if (existingSlot) Object.assign(existingSlot, slot);
    else this.#slotsByName.set(method.name, slot);
  }

  /** Adds a method that every server has, so that HELLO need not announce it. */
  hide(method: AnyMethod, open: MethodSlot['open']): void {
    this.#unannouncedSlots.set(method.name, { method, open, isAlwaysTaken: true, limit: undefined });
  }

  find(name: string): MethodSlot | undefined {
    return this.#slotsByName.get(name) ?? this.#unannouncedSlots.get(name);
  }

  /** The methods that HELLO announces, in the order of registration. */
  slots(): readonly MethodSlot[] {
    return [...this.#slotsByName.values()];
  }
}
