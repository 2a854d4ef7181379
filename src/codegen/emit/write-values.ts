import { isTypedArrayName } from '../../codecs/layout/typed-array-names.ts';
import {
  codecFields,
  effectiveLimits,
  type Field,
  isDescribedBody,
  type Limits,
  partsOf,
  type Scalar,
  type Shape,
  type ShapeBody,
  type TupleModel,
  type TypeModel,
  unwrapAlias,
  withoutLimits,
} from '../model/model.ts';
import { literalText, propertyAccess, propertyKey, quote, SCALAR_TEXTS } from '../model/type-text.ts';
import type { FileWriter } from './file-writer.ts';
import { limitChecks } from './limit-checks.ts';
import { DESCRIBED_TYPES, LocalNames } from './names.ts';
import { SCALAR_CALLS } from './scalar-calls.ts';

/**
 * The context for emitting code that writes one value: the variable that holds it, and the path by
 * which error messages refer to it within the current function.
 */
export interface WritePlace {
  readonly local: string;
  /**
   * The code for each step of the path: a quoted field name, or a variable that holds an index or
   * key.
   */
  readonly path: readonly string[];
  readonly locals: LocalNames;
  /** The shape whose write function is being emitted, if any. */
  readonly inside: Shape | undefined;
  /** The value's limits, whose bounds replace those of an integer type in the error message. */
  readonly limits?: readonly Limits[];
}

/**
 * Emits `function writeX(value, writer)`, which writes the body of a struct or union without its
 * length prefix.
 */
export function emitWriteFunction(file: FileWriter, shape: Shape): void {
  const { names } = file;
  const isRecursive = names.recursive.has(shape);
  const writerParameter = `${isEmpty(shape) ? '_writer' : 'writer'}: ${file.runtimeType('ByteWriter')}${isRecursive ? ', depth: number' : ''}`;
  file.block(`function write${names.shape(shape)}(value: ${file.shapeText(shape)}, ${writerParameter}): void {`, () => {
    if (isDescribedBody(shape.body))
      return file.line(`${DESCRIBED_TYPES}.write(writer, ${names.described.get(shape)}, value);`);
    if (isRecursive) file.line(`${file.call('checkWriteDepth', 'depth')};`);
    refuseUnless(file, [file.call('isObject', 'value'), 'an object'], { local: 'value', path: [] });
    if (shape.body?.kind === 'union') writeUnion(file, shape, shape.body);
    else if (shape.body !== undefined) emitWriteFields(file, codecFields(shape.body), shape);
  });
}

/**
 * Emits statements that write the fields of `value`: first the required ones, and then the optional
 * ones that are present.
 */
export function emitWriteFields(file: FileWriter, fields: readonly Field[], inside?: Shape): void {
  const localNames = new LocalNames();
  const namedFields = fields.map((field): NamedField => ({ field, local: localNames.claim(field.name) }));
  for (const { field, local } of namedFields) {
    if (field.optional) continue;
    file.line(`const ${local} = ${propertyAccess('value', field.name)};`);
    emitWrite(file, field.type, { local, path: [quote(field.name)], locals: localNames, inside });
  }
  const optionalFields = namedFields.filter(({ field }) => field.optional);
  if (optionalFields.length > 0) writeOptionalFields(file, optionalFields, { locals: localNames, inside });
}

/** Emits statements that check and write the value in a local variable. */
export function emitWrite(file: FileWriter, type: TypeModel, place: WritePlace): void {
  const { local } = place;
  const bareType = unwrapAlias(type);
  switch (bareType.kind) {
    case 'scalar':
      return writeScalar(file, bareType.scalar, place);
    case 'literals': {
      const literalsConstant = file.constants.literals(bareType.values, constantNameHint(place));
      return file.line(
        `if (!${file.call('writeLiteral', 'writer', literalsConstant, local)}) throw ${mismatchErrorCode(file, literalsConstant, place)};`,
      );
    }
    case 'nullable':
    case 'undefinable':
      // One byte says whether a value follows.
      return file.branches([
        [
          `if (${local} === ${bareType.kind === 'nullable' ? 'null' : 'undefined'}) {`,
          () => file.line('writer.writeUint8(0);'),
        ],
        [
          'else {',
          () => {
            file.line('writer.writeUint8(1);');
            emitWrite(file, bareType.inner, place);
          },
        ],
      ]);
    case 'limited':
      emitWrite(file, withoutLimits(bareType), { ...place, limits: effectiveLimits(bareType) });
      for (const { isOutside, expected } of limitChecks(file, bareType, { local, hint: constantNameHint(place) }))
        file.line(`if (${isOutside}) throw ${file.call('outOfLimits', local, quote(expected), ...place.path)};`);
      return;
    case 'list':
      return writeList(file, bareType.item, place);
    case 'set':
      return writeSet(file, bareType.item, place);
    case 'map':
      return writeMap(file, bareType, place);
    case 'record':
      return writeRecord(file, bareType.value, place);
    case 'tuple':
      return writeTuple(file, bareType, place);
    case 'choice':
      return writeChoice(file, bareType.members, place);
    case 'shape': {
      const startVariable = place.locals.claim('start');
      return withErrorPath(file, place, () => {
        file.line(`const ${startVariable} = ${file.call('openStruct', 'writer')};`);
        file.line(writeCall(file, bareType.shape, place));
        file.line(`${file.call('closeStruct', 'writer', startVariable)};`);
      });
    }
  }
}

