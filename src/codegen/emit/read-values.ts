import {
  type BareType,
  codecFields,
  type Field,
  isDescribedBody,
  type LimitedModel,
  type LiteralValue,
  partsOf,
  type Scalar,
  type Shape,
  scalar,
  type TupleModel,
  type TypeModel,
  unwrapAlias,
  withoutLimits,
} from '../model.ts';
import { literalText, propertyAccess, propertyKey, quote } from '../type-text.ts';
import type { FileWriter } from './file-writer.ts';
import { DESCRIBED_TYPES, LocalNames } from './names.ts';
import { hasFixedSize, isEmpty, type LimitCheck, limitChecks, presenceWords, SCALAR_CALLS } from './write-values.ts';

/** The context for emitting code that reads one value. */
export interface ReadPlace {
  /** The name of the variable to declare for the value. */
  readonly local: string;
  /** The name of the field that is being read, used to name constants and in error messages. */
  readonly hint: string;
  readonly locals: LocalNames;
  /** The shape whose read function is being emitted, if any. */
  readonly inside: Shape | undefined;
}

/**
 * Emits `function readX(reader)`, which reads the body of a struct or union up to the reader's end.
 * It is the counterpart of `emitWriteFunction`.
 */
export function emitReadFunction(file: FileWriter, shape: Shape): void {
  const { names } = file;
  const isRecursive = names.recursive.has(shape);
  const reader = `${isEmpty(shape) ? '_reader' : 'reader'}: ${file.runtimeType('ByteReader')}${isRecursive ? ', depth: number' : ''}`;
  file.block(`function read${names.shape(shape)}(${reader}): ${file.shapeText(shape)} {`, () => {
    if (isRecursive) file.line(`${file.call('checkReadDepth', 'depth')};`);
    const { body } = shape;
    if (isDescribedBody(body))
      return file.line(`return ${DESCRIBED_TYPES}.read(reader, ${names.described.get(shape)});`);
    if (body?.kind !== 'union')
      return emitReadFields(file, body === undefined ? [] : codecFields(body), { inside: shape });
    file.line('const tag = reader.readVarint();');
    file.block('switch (tag) {', () => {
      body.variants.forEach((variant, index) => {
        const tag = { name: body.discriminant, value: variant.tag };
        file.block(`case ${index}: {`, () => emitReadFields(file, codecFields(variant), { inside: shape, tag }));
      });
      file.line('default:');
      file.line(`  throw ${file.call('unknownVariant', quote(names.shape(shape)), 'tag')};`);
    });
  });
}

/** The context for emitting code that reads the fields of an object. */
interface ObjectOptions {
  /** The shape whose read function is being emitted, if any. */
  readonly inside?: Shape | undefined;
  /** If the object is a variant of a union, the name and value of its discriminant. */
  readonly tag?: { readonly name: string; readonly value: LiteralValue };
  /** The name of the object's type, if it is not a shape, as for the parameters of a method. */
  readonly typeName?: string;
}

/** Emits statements that read fields and return the object. */
export function emitReadFields(file: FileWriter, fields: readonly Field[], options: ObjectOptions): void {
  const { inside, tag } = options;
  const locals = new LocalNames();
  const entries = tag === undefined ? [] : [`${propertyKey(tag.name)}: ${literalText(tag.value)}`];
  const more = fields.filter(({ optional }) => !optional).length - FIELDS_IN_BASE_COST;
  if (more > 0) file.line(`reader.take(${more * FIELD_MEMORY});`);
  const indexes = fields.filter(({ name, optional }) => !optional && isIndex(name)).length;
  if (indexes > 0) file.line(`reader.take(${indexes * INDEX_MEMORY});`);
  for (const { name, type, optional } of fields) {
    if (optional) continue;
    const local = locals.claim(name);
    emitRead(file, type, { local, hint: name, locals, inside });
    entries.push(propertyKey(name) === local ? local : `${propertyKey(name)}: ${local}`);
  }
  const literal = entries.length === 0 ? '{}' : `{ ${entries.join(', ')} }`;
  if (fields.some(({ optional }) => optional)) readOptionalFields(file, fields, { ...options, literal, locals });
  else file.line(`return ${literal};`);
}

/**
 * Whether a property name is an array index, such as `'404'`. V8 stores such a property in an array
 * or a hash table, which takes far more memory than an ordinary field.
 */
function isIndex(name: string): boolean {
  return /^\d+$/u.test(name);
}

/**
 * Generated readers charge the memory of decoded values to a budget. The base charge for an object
 * covers this many required fields, and each further one costs `FIELD_MEMORY` bytes.
 */
