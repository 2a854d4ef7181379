// zod, valibot and Effect remove the properties that a schema does not name. yup, ArkType and TypeBox
// keep them, so this file removes them from responses. An object keeps all of its properties if its
// schema names none, or says that others are allowed.
import { definitionIn, toJsonSchema } from './schema-layout.ts';
import type { StandardSchema } from './standard-schema.ts';
import { isRecord, setEntry } from './values/containers.ts';

type Pruner = (value: unknown) => unknown;

/**
 * Returns a function that removes the properties that a schema does not name from its output. The
 * schema has not asked for that, so the first removal is reported.
 */
export function prunerOf(schema: StandardSchema): (value: unknown, onRemoved?: (key: string) => void) => unknown {
  let prune: Pruner | undefined;
  let isReported = false;
  return (value, onRemoved) => {
    prune ??= quietPrunerOf(schema);
    const pruned = prune(value);
    if (isReported || onRemoved === undefined || Object.is(pruned, value)) return pruned;
    isReported = true;
    onRemoved(removedKey);
    return pruned;
  };
}

function quietPrunerOf(schema: StandardSchema): Pruner {
  const { vendor, __check } = schema['~standard'] as { vendor?: string; __check?: { schema?: JsonSchema } };
  if (vendor === 'yup') return (value) => pruneYup(value, schema as unknown as YupSchema, undefined);
  const root = vendor === 'arktype' ? (toJsonSchema(schema, 'output', ARKTYPE_OPTIONS) as JsonSchema) : __check?.schema;
  const place = root && new Place([root], root);
  return (value) => (place ? place.prune(value) : value);
}

/** Describes the parts that JSON Schema cannot express as well as possible, instead of throwing. */
const ARKTYPE_OPTIONS = { fallback: { date: () => ({ type: 'Date' }), default: ({ base }: { base: object }) => base } };

interface JsonSchema {
  readonly $ref?: string;
  readonly type?: unknown;
  readonly anyOf?: readonly JsonSchema[];
  readonly oneOf?: readonly JsonSchema[];
  readonly allOf?: readonly JsonSchema[];
  readonly properties?: Readonly<Record<string, JsonSchema>>;
  readonly additionalProperties?: JsonSchema | boolean;
  readonly unevaluatedProperties?: JsonSchema | boolean;
  readonly patternProperties?: Readonly<Record<string, JsonSchema>>;
  readonly prefixItems?: readonly JsonSchema[];
  readonly items?: JsonSchema | readonly JsonSchema[] | boolean;
}

/** What the schemas at one place, which are the members of a union, allow. It is worked out at first use. */
class Place {
  readonly #root: JsonSchema;
  readonly #arrays: readonly JsonSchema[];
  readonly #objects: readonly JsonSchema[];
  readonly #namedKeys: ReadonlySet<string>;
  readonly #tupleLength: number;
  readonly #children = new Map<string | number | undefined, Place | undefined>();

