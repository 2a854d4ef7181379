/**
 * Finds the properties that a schema declares, and which of them have a default. Standard Schema
 * does not show them, and JSON Schema does not show all transformations. So this reads the
 * descriptions that zod 3 and 4, valibot and arktype give to tools. It runs no check and no
 * default.
 */
import { isRecord } from './containers.ts';

/** The declared properties of a schema, by label. */
export type DeclaredDefaults = ReadonlyMap<string, DeclaredProperty>;

/**
 * Several declarations can share a label, as in the members of a union. A flag is then set if it
 * holds for any of them.
 */
interface DeclaredProperty {
  /** A default of the property's items counts too, because callers of 0.4.0 expect those labels. */
  readonly hasDefault: boolean;
  /** Whether a transformation gets the property's object, and so can delete the property. */
  readonly isDeletable: boolean;
}

/**
 * Names a property in all versions of a schema. `parent` is the nearest declared property around
 * it, or empty.
 */
export function labelOf(parent: string, name: string): string {
  return `${parent}.${name}`;
}

/** The result is empty for a schema of another library. */
export function declaredDefaults(schema: object): DeclaredDefaults {
  const found = new Map<string, DeclaredProperty>();
  const seen = new Map<unknown, Set<string>>();
  const queue: Visit[] = [{ node: schema, name: '', isTransformed: false }];
  for (const visit of queue) {
    const { node, property, isTransformed } = visit;
    const places = seen.get(node) ?? new Set<string>();
    const place = [isTransformed, property?.isDeletable, property?.label].join();
    if (places.has(place) || queue.length > MAX_VISITS) continue;
    seen.set(node, places.add(place));
    try {
      const description = describe(node as Description);
      if (property) {
        const known = found.get(property.label);
        found.set(property.label, {
          hasDefault: known?.hasDefault || suppliesValue(description),
          isDeletable: known?.isDeletable || property.isDeletable,
        });
      }
      queue.push(...innerVisits(description, { ...visit, isTransformed: isTransformed || transforms(description) }));
    } catch {
      // A lazy schema of valibot may need a value.
    }
  }
  return found;
}

/**
 * The schemas that apply at one position in a value. Following a value's path through the schema
 * tells the key of a record from a property of the same name, which labels alone cannot do.
 */
export class SchemaPosition {
  /** The labels under which this position is declared. Empty unless it is a declared property. */
  readonly labels: readonly string[];
  /** Whether a schema here supplies a missing value. A default of its items does not count. */
  readonly hasDefault: boolean = false;
  readonly #containers: Container[] = [];
  readonly #children = new Map<string | undefined, SchemaPosition>();

  constructor(schemas: readonly NamedSchema[]) {
    this.labels = schemas.flatMap(({ label }) => label ?? []);
    const queue = [...schemas];
    const seen = new Set<unknown>();
    for (const { node, name } of queue) {
      if (seen.has(node) || queue.length > MAX_VISITS) continue;
      seen.add(node);
      try {
        const description = describe(node as Description);
        const { wrapped, items } = innerSchemas(node as Description, description);
        this.hasDefault ||= suppliesValue(description);
        this.#containers.push({ name, items, properties: new Map(propertiesOf(description)) });
        queue.push(...wrapped.map((inner) => ({ node: inner, name })));
      } catch {
        // A lazy schema of valibot may need a value.
      }
    }
  }

