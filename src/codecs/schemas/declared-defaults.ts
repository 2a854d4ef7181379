/**
 * Inspects a schema to find the properties that it declares, and which of them have a default.
 * Standard Schema does not expose this information, and JSON Schema omits some transformations.
 * This file therefore reads the internal descriptions that zod 3 and 4, valibot and arktype provide
 * for tools. It never runs a schema's checks or computes its defaults.
 */
import { isRecord } from '../binary/containers.ts';

/** The declared properties of a schema, keyed by the label that {@link labelOf} returns. */
export type DeclaredDefaults = ReadonlyMap<string, DeclaredProperty>;

/**
 * What a schema declares about one property. Several declarations can have the same label, for
 * example in different members of a union. A flag is then true if it is true for any of them.
 */
interface DeclaredProperty {
  /**
   * Whether the property's schema may supply a value through a default, a fallback or a
   * transformation. The schema of its items counts too, and both sides must agree on that,
   * because it decides what is in the list of deletable defaults that follows a response.
   */
  readonly hasDefault: boolean;
  /**
   * Whether the object that contains the property passes through a transformation, which could
   * delete the property.
   */
  readonly isDeletable: boolean;
}

/**
 * Returns the label of a property, such as `address.city`. The label identifies the property across
 * versions of a schema. `parent` is the name of the nearest enclosing declared property, or empty
 * at the top level.
 */
export function labelOf(parent: string, name: string): string {
  return `${parent}.${name}`;
}

/**
 * Collects the declared properties of a schema, at every depth. The result is empty unless the
 * schema comes from zod, valibot or arktype.
 */
export function declaredDefaults(schema: object): DeclaredDefaults {
  const propertiesByLabel = new Map<string, DeclaredProperty>();
  const contextsByNode = new Map<unknown, Set<string>>();
  const visitQueue: SchemaVisit[] = [{ node: schema, name: '', isTransformed: false }];
  for (const visit of visitQueue) {
    const { node, property, isTransformed } = visit;
    const visitedContexts = contextsByNode.get(node) ?? new Set<string>();
    const contextKey = [isTransformed, property?.isDeletable, property?.label].join();
    if (visitedContexts.has(contextKey) || visitQueue.length > MAX_SCHEMA_VISITS) continue;
    contextsByNode.set(node, visitedContexts.add(contextKey));
    try {
      const description = describeSchema(node as SchemaDescription);
      if (property) {
        const knownProperty = propertiesByLabel.get(property.label);
        propertiesByLabel.set(property.label, {
          hasDefault: knownProperty?.hasDefault || suppliesValue(description),
          isDeletable: knownProperty?.isDeletable || property.isDeletable,
        });
      }
      visitQueue.push(
        ...innerVisits(description, {
          ...visit,
          isTransformed: isTransformed || hasTransform(description) || hasOverwrite(description),
        }),
      );
    } catch {
      // The getter of a lazy valibot schema may throw when it is called without an input value.
      // Such a schema is skipped.
    }
  }
  return propertiesByLabel;
}

/**
 * The schemas that apply at one position in a value, found by following the value's path through
 * the schema.
 *
 * A property's label (`parent.name`, such as `address.city`) can be ambiguous, because a key of a
 * record may have the same name as a declared property. Following the whole path tells the two
 * apart.
 */
export class SchemaPosition {
  /**
   * The labels (`parent.name`) of the property at this position, one for each schema that declares
   * it. Empty if this position is not a declared property.
   */
  readonly labels: readonly string[];
  /**
   * Whether a schema at this position supplies a value when the value is missing. A default for the
   * items of a collection does not count.
   */
  readonly hasDefault: boolean = false;
  /** The outermost schemas at this position. */
  readonly nodes: readonly unknown[];
  /** The descriptions of {@link nodes}, and of the schemas that they wrap. */
  readonly descriptions: SchemaDescription[] = [];
  readonly #containers: ContainerSchema[] = [];
  readonly #children = new Map<string | undefined, SchemaPosition>();