/** Returns the statement that calls a shape's write function. */
export function writeCall(
  { names }: FileWriter,
  shape: Shape,
  { local, inside }: Pick<WritePlace, 'local' | 'inside'>,
): string {
  const depthArgument = inside !== undefined && names.recursive.has(inside) ? 'depth + 1' : '0';
  return `write${names.shape(shape)}(${local}, writer${names.recursive.has(shape) ? `, ${depthArgument}` : ''});`;
}

/**
 * Whether a shape has no fields, so that its functions do not use their writer or reader parameter.
 */
export function isEmpty({ body }: Shape): boolean {
  return body?.kind === 'struct' && body.fields.length === 0;
}

/** Whether a type is this scalar, or an alias of it, and has no limits. */
export function isScalar(type: TypeModel, scalar: Scalar): boolean {
  const bareType = unwrapAlias(type);
  return bareType.kind === 'scalar' && bareType.scalar === scalar;
}

function writeUnion(
  file: FileWriter,
  shape: Shape,
  { discriminant, variants }: Extract<ShapeBody, { kind: 'union' }>,
): void {
  file.block(`switch (${propertyAccess('value', discriminant)}) {`, () => {
    variants.forEach((variant, index) => {
      file.block(`case ${literalText(variant.tag)}: {`, () => {
        file.line(writeIndex(index));
        emitWriteFields(file, codecFields(variant), shape);
        file.line('return;');
      });
    });
    file.line('default:');
    const tagsConstant = file.constants.literals(
      variants.map(({ tag }) => tag),
      `${file.names.shape(shape)}Tags`,
    );
    const actualTagExpression = propertyAccess(`(value as { ${propertyKey(discriminant)}: unknown })`, discriminant);
    file.line(
      `  throw ${mismatchErrorCode(file, tagsConstant, { local: actualTagExpression, path: [quote(discriminant)] })};`,
    );
  });
}

/**
 * Returns the statement that writes the index of a union member as a varint. Below 128, that is one
 * byte.
 */
function writeIndex(index: number): string {
  return index < 0x80 ? `writer.writeUint8(${index});` : `writer.writeVarint(${index});`;
}

interface NamedField {
  readonly field: Field;
  readonly local: string;
}

function writeOptionalFields(
  file: FileWriter,
  optional: readonly NamedField[],
  { locals, inside }: Pick<WritePlace, 'locals' | 'inside'>,
): void {
  const presentFields = optional.filter(({ field }) => field.reserved === undefined);
  for (const { field, local } of presentFields) file.line(`const ${local} = ${propertyAccess('value', field.name)};`);
  const words = presenceWords(optional, locals);
  for (const { fields, word } of words) {
    file.line(`let ${word} = 0;`);
    fields.forEach(({ field, local }, bit) => {
      if (field.reserved === undefined) file.line(`if (${local} !== undefined) ${word} |= ${2 ** bit};`);
    });
  }
  // The bitmap of the optional fields that are present is split into words, and trailing words that
  // are zero are not sent. So each word gets the `MORE` flag if any later word has a bit set. The
  // flag tells the reader that another word follows.
  words.slice(1).forEach((_, index) => {
    const laterWordTests = words.slice(index + 1).map(({ word }) => `${word} !== 0`);
    file.line(`if (${laterWordTests.join(' || ')}) ${words[index]?.word} += ${file.runtime('MORE')};`);
  });
  file.line(`if (${words[0]?.word} === 0) return;`);
  words.forEach(({ word }, index) => {
    const guardPrefix = index === 0 ? '' : `if (${words[index - 1]?.word} >= ${file.runtime('MORE')}) `;
    file.line(`${guardPrefix}writer.writeVarint(${word});`);
  });
  for (const { field, local } of presentFields) {
    file.block(`if (${local} !== undefined) {`, () =>
      emitWrite(file, field.type, { local, path: [quote(field.name)], locals, inside }),
    );
  }
}

