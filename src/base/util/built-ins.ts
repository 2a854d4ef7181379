/**
 * Type checks for built-in classes that, unlike `instanceof`, also work for values from another
 * realm (`vm` context). In a Jest test, for example, the values that Node.js creates come from
 * another realm.
 */

/** Whether a value is a Date. */
export function isDate(value: unknown): value is Date {
  return value instanceof Date || hasTag(value, '[object Date]');
}

export function isSetObject(value: unknown): value is Set<unknown> {
  return value instanceof Set || hasTag(value, '[object Set]');
}

export function isMapObject(value: unknown): value is Map<unknown, unknown> {
  return value instanceof Map || hasTag(value, '[object Map]');
}

/** Whether a value is an array, a Set or a Map. */
export function isCollection(value: unknown): value is unknown[] | Set<unknown> | Map<unknown, unknown> {
  return Array.isArray(value) || isSetObject(value) || isMapObject(value);
}

/** Whether a value is a Uint8Array or a Buffer. */
export function isBytes(value: unknown): value is Uint8Array {
  return value instanceof Uint8Array || (ArrayBuffer.isView(value) && hasTag(value, '[object Uint8Array]'));
}

/**
 * Whether a value comes from another realm (`vm` context) and has this `toString` tag. For objects
 * of the current realm, `instanceof` is reliable, whereas a tag can be faked, so this returns false
 * for them.
 */
function hasTag(value: unknown, tag: string): boolean {
  return !(value instanceof Object) && Object.prototype.toString.call(value) === tag;
}