const FIELDS_IN_BASE_COST = 5;
const FIELD_MEMORY = 8;
/** The bytes charged for a property whose name is an array index. `setEntry` charges the same. */
const INDEX_MEMORY = 192;

function readOptionalFields(
  file: FileWriter,
  fields: readonly Field[],
  { literal, locals, ...options }: ObjectOptions & { readonly literal: string; readonly locals: LocalNames },
): void {
  const words = presenceWords(
    fields.filter(({ optional }) => optional),
    locals,
  );
  words.forEach(({ word }, index) => {
    const previous = words[index - 1]?.word;
    const call =
      previous === undefined ? file.call('readPresence', 'reader') : file.call('readNextPresence', 'reader', previous);
    file.line(`const ${word} = ${call};`);
  });
  const last = words.at(-1)?.word ?? '';
  file.line(`if (${words[0]?.word} === 0) return ${literal};`);
  file.line(`if (${last} >= ${file.runtime('MORE')}) ${file.call('skipPresence', 'reader', last)};`);
  const { inside } = options;
  const result = locals.claim('result');
  file.line(
    `const ${result}: ${file.codecText(() => mutableType(file, fields, options))} = ${literal === '{}' ? file.call('emptyStruct') : literal};`,
  );
  for (const { fields: present, word } of words) {
    present.forEach(({ name, type, reserved }, bit) => {
      file.block(`if ((${word} & ${2 ** bit}) !== 0) {`, () => {
        const local = locals.claim(name);
        emitRead(file, type, { local, hint: name, locals, inside });
        // Old programs still send a removed field, so it is read and discarded to reach the next
        // one.
        if (reserved !== undefined) file.line(`void ${local};`);
        else if (!isIndex(name)) file.line(`${propertyAccess(result, name)} = ${local};`);
        else
          file.line(
            `${file.call('setEntry', `${result} as { [key: string]: unknown }`, quote(name), local, 'reader')};`,
          );
      });
    });
  }
  file.line(`return ${result};`);
}

/**
 * Returns the writable type of the result object, whose optional fields are assigned one by one.
 */
function mutableType(file: FileWriter, fields: readonly Field[], { inside, tag, typeName }: ObjectOptions): string {
  const isNamed = inside?.declaration !== undefined || inside?.expression?.text !== undefined;
  const name = typeName ?? (tag === undefined && inside !== undefined && isNamed ? file.shapeText(inside) : undefined);
  if (name !== undefined) return `${file.runtimeType('Mutable')}<${name}>`;
  const present = fields.filter((field) => field.reserved === undefined);
  return file.structText(present, tag && `${propertyKey(tag.name)}: ${literalText(tag.value)}`);
}

/** Emits statements that read a value into a new local variable. */
export function emitRead(file: FileWriter, type: TypeModel, place: ReadPlace): void {
  const { local, locals, hint } = place;
  const bare = unwrapAlias(type);
  switch (bare.kind) {
    case 'scalar': {
      const { read, argument } = SCALAR_CALLS[bare.scalar];
      return file.line(`const ${local} = ${file.call(read, 'reader', ...(argument === undefined ? [] : [argument]))};`);
    }
    case 'literals':
      return file.line(
        `const ${local} = ${file.call('readLiteral', 'reader', file.constants.literals(bare.values, hint))};`,
      );
    case 'nullable':
    case 'undefinable':
      file.line(`let ${local}: ${file.valueText(type)} = ${bare.kind === 'nullable' ? 'null' : 'undefined'};`);
      return file.block(`if (${file.call('readBoolean', 'reader')}) {`, () => {
        const value = locals.claim(`${local}Value`);
        emitRead(file, bare.inner, { ...place, local: value });
        file.line(`${local} = ${value};`);
      });
    case 'limited':
      return readLimited(file, bare, place);
    case 'tuple':
      return readTuple(file, bare, place);
    case 'choice':
      return readChoice(file, bare, place);
    case 'shape': {
      const end = locals.claim('end');
      file.line(`const ${end} = ${file.call('enterStruct', 'reader')};`);
      file.line(`const ${local} = ${readCall(file, bare.shape, place.inside)};`);
      return file.line(`${file.call('leaveStruct', 'reader', end)};`);
    }
    default:
      return readCollection(file, bare, place);
  }
}

/**
 * Emits code that reads a value with limits. The size of a collection is checked before its items
 * are read, and all other limits are checked on the decoded value.
 */