/**
 * Splits optional fields into groups for the presence bitmap, which has one bit for each field.
 * Returns each group with the name of the variable that holds its bits.
 */
export function presenceWords<T>(
  optional: readonly T[],
  locals: LocalNames,
): readonly { readonly fields: readonly T[]; readonly word: string }[] {
  const words: { readonly fields: readonly T[]; readonly word: string }[] = [];
  for (let i = 0; i < optional.length; i += FIELDS_PER_WORD) {
    words.push({ fields: optional.slice(i, i + FIELDS_PER_WORD), word: locals.claim('present') });
  }
  return words;
}

const FIELDS_PER_WORD = 28;

function writeScalar(file: FileWriter, scalar: Scalar, place: WritePlace): void {
  const { write, argument, expected } = SCALAR_CALLS[scalar];
  const writeCallText = file.call(write, 'writer', place.local, ...(argument === undefined ? [] : [argument]));
  const min = Math.ceil(Math.max(...(place.limits ?? []).map((limits) => limits.min ?? -Infinity)));
  const max = Math.floor(Math.min(...(place.limits ?? []).map((limits) => limits.max ?? Infinity)));
  const toRange = (_: string, low: string, high: string): string =>
    `from ${min > -Infinity ? min : low} to ${max < Infinity ? max : high}`;
  // An invalid value may be deep inside the JSON, so `writeJson` throws instead of returning false.
  if (scalar === 'json') withErrorPath(file, place, () => file.line(`${writeCallText};`));
  else refuseUnless(file, [writeCallText, expected.replace(/from (.+) to (.+)/u, toRange)], place);
}

/** Emits statements inside a `try` block whose `catch` adds the current path to the error. */
function withErrorPath(file: FileWriter, place: WritePlace, statements: () => void): void {
  const error = file.call('within', 'error', ...place.path);
  file.branches([
    ['try {', statements],
    ['catch (error) {', () => file.line(`throw ${error};`)],
  ]);
}

function refuseUnless(
  file: FileWriter,
  [check, expected]: readonly [check: string, expected: string],
  place: Pick<WritePlace, 'local' | 'path'>,
): void {
  file.line(`if (!${check}) throw ${mismatchErrorCode(file, quote(expected), place)};`);
}

/** Returns the code that creates the error for a value of the wrong type. */
function mismatchErrorCode(
  file: FileWriter,
  expected: string,
  { local, path }: Pick<WritePlace, 'local' | 'path'>,
): string {
  return file.call('mismatch', local, expected, ...path);
}

/** Returns the name of the field that contains a value, which is used to name a constant for it. */
function constantNameHint({ path }: WritePlace): string {
  return path.find((part) => part.startsWith("'"))?.slice(1, -1) ?? 'values';
}

function writeList(file: FileWriter, item: TypeModel, place: WritePlace): void {
  const { local, locals } = place;
  const index = locals.claim('i');
  const itemVariable = locals.claim('item');
  refuseUnless(file, [file.call('isList', local), 'an array'], place);
  file.line(`writer.writeVarint(${local}.length);`);
  if (isScalar(item, 'float32')) {
    const itemPlace = { local: `${local}[${index}]`, path: [...place.path, index] };
    file.line(`const ${index} = ${file.call('writeFloat32List', 'writer', local)};`);
    const error = mismatchErrorCode(file, quote(SCALAR_CALLS.float32.expected), itemPlace);
    return file.line(`if (${index} >= 0) throw ${error};`);
  }
  file.block(`for (let ${index} = 0; ${index} < ${local}.length; ${index}++) {`, () => {
    file.line(`const ${itemVariable} = ${local}[${index}] as ${file.valueText(item)};`);
    emitWrite(file, item, { ...place, local: itemVariable, path: [...place.path, index] });
  });
}

function writeSet(file: FileWriter, item: TypeModel, place: WritePlace): void {
  const { local, locals } = place;
  const index = locals.claim('i');
  const itemVariable = locals.claim('item');
  refuseUnless(file, [file.call('isSet', local), 'a Set'], place);
  file.line(`writer.writeVarint(${local}.size);`);
  file.line(`let ${index} = 0;`);
  file.block(`for (const ${itemVariable} of ${local}) {`, () => {
    emitWrite(file, item, { ...place, local: itemVariable, path: [...place.path, index] });
    file.line(`${index}++;`);
  });
  refuseFloat32Duplicates(file, item, place);
}