  /**
   * The position of an object's entry, or without a key that of the items of a list, Set or Map.
   */
  child(key: string | undefined): SchemaPosition {
    const declaredKey =
      key !== undefined && this.#containers.some(({ properties }) => properties.has(key)) ? key : undefined;
    const child =
      this.#children.get(declaredKey) ??
      new SchemaPosition(this.#containers.flatMap((one) => schemasAt(one, declaredKey)));
    this.#children.set(declaredKey, child);
    return child;
  }
}

interface NamedSchema {
  readonly node: unknown;
  /** The name of the nearest property that holds the node. */
  readonly name: string;
  /** Only the schema of a declared property has one. */
  readonly label?: string;
}

interface Container {
  /** The name of the nearest property that holds the container. */
  readonly name: string;
  readonly properties: ReadonlyMap<string, unknown>;
  readonly items: readonly unknown[];
}

function schemasAt({ name, properties, items }: Container, key: string | undefined): readonly NamedSchema[] {
  if (key !== undefined && properties.has(key))
    return [{ node: properties.get(key), name: key, label: labelOf(name, key) }];
  return items.map((node) => ({ node, name }));
}

/** A lazy schema may make new ones without end. */
const MAX_VISITS = 10_000;

type Description = Readonly<Record<string, unknown>>;

interface Visit {
  readonly node: unknown;
  /** The name of the nearest property that holds the node. */
  readonly name: string;
  readonly property?: { readonly label: string; readonly isDeletable: boolean };
  readonly isTransformed: boolean;
}

/** A schema of valibot, and each part of arktype's description, describes itself. */
function describe(node: Description): Description {
  const vendor = vendorOf(node);
  if (vendor === 'zod') return (node.def ?? node._def) as Description;
  if (vendor === 'arktype') return { value: node.json };
  return vendor === undefined || vendor === 'valibot' ? node : {};
}

function transforms({ out, effect, pipe, morphs }: Description): boolean {
  if (Array.isArray(pipe))
    return pipe.some(({ kind, type }) => kind === 'transformation' && type !== 'readonly' && type !== 'brand');
  return (
    out !== undefined || morphs !== undefined || (effect !== undefined && (effect as Description).type !== 'refinement')
  );
}

/** A property's own transformation can act as its default. */
function suppliesValue(description: Description): boolean {
  const hasDefault =
    description.default !== undefined || ['defaultValue', 'catchValue', 'fallback'].some((key) => key in description);
  return hasDefault || transforms(description);
}

function innerVisits(description: Description, visit: Visit): readonly Visit[] {
  const { isTransformed } = visit;
  const properties = propertiesOf(description).map(([name, node]) => ({
    node,
    name,
    isTransformed,
    property: { label: labelOf(visit.name, name), isDeletable: isTransformed },
  }));
  const { wrapped, items } = innerSchemas(visit.node as Description, description);
  return [
    ...properties.filter(({ node }) => isObject(node)),
    ...[...wrapped, ...items].map((node) => ({ ...visit, node })),
  ];
}

/**
 * `wrapped` describe the same value as `node`. `items` describe its items, or its undeclared
 * entries.
 */
function innerSchemas(node: Description, description: Description): Record<'wrapped' | 'items', readonly unknown[]> {
  const at = (keys: readonly string[]): unknown[] => keys.flatMap((key) => description[key]);
  // An asynchronous getter of valibot could reject without a value.
  const lazy = description.async === true ? undefined : resolved(description.getter);
  const [wrapped, items] = [[...at(WRAPPED_PARTS), lazy], at(ITEM_PARTS)];
  // In zod 3, `type` is the item of a list, or the schema inside a brand.
  ('element' in node ? items : wrapped).push(description.type);
  // `value` is the item of a record, Map or Set in valibot, and a schema itself in arktype.
  (vendorOf(node) === 'valibot' ? items : wrapped).push(...at(['value']));
  return { wrapped: wrapped.filter(isObject), items: items.filter(isObject) };
}

/** Where a description has the schemas that describe the same value. */
const WRAPPED_PARTS = [
  'innerType schema in out left right options', // zod
  'wrapped pipe', // valibot
  'morphs prefix variadic optionals postfix branches', // arktype
].flatMap((keys) => keys.split(' '));

/** Where a description has the schemas of its items. */
const ITEM_PARTS = [
  'element items rest catchall valueType', // zod
  'item', // valibot
  'sequence index', // arktype
].flatMap((keys) => keys.split(' '));

function isObject(node: unknown): boolean {
  return typeof node === 'object' && node !== null;
}

function vendorOf(node: Description): unknown {
  return (node['~standard'] as Description | undefined)?.vendor;
}

function propertiesOf({
  shape,
  entries,
  required = [],
  optional = [],
}: Description): readonly (readonly [string, unknown])[] {
  const byName = resolved(shape) ?? entries;
  if (isRecord(byName)) return Object.entries(byName as Description);
  return [required, optional].flat().map((property) => [String((property as Description).key), property]);
}

function resolved(part: unknown): unknown {
  return typeof part === 'function' ? part() : part;
}