  constructor(schemas: readonly NamedSchema[]) {
    this.labels = schemas.flatMap(({ label }) => label ?? []);
    this.nodes = schemas.map(({ node }) => node);
    const schemaQueue = [...schemas];
    const visitedNodes = new Set<unknown>();
    for (const { node, name } of schemaQueue) {
      if (visitedNodes.has(node) || schemaQueue.length > MAX_SCHEMA_VISITS) continue;
      visitedNodes.add(node);
      try {
        const description = describeSchema(node as SchemaDescription);
        const { wrapped, items } = innerSchemas(node as SchemaDescription, description);
        this.hasDefault ||= suppliesValue(description);
        this.descriptions.push(description);
        this.#containers.push({ name, items, properties: new Map(propertiesOf(description)) });
        schemaQueue.push(...wrapped.map((inner) => ({ node: inner, name })));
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

interface ContainerSchema {
  /** The name of the nearest enclosing property. */
  readonly name: string;
  readonly properties: ReadonlyMap<string, unknown>;
  readonly items: readonly unknown[];
}

function schemasAt({ name, properties, items }: ContainerSchema, key: string | undefined): readonly NamedSchema[] {
  if (key !== undefined && properties.has(key))
    return [{ node: properties.get(key), name: key, label: labelOf(name, key) }];
  return items.map((node) => ({ node, name }));
}

/** The most schema nodes that are visited. A lazy schema can create new nodes endlessly. */
const MAX_SCHEMA_VISITS = 10_000;

type SchemaDescription = Readonly<Record<string, unknown>>;

interface SchemaVisit {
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
function describeSchema(node: SchemaDescription): SchemaDescription {
  const vendor = vendorOf(node);
  if (vendor === 'zod') return (node.def ?? node._def) as SchemaDescription;
  if (vendor === 'arktype') return { value: node.json };
  return vendor === undefined || vendor === 'valibot' ? node : {};
}

function hasTransform({ out, effect, pipe, morphs }: SchemaDescription): boolean {
  if (Array.isArray(pipe))
    return pipe.some(({ kind, type }) => kind === 'transformation' && type !== 'readonly' && type !== 'brand');
  return (
    out !== undefined ||
    morphs !== undefined ||
    (effect !== undefined && (effect as SchemaDescription).type !== 'refinement')
  );
}

/**
 * Whether a schema may run a function that returns another type. A zod pipe without one only
 * checks. A lazy valibot schema counts if it cannot be read without an input value.
 */
export function mayChangeType(description: SchemaDescription): boolean {
  const { transform, getter, async } = description;
  const isHidden = typeof getter === 'function' && (async === true || getter.length > 0);
  return isHidden || transform !== undefined || hasTransform({ ...description, out: undefined });
}

/** zod keeps `.overwrite()` among its checks. It can delete properties, but supplies no default. */
export function hasOverwrite({ checks }: SchemaDescription): boolean {
  return Array.isArray(checks) && checks.some((check) => check?._zod?.def?.check === 'overwrite');
}

/**
 * Whether a schema can produce a value for a missing property. In addition to defaults and
 * fallbacks, the property's own transformation can do that.
 */
function suppliesValue(description: SchemaDescription): boolean {
  const hasDefault =
    description.default !== undefined || ['defaultValue', 'catchValue', 'fallback'].some((key) => key in description);
  return hasDefault || hasTransform(description);
}

/** Describes the schemas and all schemas inside them. Returns undefined if there are too many. */
export function descriptionsIn(schemas: readonly unknown[]): readonly SchemaDescription[] | undefined {
  const nodes = new Set(schemas);
  const descriptions: SchemaDescription[] = [];
  for (const node of nodes) {
    if (nodes.size > MAX_SCHEMA_VISITS) return undefined;
    try {
      const description = describeSchema(node as SchemaDescription);
      descriptions.push(description);
      for (const keySchema of [description.keyType, description.key].filter(isObject)) nodes.add(keySchema);
      for (const inner of innerVisits(description, { node, name: '', isTransformed: false })) nodes.add(inner.node);
    } catch {
      // The getter of a lazy valibot schema may throw when it is called without an input value.
    }
  }
  return descriptions;
}

function innerVisits(description: SchemaDescription, visit: SchemaVisit): readonly SchemaVisit[] {
  const { isTransformed } = visit;
  const properties = propertiesOf(description).map(([name, node]) => ({
    node,
    name,
    isTransformed,
    property: { label: labelOf(visit.name, name), isDeletable: isTransformed },
  }));
  const { wrapped, items } = innerSchemas(visit.node as SchemaDescription, description);
  return [
    ...properties.filter(({ node }) => isObject(node)),
    ...[...wrapped, ...items].map((node) => ({ ...visit, node })),
  ];
}

/**
 * Returns the schemas directly inside `node`. The `wrapped` schemas apply to the same value as
 * `node`. The `items` schemas apply to that value's items, or to its undeclared properties.
 */
function innerSchemas(
  node: SchemaDescription,
  description: SchemaDescription,
): Record<'wrapped' | 'items', readonly unknown[]> {
  const schemasAtKeys = (keys: readonly string[]): unknown[] => keys.flatMap((key) => description[key]);
  // The getter of an asynchronous lazy valibot schema is not called, because without an input value
  // it could cause an unhandled rejection.
  const lazySchema = description.async === true ? undefined : callIfFunction(description.getter);
  const [wrappedSchemas, itemSchemas] = [
    [...schemasAtKeys(WRAPPED_SCHEMA_KEYS), lazySchema],
    schemasAtKeys(ITEM_SCHEMA_KEYS),
  ];
  // In zod 3, `type` holds the item schema of an array, or the wrapped schema of a branded type.
  ('element' in node ? itemSchemas : wrappedSchemas).push(description.type);
  // In valibot, `value` holds the item schema of a record, Map or Set. In arktype, it holds a
  // schema for the same value.
  (vendorOf(node) === 'valibot' ? itemSchemas : wrappedSchemas).push(...schemasAtKeys(['value']));
  return { wrapped: wrappedSchemas.filter(isObject), items: itemSchemas.filter(isObject) };
}

/** The properties under which each library stores nested schemas that apply to the same value. */
const WRAPPED_SCHEMA_KEYS = [
  'innerType schema in out left right options', // zod
  'wrapped pipe', // valibot
  'morphs prefix variadic optionals postfix branches', // arktype
].flatMap((keys) => keys.split(' '));

/** The properties under which each library stores the schemas of a collection's items. */
const ITEM_SCHEMA_KEYS = [
  'element items rest catchall valueType', // zod
  'item', // valibot
  'sequence index', // arktype
].flatMap((keys) => keys.split(' '));

function isObject(node: unknown): boolean {
  return typeof node === 'object' && node !== null;
}

/** Returns the name of a schema's library. */
export function vendorOf(node: SchemaDescription): unknown {
  return (node['~standard'] as SchemaDescription | undefined)?.vendor;
}

function propertiesOf(description: SchemaDescription): readonly (readonly [string, unknown])[] {
  const { shape, entries, required = [], optional = [] } = description;
  const schemasByName = callIfFunction(shape) ?? entries;
  if (isRecord(schemasByName)) return Object.entries(schemasByName as SchemaDescription);
  return [required, optional].flat().map((property) => [String((property as SchemaDescription).key), property]);
}

function callIfFunction(part: unknown): unknown {
  return typeof part === 'function' ? part() : part;
}