function writeMap(
  file: FileWriter,
  { key: keyType, value }: Extract<TypeModel, { kind: 'map' }>,
  place: WritePlace,
): void {
  const { local, locals } = place;
  const index = locals.claim('i');
  const key = locals.claim('key');
  const itemVariable = locals.claim('item');
  refuseUnless(file, [file.call('isMap', local), 'a Map'], place);
  file.line(`writer.writeVarint(${local}.size);`);
  file.line(`let ${index} = 0;`);
  file.block(`for (const [${key}, ${itemVariable}] of ${local}) {`, () => {
    emitWrite(file, keyType, { ...place, local: key, path: [...place.path, index] });
    // In an error path, a string key is more helpful than an index. The key has just been
    // validated.
    const pathStep = isScalar(keyType, 'string') ? key : index;
    emitWrite(file, value, { ...place, local: itemVariable, path: [...place.path, pathStep] });
    file.line(`${index}++;`);
  });
  refuseFloat32Duplicates(file, keyType, place);
}

/**
 * Emits a check that the float32 keys of a `Set` or `Map` are still distinct after rounding. The
 * receiver would reject duplicate keys as a malformed message.
 */
function refuseFloat32Duplicates(file: FileWriter, type: TypeModel, place: WritePlace): void {
  const hasFloat32 = (part: TypeModel): boolean => {
    const bareType = unwrapAlias(part);
    return bareType.kind === 'scalar'
      ? bareType.scalar === 'float32'
      : WRAPPER_KINDS.has(bareType.kind) && partsOf(bareType).some(hasFloat32);
  };
  if (hasFloat32(type))
    refuseUnless(
      file,
      [file.call('areDistinctFloats', place.local), 'entries that differ when rounded to float32'],
      place,
    );
}

/** The kinds of type whose values are simply values of one of their parts, without a container. */
const WRAPPER_KINDS: ReadonlySet<string> = new Set(['nullable', 'undefinable', 'limited', 'choice']);

function writeRecord(file: FileWriter, value: TypeModel, place: WritePlace): void {
  const { local, locals } = place;
  const keysVariable = locals.claim('keys');
  const index = locals.claim('i');
  const key = locals.claim('key');
  const itemVariable = locals.claim('item');
  refuseUnless(file, [file.call('isRecord', local), 'a plain object'], place);
  file.line(`const ${keysVariable} = Object.keys(${local});`);
  file.line(`writer.writeVarint(${keysVariable}.length);`);
  file.block(`for (let ${index} = 0; ${index} < ${keysVariable}.length; ${index}++) {`, () => {
    const path = [...place.path, key];
    file.line(`const ${key} = ${keysVariable}[${index}] as string;`);
    writeScalar(file, 'string', { ...place, local: key, path });
    file.line(`const ${itemVariable} = ${local}[${key}] as ${file.valueText(value)};`);
    emitWrite(file, value, { ...place, local: itemVariable, path });
  });
}

/**
 * Emits code that writes a tuple: the required items and, unless the length is fixed, the number of
 * further items followed by those items.
 */
function writeTuple(file: FileWriter, type: TupleModel, place: WritePlace): void {
  const { local, locals } = place;
  const { items, rest, required } = type;
  const emitItemWrite = (index: string | number, model: TypeModel): void => {
    const itemVariable = locals.claim(typeof index === 'number' ? `item${index}` : 'item');
    file.line(`const ${itemVariable} = ${local}[${index}] as ${file.valueText(model)};`);
    emitWrite(file, model, { ...place, local: itemVariable, path: [...place.path, String(index)] });
  };
  const maxItemCount = rest === undefined ? items.length : 'Infinity';
  refuseUnless(
    file,
    [file.call('isTuple', local, required, maxItemCount), `an array of ${itemCountText(type)}`],
    place,
  );
  for (const [index, itemType] of items.slice(0, required).entries()) emitItemWrite(index, itemType);
  if (hasFixedSize(type)) return;
  const countVariable = locals.claim('count');
  // Trailing `undefined` items are dropped, except in a tuple with a rest element, where they may
  // be values.
  file.line(
    `const ${countVariable} = ${rest === undefined ? file.call('tupleLength', local, required) : `${local}.length`};`,
  );
  file.line(`writer.writeVarint(${required === 0 ? countVariable : `${countVariable} - ${required}`});`);
  items.slice(required).forEach((model, index) => {
    file.block(`if (${countVariable} > ${required + index}) {`, () => emitItemWrite(required + index, model));
  });
  if (rest === undefined) return;
  const index = locals.claim('i');
  file.block(`for (let ${index} = ${items.length}; ${index} < ${countVariable}; ${index}++) {`, () =>
    emitItemWrite(index, rest),
  );
}