function readLimited(file: FileWriter, type: LimitedModel, place: ReadPlace): void {
  const { local, hint } = place;
  const inner = withoutLimits(type);
  const refuse = (checks: readonly LimitCheck[], value: string): void => {
    for (const { isOutside, expected } of checks)
      file.line(`if (${isOutside}) throw ${file.call('receivedOutOfLimits', value, quote(expected), quote(hint))};`);
  };
  if (!isCounted(inner)) emitRead(file, inner, place);
  else
    readCollection(file, inner, {
      ...place,
      checkCount: (count) => refuse(limitChecks(file, type, { local: count, hint, isCount: true }), count),
    });
  // A record is checked again after reading, because duplicate keys can leave it with fewer entries
  // than its count announced.
  if (!isCounted(inner) || inner.kind === 'record') refuse(limitChecks(file, type, { local, hint }), local);
}

/** Whether the generated code reads a type's item count itself, before it reads the items. */
function isCounted(type: BareType): type is CollectionModel {
  return (
    type.kind === 'set' ||
    type.kind === 'map' ||
    type.kind === 'record' ||
    (type.kind === 'list' && !isNumber(type.item))
  );
}

function isNumber(type: TypeModel): boolean {
  const bare = unwrapAlias(type);
  return bare.kind === 'scalar' && bare.scalar === 'number';
}

type CollectionModel = Extract<TypeModel, { kind: 'list' | 'set' | 'map' | 'record' }>;

/** Returns the code that calls a shape's read function. */
export function readCall({ names }: FileWriter, shape: Shape, inside?: Shape): string {
  const depth = inside !== undefined && names.recursive.has(inside) ? 'depth + 1' : '0';
  return `read${names.shape(shape)}(reader${names.recursive.has(shape) ? `, ${depth}` : ''})`;
}

/** Emits code that reads a collection: a count, followed by the items or entries. */
function readCollection(
  file: FileWriter,
  type: CollectionModel,
  { checkCount, ...place }: ReadPlace & { readonly checkCount?: (count: string) => void },
): void {
  const { local, locals } = place;
  const value = type.kind === 'list' || type.kind === 'set' ? type.item : type.value;
  const key = type.kind === 'map' ? type.key : type.kind === 'record' ? scalar('string') : undefined;
  // Numbers have a fixed size, so one library call reads the whole list.
  if (type.kind === 'list' && isNumber(value))
    return file.line(`const ${local} = ${file.call('readNumbers', 'reader')};`);
  const count = locals.claim('count');
  const index = locals.claim('i');
  const read = (name: string, part: TypeModel): string => {
    const element = locals.claim(name);
    emitRead(file, part, { ...place, local: element });
    return element;
  };
  const itemBytes = (key === undefined ? 0 : minBytes(key)) + minBytes(value);
  file.line(`const ${count} = reader.readCount(${[itemBytes, ...ITEM_COST[type.kind]].join(', ')});`);
  checkCount?.(count);
  const [declaration, store] = collectionCode(file, type, { local, count, index });
  file.line(declaration);
  const keyType = type.kind === 'set' ? value : type.kind === 'map' ? key : undefined;
  const collisions = keyType !== undefined && canCollide(keyType) ? locals.claim('collisions') : undefined;
  if (collisions !== undefined) file.line(`const ${collisions} = ${file.call('watchCollisions', 'reader', count)};`);
  file.block(`for (let ${index} = 0; ${index} < ${count}; ${index}++) {`, () => {
    const name = key === undefined ? '' : read('key', key);
    if (collisions !== undefined && name !== '') file.line(`${collisions}?.check(${name});`);
    const item = read('item', value);
    if (collisions !== undefined && name === '') file.line(`${collisions}?.check(${item});`);
    file.line(store(item, name));
  });
  if (type.kind === 'set' || type.kind === 'map') file.line(`${file.call('checkDistinct', `${local}.size`, count)};`);
}

/**
 * The bytes of memory to charge for each item or entry, for collections that need more than an
 * array does (measured on Node 20 and 26).
 */
const ITEM_COST: Readonly<Record<CollectionModel['kind'], readonly number[]>> = {
  list: [],
  set: [40],
  map: [40],
  record: [16],
};

/** The bytes of memory that an empty array takes. */
const ARRAY_MEMORY = 48;

/**
 * Whether a `Set` or `Map` with this key type needs protection from hash flooding, in which a peer
 * chooses keys whose hashes collide in V8. That requires a type with many values: a number, a
 * bigint or a string.
 */
function canCollide(type: TypeModel): boolean {
  const bare = withoutLimits(type);
  if (bare.kind === 'scalar') return !HARMLESS_KEYS.has(bare.scalar);
  return (
    (bare.kind === 'nullable' || bare.kind === 'undefinable' || bare.kind === 'choice') &&
    partsOf(bare).some(canCollide)
  );
}

