// Reads from a JSON Schema which properties each object of a value may have, and removes the other
// properties. The whole schema is read in advance, and nothing is cached while a value is pruned,
// because a client could fill a cache with the keys and union members that it chooses.

import { isRecord } from '../binary/containers.ts';
import { mapItems, mapProperties, type OnRemoved, REMOVED } from './map-parts.ts';
import { definitionIn } from './schema-layout.ts';

/** The keywords of JSON Schema that are read. */
export interface JsonSchema extends Partial<Record<'anyOf' | 'oneOf' | 'allOf', readonly JsonSchema[]>> {
  readonly $id?: string;
  readonly $ref?: string;
  readonly type?: unknown;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly not?: JsonSchema;
  readonly then?: JsonSchema;
  readonly else?: JsonSchema;
  readonly required?: readonly string[];
  readonly properties?: Readonly<Record<string, JsonSchema>>;
  readonly additionalProperties?: JsonSchema | boolean;
  readonly unevaluatedProperties?: JsonSchema | boolean;
  readonly patternProperties?: Readonly<Record<string, JsonSchema>>;
  readonly prefixItems?: readonly JsonSchema[];
  readonly items?: JsonSchema | readonly JsonSchema[] | boolean;
}

/** What a schema allows at one position in a value: the members of its unions and intersections. */
export interface Shape {
  /** Whether some member allows any value, so that nothing may be removed. */
  readonly allowsAnything: boolean;
  /** False if nothing is ever removed from a value of this shape, at any depth. */
  mayRemove: boolean;
  readonly objects: ObjectShape[];
  readonly arrays: ArrayShape[];
}

interface ObjectShape {
  readonly properties: ReadonlyMap<string, Shape>;
  readonly patterns: readonly { readonly pattern: RegExp; readonly shape: Shape }[];
  /** The shape of the properties that have no name or pattern. Undefined if they are removed. */
  readonly others: Shape | undefined;
  /** Whether the schema refuses an object that has such other properties. */
  readonly isStrict: boolean;
  readonly required: readonly string[];
  /** The properties that have a fixed list of values, such as a discriminant. */
  readonly literals: readonly { readonly key: string; readonly values: readonly unknown[] }[];
}

interface ArrayShape {
  /** The first items, if the array is a tuple. */
  readonly prefix: readonly Shape[];
  readonly rest: Shape;
}

/**
 * Reads the shape of a JSON Schema. `side` says whether the shape is for the values that the schema
 * is about to validate, or for its results.
 * @throws Error if the schema has a `$ref` without a target, or an invalid pattern
 */
export function readShape(root: JsonSchema, side: Side): Shape {
  const shapes = new Map<JsonSchema, Shape>();
  const shapeOf: ShapeOf = (schema) => {
    if (typeof schema !== 'object') return ANYTHING;
    const knownShape = shapes.get(schema);
    if (knownShape !== undefined) return knownShape;
    const members = membersOf(schema, root);
    const shape: Shape = { allowsAnything: members.some(allowsAnything), mayRemove: true, objects: [], arrays: [] };
    // The shape is stored before its members are read, because they may refer to it.
    shapes.set(schema, shape);
    for (const member of members) {
      const types = [member.type].flat();
      if (types.includes('object')) shape.objects.push(readObject(member, side, shapeOf));
      if (types.includes('array')) shape.arrays.push(readArray(member, shapeOf));
    }
    shape.mayRemove = !shape.allowsAnything && mayRemoveParts(shape);
    return shape;
  };
  return shapeOf(root);
}

/** A schema's input or its output. */
export type Side = 'input' | 'output';

type ShapeOf = (schema: JsonSchema | boolean | undefined) => Shape;

const ANYTHING: Shape = { allowsAnything: true, mayRemove: false, objects: [], arrays: [] };

/** A shape that is still being read may remove something, so a recursive one always may. */
function mayRemoveParts({ objects, arrays }: Shape): boolean {
  const parts = [
    ...objects.flatMap((one) => [...one.properties.values(), ...one.patterns.map(({ shape }) => shape), one.others]),
    ...arrays.flatMap(({ prefix, rest }) => [...prefix, rest]),
  ];
  return parts.some((part) => part === undefined || part.mayRemove);
}