/**
 * Whether a tuple is not empty and always has the same length, in which case no count is written.
 */
export function hasFixedSize({ items, rest, required }: TupleModel): boolean {
  return rest === undefined && required === items.length && required > 0;
}

function itemCountText({ items, rest, required }: TupleModel): string {
  if (rest !== undefined) return `at least ${required} ${required === 1 ? 'item' : 'items'}`;
  if (required < items.length) return `${required} to ${items.length} items`;
  return `${required} ${required === 1 ? 'item' : 'items'}`;
}

/**
 * Emits code that writes a `choice` union: it tests which member the value belongs to, and writes
 * the index of that member followed by the value.
 */
function writeChoice(file: FileWriter, members: readonly TypeModel[], place: WritePlace): void {
  const memberTests = members
    .map((member, index) => ({ member, index, ...memberTestOf(file, member, place) }))
    .sort((a, b) => a.rank - b.rank);
  const branches = memberTests.map(({ member, index, test }, order): readonly [string, () => void] => [
    `${order === 0 ? '' : 'else '}if (${test}) {`,
    () => {
      file.line(writeIndex(index));
      const memberVariable = place.locals.claim('member');
      file.line(`const ${memberVariable} = ${place.local} as ${file.valueText(member)};`);
      emitWrite(file, member, { ...place, local: memberVariable });
    },
  ]);
  const expectedTypeTexts = [
    ...new Set(memberTests.sort((a, b) => a.index - b.index).flatMap(({ expected }) => expected)),
  ];
  const expectedText = quote(
    expectedTypeTexts.length === 1
      ? (expectedTypeTexts[0] as string)
      : `${expectedTypeTexts.slice(0, -1).join(', ')} or ${expectedTypeTexts.at(-1)}`,
  );
  file.branches([...branches, ['else {', () => file.line(`throw ${mismatchErrorCode(file, expectedText, place)};`)]]);
}

/** The run-time test that identifies the values of one union member. */
interface MemberTest {
  readonly test: string;
  /**
   * Members with a lower rank are tested first. Literals come before the plain types that include
   * them, and plain objects come after more specific objects such as arrays and dates.
   */
  readonly rank: number;
  /** Descriptions of the member's values, for the error message if no member matches. */
  readonly expected: readonly string[];
}

function memberTestOf(file: FileWriter, member: TypeModel, place: WritePlace): MemberTest {
  const { local } = place;
  const bareType = withoutLimits(member);
  if (bareType.kind === 'literals') {
    const testCode = file.call('isLiteral', file.constants.literals(bareType.values, constantNameHint(place)), local);
    return {
      test: testCode,
      rank: 0,
      expected: bareType.values.map((value) => (typeof value === 'string' ? `'${value}'` : String(value))),
    };
  }
  if (bareType.kind === 'scalar') {
    const scalarTypeText = bareType.scalar === 'json' ? 'object' : SCALAR_TEXTS[bareType.scalar];
    const checkFunction = CLASS_CHECKS[scalarTypeText];
    const fallbackTest = isTypedArrayName(scalarTypeText)
      ? file.call('isTypedArray', local, quote(scalarTypeText))
      : `typeof ${local} === '${scalarTypeText}'`;
    const testCode = checkFunction === undefined ? fallbackTest : file.call(checkFunction, local);
    return { test: testCode, rank: 1, expected: [SCALAR_CALLS[bareType.scalar].expected] };
  }
  const [checkFunction, expectedText] = COLLECTION_CHECKS[bareType.kind] ?? ['isObject', 'an object'];
  return {
    test: file.call(checkFunction, local),
    rank: checkFunction === 'isObject' ? 2 : 1,
    expected: [expectedText],
  };
}

/**
 * The library's type tests for classes. Unlike `instanceof`, they also recognize values from other
 * realms, such as a `vm` context.
 */
const CLASS_CHECKS: Readonly<Record<string, string>> = { Date: 'isDate', Uint8Array: 'isBytes' };

const COLLECTION_CHECKS: Readonly<Record<string, readonly [check: string, expected: string]>> = {
  list: ['isList', 'an array'],
  tuple: ['isList', 'an array'],
  set: ['isSet', 'a Set'],
  map: ['isMap', 'a Map'],
};