  constructor(given: readonly JsonSchema[], root: JsonSchema) {
    const members = given.flatMap((schema) => membersOf(schema, root));
    const closed = members.some(allowsAnything) ? [] : members;
    this.#root = root;
    this.#arrays = closed.filter(({ type }) => type === 'array');
    this.#objects = closed.filter(({ type }) => type === 'object');
    this.#namedKeys = new Set(this.#objects.flatMap(({ properties = {} }) => Object.keys(properties)));
    this.#tupleLength = Math.max(
      0,
      ...this.#arrays.map(({ prefixItems, items }) => Object(prefixItems ?? items).length ?? 0),
    );
  }

  /** A property stays if any member allows it. Only objects that lose something are copied. */
  prune(value: unknown): unknown {
    if (typeof value !== 'object') return value;
    if (Array.isArray(value))
      return this.#arrays.length === 0 ? value : mapItems(value, (item, index) => this.#child(index)?.prune(item));
    if (this.#objects.length === 0 || !isRecord(value)) return value;
    return mapProperties(value as object, (item, key) => {
      const child = this.#child(key);
      return child === undefined ? REMOVED : child.prune(item);
    });
  }

  #child(given: string | number): Place | undefined {
    const key =
      typeof given === 'number' ? Math.min(given, this.#tupleLength) : this.#namedKeys.has(given) ? given : undefined;
    const known = this.#children.get(key);
    if (known !== undefined || this.#children.has(key)) return known;
    const schemas =
      typeof given === 'number'
        ? this.#arrays.map((one) => itemOf(one, given))
        : this.#objects.flatMap((one) => propertyOf(one, given));
    const child = schemas.length === 0 ? undefined : new Place(schemas, this.#root);
    this.#children.set(key, child);
    return child;
  }
}

const REMOVED = Symbol('removed');
/** The name of the property that was removed last. */
let removedKey = '';

function mapItems(items: readonly unknown[], map: (item: unknown, index: number) => unknown): readonly unknown[] {
  let copy: unknown[] | undefined;
  for (let index = 0; index < items.length; index++) {
    const item = items[index];
    const mapped = typeof item === 'object' ? map(item, index) : item;
    if (Object.is(mapped, item)) continue;
    copy ??= items.slice();
    copy[index] = mapped;
  }
  return copy ?? items;
}

function mapProperties(value: object, map: (item: unknown, key: string) => unknown): object {
  const properties = value as Record<string, unknown>;
  const keys = Object.keys(value);
  let copy: Record<string, unknown> | undefined;
  for (const key of keys) {
    const item = properties[key];
    const mapped = map(item, key);
    if (copy === undefined && Object.is(mapped, item)) continue;
    if (copy === undefined) {
      copy = {};
      for (const earlier of keys.slice(0, keys.indexOf(key))) setEntry(copy, earlier, properties[earlier]);
    }
    if (mapped === REMOVED) removedKey = key;
    else setEntry(copy, key, mapped);
  }
  return copy ?? value;
}

function membersOf(schema: JsonSchema, root: JsonSchema): readonly JsonSchema[] {
  if (schema.$ref !== undefined)
    return membersOf(schema.$ref === '#' ? root : ((definitionIn(root, schema.$ref) ?? {}) as JsonSchema), root);
  const { unevaluatedProperties: additionalProperties, ...others } = schema;
  if (additionalProperties) return [...membersOf(others, root), { type: 'object', additionalProperties }];
  return (schema.anyOf ?? schema.oneOf ?? schema.allOf)?.flatMap((member) => membersOf(member, root)) ?? [schema];
}

function allowsAnything(schema: JsonSchema): boolean {
  return schema.type === undefined && !('const' in schema || 'enum' in schema);
}

function itemOf({ prefixItems, items }: JsonSchema, index: number): JsonSchema {
  return Object(prefixItems?.[index] ?? (Array.isArray(items) ? items[index] : items));
}

function propertyOf(
  { properties = {}, additionalProperties, patternProperties }: JsonSchema,
  key: string,
): JsonSchema[] {
  if (Object.hasOwn(properties, key)) return [properties[key] as JsonSchema];
  if (patternProperties) return Object.values(patternProperties);
  if (additionalProperties) return [Object(additionalProperties)];
  return Object.keys(properties).length === 0 ? [{}] : [];
}

interface YupSchema {
  resolve(options: { value: unknown; parent: unknown }): YupSchema;
  readonly fields?: Readonly<Record<string, YupSchema>>;
  readonly innerType?: YupSchema;
  readonly spec?: { readonly noUnknown?: boolean; readonly types?: readonly YupSchema[] };
}

/** yup's own `stripUnknown` is not used, because it also empties an `object()` without fields. */
function pruneYup(value: unknown, schema: YupSchema | undefined, parent: unknown): unknown {
  if (schema === undefined || (!Array.isArray(value) && !isRecord(value))) return value;
  const { fields = {}, innerType, spec } = schema.resolve({ value, parent });
  if (Array.isArray(value))
    return mapItems(value, (item, index) => pruneYup(item, innerType ?? spec?.types?.[index], value));
  const isOpen = spec?.noUnknown === false || Object.keys(fields).length === 0;
  return mapProperties(value as object, (item, key) => {
    if (Object.hasOwn(fields, key)) return pruneYup(item, fields[key], value);
    return isOpen ? item : REMOVED;
  });
}