function membersOf(schema: JsonSchema, root: JsonSchema): readonly JsonSchema[] {
  const { $ref, unevaluatedProperties: additionalProperties } = schema;
  if ($ref !== undefined) return membersOf(targetOf($ref, root), root);
  const namesProperties = Object.keys(schema.properties ?? {}).length > 0;
  const members = namesProperties
    ? [schema, ...extensionsOf(schema, root)].map((one) => ({ type: 'object', ...one }))
    : ((schema.anyOf ?? schema.oneOf ?? schema.allOf)?.flatMap((one) => membersOf(one, root)) ?? [schema]);
  return additionalProperties ? [...members, { type: 'object', additionalProperties }] : members;
}

/**
 * Returns the subschemas that allow further properties beside those of an object itself. The other
 * subschemas only add conditions, as `anyOf: [{ required: ['id'] }]` does, and allow nothing more.
 */
function extensionsOf(schema: JsonSchema, root: JsonSchema): readonly JsonSchema[] {
  return [schema.anyOf, schema.oneOf, schema.allOf, schema.then, schema.else]
    .flatMap((subschemas) => subschemas ?? [])
    .flatMap((one) => membersOf(one, root))
    .filter((one) => one.properties ?? one.patternProperties ?? one.additionalProperties);
}

function targetOf(reference: string, root: JsonSchema): JsonSchema {
  const target = reference === '#' ? root : (definitionIn(root, reference) ?? findById(root, reference));
  if (target === undefined) throw new Error(`its JSON Schema refers to ${reference}, which is not in its $defs`);
  return Object(target);
}

/** TypeBox refers to a recursive type by its `$id`. */
function findById(root: JsonSchema, id: string): JsonSchema | undefined {
  const nodes = new Set([root]);
  for (const node of nodes) for (const part of Object.values(node)) if (part === Object(part)) nodes.add(part);
  return [...nodes].find(({ $id }) => $id === id);
}

function allowsAnything(schema: JsonSchema): boolean {
  const isNever = schema.not !== undefined && Object.keys(schema.not).length === 0;
  return schema.type === undefined && !isNever && !('const' in schema || 'enum' in schema);
}

function readObject(schema: JsonSchema, side: Side, shapeOf: ShapeOf): ObjectShape {
  const { additionalProperties, required = [] } = schema;
  const properties = Object.entries(schema.properties ?? {});
  const patterns = Object.entries(schema.patternProperties ?? {});
  const isStrict = additionalProperties === false;
  const namesNothing = properties.length === 0 && patterns.length === 0;
  // The input of a strict object stays whole, so that the schema can refuse its unnamed properties.
  const isOpen = Boolean(additionalProperties) || namesNothing || (isStrict && side === 'input');
  return {
    properties: new Map(properties.map(([key, one]) => [key, shapeOf(one)])),
    patterns: patterns.map(([text, one]) => ({ pattern: toRegExp(text), shape: shapeOf(one) })),
    others: isOpen ? shapeOf(additionalProperties) : undefined,
    isStrict,
    required,
    literals: properties.flatMap(([key, one]) => {
      const values = literalsOf(one);
      return values === undefined ? [] : [{ key, values }];
    }),
  };
}

/** TypeBox writes any string as `^(.*)$`, so `.` has to match line breaks too. */
function toRegExp(pattern: string): RegExp {
  try {
    return new RegExp(pattern, 'su');
  } catch {
    // JSON Schema asks for Unicode patterns, but libraries also pass on others, such as `^x\-`.
    return new RegExp(pattern, 's');
  }
}

/** Returns the values that a schema allows, if it lists them all and they are primitives. */
function literalsOf(schema: JsonSchema): readonly unknown[] | undefined {
  const lists = (schema.anyOf ?? [schema]).map((one) => (one.const === undefined ? one.enum : [one.const]));
  const isComplete = lists.every((list) => list?.every((value) => value !== Object(value)));
  return isComplete ? lists.flat() : undefined;
}

function readArray({ prefixItems = [], items }: JsonSchema, shapeOf: ShapeOf): ArrayShape {
  // TypeBox writes a tuple as a list in `items`, as older drafts of JSON Schema do.
  if (Array.isArray(items)) return { prefix: items.map(shapeOf), rest: ANYTHING };
  return { prefix: prefixItems.map(shapeOf), rest: shapeOf(items as JsonSchema | boolean | undefined) };
}

/**
 * Returns a value without the properties that its shape does not allow. This function and its
 * helpers run for each part of a message, so they avoid `flatMap`, which is several times slower
 * than a loop.
 */
