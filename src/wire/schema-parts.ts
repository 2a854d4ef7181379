/** Looks into the schemas of zod and valibot, for what Standard Schema cannot tell. */

/** The definition of a part of a schema. */
export type SchemaPart = Partial<Record<'type' | 'check' | 'format' | 'transform' | 'fn', unknown>>;

/** Whether a schema has a part that matches. Undefined if that cannot be told. */
export function hasPart(schema: object, matches: (part: SchemaPart) => boolean): boolean | undefined {
  if (!isKnown(schema)) return undefined;
  let count = 0;
  for (const part of partsOf(schema)) {
    if (matches(definitionOf(part))) return true;
    count++;
  }
  return count < MOST_PARTS ? false : undefined;
}

/**
 * Makes a schema report its steps to the `watch` in the options of a parse. A recursive one can take twice as long with each level of nesting, without ever
 * reading an option. This wraps parts of the application's schema, which behave as before when they get no `watch`.
 *
 * False if there may be parts that it cannot reach: those that are made anew for each level, or picked by the value.
 */
export function watchRecursion(schema: object): boolean {
  const parts = isKnown(schema) ? [...partsOf(schema)] : [];
  if ('_zod' in schema) {
    for (const { _zod } of parts) if (_zod !== undefined && WATCHED_IN_ZOD.has(_zod.def.type)) reportSteps(_zod, 'run');
  } else if (parts.some((part) => '~run' in part && isDeferred(part))) {
    // valibot makes the inside of `lazy` and getters anew for each value, so any of its parts may be the only one that lasts.
    for (const part of parts) reportSteps(part, '~run');
  }
  const lazy = parts.filter((part) => definitionOf(part).type === 'lazy');
  return parts.length < MOST_PARTS && lazy.length <= MOST_LAZY && !lazy.some(({ getter }) => getter?.length);
}

function isKnown(schema: object): boolean {
  return '_zod' in schema || '~run' in schema;
}

const WATCHED_IN_ZOD: ReadonlySet<unknown> = new Set(['union', 'intersection', 'lazy']);

function isDeferred({ type, entries = {} }: Part): boolean {
  return type === 'lazy' || Object.values(Object.getOwnPropertyDescriptors(entries)).some(({ get }) => get !== undefined);
}

function reportSteps(owner: object, key: string): void {
  const run: unknown = Reflect.get(owner, key);
  if (typeof run !== 'function' || REPORTING.has(owner)) return;
  REPORTING.add(owner);
  Reflect.set(owner, key, function (this: unknown, input: { readonly value: unknown }, options?: WatchedOptions) {
    // Only containers lead deeper.
    if (typeof input.value === 'object') options?.watch?.step();
    return run.call(this, input, options);
  });
}

const REPORTING = new WeakSet<object>();

interface WatchedOptions {
  readonly watch?: { step(): void } | undefined;
}

/** All objects that a schema is made of, the outer ones first. */
function* partsOf(schema: object): Generator<Part> {
  const parts = new Set<Part>([schema]);
  let lazyCount = 0;
  for (const part of parts) {
    yield part;
    // Looking inside may make further parts.
    if (parts.size >= MOST_PARTS) continue;
    const definition = definitionOf(part);
    // Reading a default of zod calls the application's function.
    const keys = Object.keys(definition).filter((name) => name !== 'defaultValue');
    const inside = keys.map((key): unknown => Reflect.get(definition, key));
    if (definition.type === 'lazy' && !part.async && lazyCount++ < MOST_LAZY) inside.push(insideOfLazy(part));
    for (const inner of inside) if (typeof inner === 'object' && inner !== null && parts.size < MOST_PARTS) parts.add(inner);
  }
}

/** Getters and `lazy` can make a schema endless. */
const MOST_PARTS = 10_000;
const MOST_LAZY = 64;

function insideOfLazy(part: Part): unknown {
  try {
    return part._zod ? part._zod.innerType : part.getter?.();
  } catch {
    // valibot passes the value to its function, which may depend on it.
    return undefined;
  }
}

function definitionOf(part: Part): SchemaPart {
  return part._zod?.def ?? part;
}

interface Part extends SchemaPart {
  readonly _zod?: { readonly def: SchemaPart; readonly innerType?: unknown };
  readonly getter?: () => unknown;
  readonly entries?: object;
  readonly async?: boolean;
}
