/**
 * Calls `onRead` whenever code goes from one of `containers` into another, until the function that it returns is called. This times a schema from the side of the
 * value, which is slower than watching the schema: properties become accessors for that time.
 */
export function watchReads(containers: readonly object[], onRead: () => void): () => void {
  const known = new Set<unknown>(containers);
  const undoing: (() => void)[] = [];
  // An accessor stays if a schema freezes its container.
  const listener: Listener = { onRead };
  for (const container of containers) {
    if (container instanceof Set || container instanceof Map) undoing.push(watchProperty(container, Symbol.iterator, listener));
    else
      for (const [key, item] of Array.isArray(container) ? container.entries() : Object.entries(container))
        if (known.has(item)) undoing.push(watchProperty(container, key, listener));
  }
  return () => {
    listener.onRead = undefined;
    for (const undo of undoing.splice(0)) undo();
  };
}

interface Listener {
  onRead: (() => void) | undefined;
}

function watchProperty(owner: object, key: PropertyKey, listener: Listener): () => void {
  const isOwn = Object.hasOwn(owner, key);
  const value: unknown = Reflect.get(owner, key);
  const get = (): unknown => {
    listener.onRead?.();
    return value;
  };
  const set = (next: unknown): void => void Reflect.defineProperty(owner, key, { value: next, writable: true });
  Reflect.defineProperty(owner, key, { get, set, configurable: true });
  return () => {
    if (Reflect.getOwnPropertyDescriptor(owner, key)?.get !== get) return;
    if (isOwn) set(value);
    else Reflect.deleteProperty(owner, key);
  };
}
