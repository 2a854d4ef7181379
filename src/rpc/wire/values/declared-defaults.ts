/**
 * Inspects a schema to find the properties that it declares, and which of them have a default.
 * Standard Schema does not expose this information, and JSON Schema omits some transformations.
 * This file therefore reads the internal descriptions that zod 3 and 4, valibot and arktype provide
 * for tools. It never runs a schema's checks or computes its defaults.
 */
import { isRecord } from './containers.ts';

/** The declared properties of a schema, keyed by the label that {@link labelOf} returns. */
export type DeclaredDefaults = ReadonlyMap<string, DeclaredProperty>;

/**
 * What a schema declares about one property. Several declarations can have the same label, for
 * example in different members of a union. A flag is then true if it is true for any of them.
 */
interface DeclaredProperty {
  /**
   * Whether the property has a default. A default for the property's items counts too, because
   * clients of release 0.4.0 expect the server to list those properties.
   */
  readonly hasDefault: boolean;
  /**
   * Whether the object that contains the property passes through a transformation, which could
   * delete the property.
   */
  readonly isDeletable: boolean;
}

/**
 * Returns the label of a property, which identifies it across versions of a schema. `parent` is the
 * name of the nearest enclosing declared property, or empty at the top level.
 */
export function labelOf(parent: string, name: string): string {
  return `${parent}.${name}`;
}

/**
 * Collects the declared properties of a schema, at every depth. The result is empty unless the
 * schema comes from zod, valibot or arktype.
 */
export function declaredDefaults(schema: object): DeclaredDefaults {
  const found = new Map<string, DeclaredProperty>();
  const seen = new Map<unknown, Set<string>>();
  const queue: Visit[] = [{ node: schema, name: '', isTransformed: false }];
  for (const visit of queue) {
    const { node, property, isTransformed } = visit;
    const visitedContexts = seen.get(node) ?? new Set<string>();
    const contextKey = [isTransformed, property?.isDeletable, property?.label].join();
    if (visitedContexts.has(contextKey) || queue.length > MAX_VISITS) continue;
    seen.set(node, visitedContexts.add(contextKey));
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
      // The getter of a lazy valibot schema may throw when it is called without an input value.
      // Such a schema is skipped.
    }
  }
  return found;
}

/**
 * The schemas that apply at one position in a value. Following a value's path through the schema
 * distinguishes a key of a record from a declared property with the same name, which a label alone
 * cannot do.
 */
export class SchemaPosition {
  /** The labels under which this position is declared. Empty unless it is a declared property. */
  readonly labels: readonly string[];
  /**
   * Whether a schema at this position supplies a value when the value is missing. A default for the
   * items of a collection does not count.
   */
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
        // The getter of a lazy valibot schema may throw when it is called without an input value.
        // Such a schema is skipped.
      }
    }
  }

  /**
   * Returns the position of the property `key`. If `key` is undefined, returns the position of the
   * items of a list, Set or Map.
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
  /** The name of the nearest enclosing property. */
  readonly name: string;
  /** The property's label. Set only if `node` is the schema of a declared property. */
  readonly label?: string;
}

interface Container {
  /** The name of the nearest enclosing property. */
  readonly name: string;
  readonly properties: ReadonlyMap<string, unknown>;
  readonly items: readonly unknown[];
}

function schemasAt({ name, properties, items }: Container, key: string | undefined): readonly NamedSchema[] {
  if (key !== undefined && properties.has(key))
    return [{ node: properties.get(key), name: key, label: labelOf(name, key) }];
  return items.map((node) => ({ node, name }));
}

/** The most schema nodes that are visited. A lazy schema can create new nodes endlessly. */
const MAX_VISITS = 10_000;

type Description = Readonly<Record<string, unknown>>;

interface Visit {
  readonly node: unknown;
  /** The name of the nearest enclosing property. */
  readonly name: string;
  readonly property?: { readonly label: string; readonly isDeletable: boolean };
  readonly isTransformed: boolean;
}

/**
 * Returns the object in which a schema's library stores its structure. A valibot schema, and each
 * node of arktype's JSON description, is that object itself.
 */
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

/**
 * Whether a schema can produce a value for a missing property. In addition to defaults and
 * fallbacks, the property's own transformation can do that.
 */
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
 * Returns the schemas directly inside `node`. The `wrapped` schemas apply to the same value as
 * `node`. The `items` schemas apply to that value's items, or to its undeclared properties.
 */
function innerSchemas(node: Description, description: Description): Record<'wrapped' | 'items', readonly unknown[]> {
  const at = (keys: readonly string[]): unknown[] => keys.flatMap((key) => description[key]);
  // The getter of an asynchronous lazy valibot schema is not called, because without an input value
  // it could cause an unhandled rejection.
  const lazy = description.async === true ? undefined : callIfFunction(description.getter);
  const [wrapped, items] = [[...at(WRAPPED_PARTS), lazy], at(ITEM_PARTS)];
  // In zod 3, `type` holds the item schema of an array, or the wrapped schema of a branded type.
  ('element' in node ? items : wrapped).push(description.type);
  // In valibot, `value` holds the item schema of a record, Map or Set. In arktype, it holds a
  // schema for the same value.
  (vendorOf(node) === 'valibot' ? items : wrapped).push(...at(['value']));
  return { wrapped: wrapped.filter(isObject), items: items.filter(isObject) };
}

/** The properties under which each library stores nested schemas that apply to the same value. */
const WRAPPED_PARTS = [
  'innerType schema in out left right options', // zod
  'wrapped pipe', // valibot
  'morphs prefix variadic optionals postfix branches', // arktype
].flatMap((keys) => keys.split(' '));

/** The properties under which each library stores the schemas of a collection's items. */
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
  const byName = callIfFunction(shape) ?? entries;
  if (isRecord(byName)) return Object.entries(byName as Description);
  return [required, optional].flat().map((property) => [String((property as Description).key), property]);
}

function callIfFunction(part: unknown): unknown {
  return typeof part === 'function' ? part() : part;
}