const HARMLESS_KEYS: ReadonlySet<Scalar> = new Set(['boolean', 'bytes', 'date', 'null', 'int8', 'uint8']);

/**
 * Returns the code that declares a collection, and a function that returns the code to add an item
 * to it.
 */
function collectionCode(
  file: FileWriter,
  type: CollectionModel,
  { local, count, index }: { readonly local: string; readonly count: string; readonly index: string },
): readonly [declaration: string, store: (item: string, key: string) => string] {
  switch (type.kind) {
    case 'list':
      return [
        `const ${local} = new Array<${file.valueText(type.item)}>(${count});`,
        (item) => `${local}[${index}] = ${item};`,
      ];
    case 'set':
      return [`const ${local} = new Set<${file.valueText(type.item)}>();`, (item) => `${local}.add(${item});`];
    case 'map':
      return [
        `const ${local} = new Map<${file.valueText(type.key)}, ${file.valueText(type.value)}>();`,
        (item, key) => `${local}.set(${key}, ${item});`,
      ];
    case 'record':
      return [
        `const ${local}: Record<string, ${file.valueText(type.value)}> = {};`,
        (item, key) => `${file.call('setEntry', local, key, item, 'reader')};`,
      ];
  }
}

function readTuple(file: FileWriter, type: TupleModel, place: ReadPlace): void {
  const { local, locals } = place;
  const { items, rest, required } = type;
  const read = (name: string, item: TypeModel): string => {
    const element = locals.claim(name);
    emitRead(file, item, { ...place, local: element });
    return element;
  };
  const first = items.slice(0, required).map((item, index) => read(`item${index}`, item));
  if (hasFixedSize(type)) {
    file.line(`reader.take(${ARRAY_MEMORY + 8 * items.length});`);
    return file.line(`const ${local}: ${file.valueText(type)} = [${first.join(', ')}];`);
  }
  const count = locals.claim('count');
  const list = locals.claim('items');
  const more = items.length - required;
  // Charge 40 bytes for each item, because an array that grows by `push` allocates extra capacity.
  file.line(`const ${count} = reader.readCount(1, 40);`);
  if (rest === undefined) file.line(`${file.call('checkTupleCount', count, more)};`);
  file.line(`const ${list}: unknown[] = [${first.join(', ')}];`);
  items.slice(required).forEach((item, index) => {
    file.block(`if (${count} > ${index}) {`, () =>
      file.line(`${list}.push(${read(`item${required + index}`, item)});`),
    );
  });
  if (rest !== undefined) {
    const index = locals.claim('i');
    file.block(`for (let ${index} = ${more}; ${index} < ${count}; ${index}++) {`, () =>
      file.line(`${list}.push(${read('item', rest)});`),
    );
  }
  file.line(`const ${local} = ${list} as unknown as ${file.valueText(type)};`);
}

/** Emits code that reads a `choice` union: the index of the member, followed by the value. */
function readChoice(file: FileWriter, type: Extract<TypeModel, { kind: 'choice' }>, place: ReadPlace): void {
  const { local, locals, hint } = place;
  const index = locals.claim('index');
  file.line(`let ${local}: ${file.valueText(type)};`);
  file.line(`const ${index} = reader.readVarint();`);
  file.block(`switch (${index}) {`, () => {
    type.members.forEach((member, position) => {
      file.block(`case ${position}: {`, () => {
        const value = locals.claim('member');
        emitRead(file, member, { ...place, local: value });
        file.line(`${local} = ${value};`);
        file.line('break;');
      });
    });
    file.line('default:');
    file.line(`  throw ${file.call('unknownVariant', quote(hint), index)};`);
  });
}

/**
 * Returns the fewest bytes that a value takes on the wire, which is at least one. A reader uses
 * this to check a collection's count against the remaining input before it allocates memory. Types
 * that always contain themselves have been refused earlier, so the recursion ends.
 */
function minBytes(type: TypeModel): number {
  const bare = unwrapAlias(type);
  switch (bare.kind) {
    case 'scalar':
      return SCALAR_CALLS[bare.scalar].minBytes;
    case 'shape':
      return 1 + minBodyBytes(bare.shape);
    case 'limited':
      return minBytes(bare.inner);
    case 'tuple':
      return bare.items.slice(0, bare.required).reduce((sum, item) => sum + minBytes(item), hasFixedSize(bare) ? 0 : 1);
    default:
      return 1;
  }
}

function minBodyBytes({ body }: Shape): number {
  if (body?.kind !== 'struct') return 1;
  const required = body.fields.filter((field) => !field.optional);
  return required.reduce(
    (sum, field) => sum + (unwrapAlias(field.type).kind === 'shape' ? 1 : minBytes(field.type)),
    0,
  );
}