export function pruneToShape(value: unknown, shape: Shape, onRemoved: OnRemoved): unknown {
  if (typeof value !== 'object' || !shape.mayRemove) return value;
  if (Array.isArray(value) && shape.arrays.length > 0) return pruneItems(value, shape.arrays, onRemoved);
  if (shape.objects.length === 0 || !isRecord(value)) return value;
  return pruneRecord(value as Readonly<Record<string, unknown>>, shape.objects, onRemoved);
}

function pruneItems(items: readonly unknown[], arrays: readonly ArrayShape[], onRemoved: OnRemoved): unknown {
  const pruneItem = (item: unknown, index: number): unknown =>
    typeof item === 'object' ? pruneToShape(item, itemShape(arrays, index), onRemoved) : item;
  return mapItems(items, pruneItem);
}

function pruneRecord(record: Readonly<Record<string, unknown>>, members: ObjectShape[], onRemoved: OnRemoved): unknown {
  const objects = candidatesFor(record, members);
  const only = objects.length === 1 ? objects[0] : undefined;
  const pruneProperty = (item: unknown, key: string): unknown => {
    const onlyShape = only?.properties.get(key) ?? (only?.patterns.length === 0 ? only.others : undefined);
    if (onlyShape !== undefined) return pruneToShape(item, onlyShape, onRemoved);
    const shapes = propertyShapes(objects, key);
    if (shapes.length === 0) return REMOVED;
    return typeof item === 'object' ? pruneToShape(item, unionOf(shapes), onRemoved) : item;
  };
  return mapProperties(record, pruneProperty, onRemoved);
}

/** Returns the members of a union that a record may match. If it matches none, all are returned. */
function candidatesFor(record: Readonly<Record<string, unknown>>, objects: ObjectShape[]): readonly ObjectShape[] {
  if (objects.length === 1) return objects;
  const candidates = objects.filter((object) => mayMatch(record, object));
  return candidates.length === 0 ? objects : candidates;
}

function mayMatch(record: Readonly<Record<string, unknown>>, object: ObjectShape): boolean {
  for (const { key, values } of object.literals) {
    const item = record[key];
    if (item !== undefined && !values.includes(item)) return false;
  }
  for (const key of object.required) if (!(key in record)) return false;
  return !object.isStrict || namesAllKeys(object, record);
}

function namesAllKeys({ properties, patterns }: ObjectShape, record: object): boolean {
  return Object.keys(record).every((key) => properties.has(key) || patterns.some(({ pattern }) => pattern.test(key)));
}

function itemShape(arrays: readonly ArrayShape[], index: number): Shape {
  const shapeIn = ({ prefix, rest }: ArrayShape): Shape => (index < prefix.length ? (prefix[index] as Shape) : rest);
  return arrays.length === 1 ? shapeIn(arrays[0] as ArrayShape) : unionOf(arrays.map(shapeIn));
}

/** Returns the shapes that the objects give to a property. None means that it is not allowed. */
function propertyShapes(objects: readonly ObjectShape[], key: string): readonly Shape[] {
  // A plain record stays whole, because TypeBox's patterns for number keys miss -1 or 1e-7.
  const isPlainRecord = objects.every(({ properties }) => properties.size === 0);
  const shapes: Shape[] = [];
  for (const { properties, patterns, others } of objects) {
    const namedShape = properties.get(key);
    if (namedShape !== undefined) {
      shapes.push(namedShape);
      continue;
    }
    const earlierCount = shapes.length;
    for (const { pattern, shape } of patterns) if (isPlainRecord || pattern.test(key)) shapes.push(shape);
    if (shapes.length === earlierCount && others !== undefined) shapes.push(others);
  }
  return shapes;
}

/** Equal members are merged, or their number could double at each level of a recursive schema. */
function unionOf(shapes: readonly Shape[]): Shape {
  if (shapes.length === 1) return shapes[0] as Shape;
  const objects = new Set<ObjectShape>();
  const arrays = new Set<ArrayShape>();
  for (const shape of shapes) {
    if (shape.allowsAnything) return ANYTHING;
    for (const object of shape.objects) objects.add(object);
    for (const array of shape.arrays) arrays.add(array);
  }
  return { allowsAnything: false, mayRemove: true, objects: [...objects], arrays: [...arrays] };
}
