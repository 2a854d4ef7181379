import type { TSInterfaceDeclaration, TSIntersectionType, TSPropertySignature, TSSignature, TSType, TSTypeLiteral } from 'oxc-parser';
import { docCommentBefore, rangeOf } from '../definition-files.ts';
import { type Field, partsOf, type Shape, type TypeModel, unwrapAlias } from '../model.ts';
import { toPascalCase } from '../type-text.ts';
import { checkTags, withLimits } from './doc-tags.ts';
import type { TypeLowering, TypePlace, TypeReference } from './lower-type.ts';
import { alternativesOf, MAX_MEMBERS, unionBody } from './lower-union.ts';
import { FIELDS_BESIDE_INDEX, INHERITED_NAMES, inheritedName, type Refusal } from './refusals.ts';

/** Returns the fields of an object type in the order of declaration, inherited ones first. Its own fields replace inherited ones of the same name. */
export function lowerFields(lowering: TypeLowering, node: TSInterfaceDeclaration | TSTypeLiteral, place: TypePlace): readonly Field[] {
  const fields = new Map<string, Field>();
  const members = node.type === 'TSTypeLiteral' ? node.members : node.body.body;
  const declared = new Set(members.map((member) => member.type === 'TSPropertySignature' && propertyName(member)));
  for (const base of node.type === 'TSInterfaceDeclaration' ? node.extends : []) {
    for (const field of baseFields(lowering, base, place)) {
      const earlier = fields.get(field.name)?.type;
      if (earlier && !declared.has(field.name) && limitsIn(earlier).some((limit) => !limitsIn(field.type).includes(limit))) {
        const message = `property '${field.name}' has other limits in an earlier base`;
        lowering.refuse(base, place, { message, hint: 'use the same limits in both, or remove it from one with Omit' });
      }
      fields.set(field.name, field);
    }
  }
  const own = new Set<string>();
  for (const member of members) {
    if (member.type !== 'TSPropertySignature') {
      lowering.refuse(member, place, METHOD);
      continue;
    }
    const name = propertyName(member);
    if (name !== undefined && own.has(name))
      lowering.refuse(member.key, place, { message: `duplicate property '${name}'`, hint: 'rename or remove one of them' });
    if (name !== undefined) own.add(name);
    const field = lowerProperty(lowering, member, place);
    if (field !== undefined) warnOfLostLimits(lowering, field, fields.get(field.name));
    if (field !== undefined) fields.set(field.name, field);
    else if (name !== undefined) fields.delete(name);
  }
  return [...fields.values()];
}

/** A field is often declared again only to make it required. Literals need no limits. */
function warnOfLostLimits({ diagnostics }: TypeLowering, { name, type, at }: Field, inherited: Field | undefined): void {
  if (inherited === undefined || unwrapAlias(type).kind === 'literals') return;
  const tagsOf = (model: TypeModel): string[] => limitsIn(model).map((limit) => limit.slice(0, limit.indexOf(',')));
  const lost = tagsOf(inherited.type).find((tag) => !tagsOf(type).includes(tag));
  if (lost)
    diagnostics.warn(
      at,
      `property '${name}' loses the '@${lost}' of its base`,
      'repeat the tag here, or remove the property from the base with Omit',
    );
}

/** Such as `maxLength,3`. Does not look into objects. */
function limitsIn(type: TypeModel): readonly string[] {
  return [...(type.kind === 'limited' ? Object.entries(type.limits).map(String) : []), ...partsOf(type).flatMap(limitsIn)];
}

function baseFields(lowering: TypeLowering, base: TSInterfaceDeclaration['extends'][number], place: TypePlace): readonly Field[] {
  const { expression, typeArguments } = base;
  if (expression.type === 'Identifier') {
    const reference: TypeReference = { node: base, name: expression.name, args: typeArguments?.params ?? [], isBase: true };
    const type = lowering.lowerName(reference, { ...place, inlineName: `${place.inlineName}Base`, naming: undefined });
    if (type === undefined) return [];
    const bare = unwrapAlias(type);
    const body = bare.kind === 'shape' ? lowering.bodyOf(bare.shape) : undefined;
    if (body?.kind === 'struct') return body.fields;
  }
  lowering.refuse(base, place, BAD_BASE);
  return [];
}

function lowerProperty(lowering: TypeLowering, node: TSPropertySignature, place: TypePlace): Field | undefined {
  const name = propertyName(node);
  if (name === undefined) return lowering.refuse(node.key, place, COMPUTED);
  if (INHERITED_NAMES.has(name)) return lowering.refuse(node.key, place, inheritedName(name));
  const annotation = node.typeAnnotation?.typeAnnotation;
  if (annotation === undefined)
    return lowering.refuse(node, place, { message: `property '${name}' has no type`, hint: `write '${name}: T'` });
  const { file } = place;
  const { tags, lines: doc } = docCommentBefore(file, node.start);
  checkTags(lowering, { file, tags, place: 'field' });
  // `name?: never` is a field that never has a value, so it is not sent.
  if (node.optional && (annotation.type === 'TSNeverKeyword' || annotation.type === 'TSUndefinedKeyword')) return undefined;
  const type = withLimits(lowering, lowering.lowerPart(annotation, place, toPascalCase(name)), { file, tags });
  return type === undefined ? undefined : { name, ...optionality(type, node.optional), at: rangeOf(file, node.key), doc };
}

/** For an optional field or parameter, `T | undefined` is the same as `T`. */
export function optionality(type: TypeModel, optional: boolean): Pick<Field, 'type' | 'optional' | 'allowsUndefined'> {
  const bare = unwrapAlias(type);
  const allowsUndefined = optional && bare.kind === 'undefinable';
  return { type: allowsUndefined ? bare.inner : type, optional, allowsUndefined };
}

function propertyName({ computed, key }: TSPropertySignature): string | undefined {
  if (computed) return undefined;
  if (key.type === 'Identifier') return key.name;
  return key.type === 'Literal' && typeof key.value === 'string' ? key.value : undefined;
}

/** Lowers an object type with an index signature, which is a record if it has nothing else. */
export function lowerRecord(lowering: TypeLowering, members: readonly TSSignature[], place: TypePlace): TypeModel | undefined {
  const other = members.find((member) => member.type !== 'TSIndexSignature');
  if (other !== undefined) return lowering.refuse(other, place, FIELDS_BESIDE_INDEX);
  const [member, second] = members;
  if (member?.type !== 'TSIndexSignature') return undefined;
  const key = member.parameters[0]?.typeAnnotation.typeAnnotation;
  if (second !== undefined || key?.type !== 'TSStringKeyword') return lowering.refuse(second ?? member, place, INDEX_KEY);
  const value = lowering.lowerPart(member.typeAnnotation.typeAnnotation, place, 'Value');
  return value === undefined ? undefined : { kind: 'record', value };
}

/** Lowers `A & B` of object types: an object with the fields of all. A union among them gives a union. */
export function lowerIntersection(lowering: TypeLowering, node: TSIntersectionType, place: TypePlace): TypeModel | undefined {
  const nodes = flatten(node.types);
  const models = nodes.map((member, index) => lowering.lowerPart(member, place, index + 1));
  if (models.includes(undefined)) return undefined;
  const members = models as readonly TypeModel[];
  for (const [index, member] of members.entries()) {
    const { kind } = unwrapAlias(member);
    if (kind !== 'shape') return lowering.refuse(nodes[index] as TSType, place, kind === 'record' ? FIELDS_BESIDE_INDEX : NO_OBJECT);
  }
  return lowering.createShape(node, place, {
    expression: { parts: members, text: (parts) => parts.map((part) => (part.includes(' | ') ? `(${part})` : part)).join(' & ') },
    read: ({ name, at }) => {
      let combined: readonly (readonly Field[])[] = [[]];
      for (const member of members) {
        const alternatives = alternativesOf(lowering, member);
        if (alternatives === undefined) {
          lowering.refuse(node, place, { message: `'${name}' circularly references itself`, hint: 'refer to it in a property instead' });
          return { kind: 'struct', fields: [] };
        }
        if (combined.length * alternatives.length > MAX_MEMBERS) {
          lowering.refuse(node, place, { message: `this intersection has more than ${MAX_MEMBERS} members`, hint: 'combine fewer unions' });
          return { kind: 'struct', fields: [] };
        }
        combined = combined.flatMap((fields) => alternatives.map((more) => mergeFields(lowering, [fields, more], { node, place })));
      }
      const isUnion = members.some((member) => (unwrapAlias(member) as { readonly shape: Shape }).shape.body?.kind === 'union');
      return isUnion ? unionBody(lowering.diagnostics, combined, at) : { kind: 'struct', fields: combined[0] ?? [] };
    },
  });
}

function flatten(types: readonly TSType[]): TSType[] {
  return types.flatMap((type) => {
    const bare = type.type === 'TSParenthesizedType' ? type.typeAnnotation : type;
    return bare.type === 'TSIntersectionType' ? flatten(bare.types) : [bare];
  });
}

/** Returns the fields of both sides. A field that both have must have the same type in both. */
function mergeFields(
  lowering: TypeLowering,
  [left, right]: readonly [readonly Field[], readonly Field[]],
  { node, place }: { readonly node: TSIntersectionType; readonly place: TypePlace },
): readonly Field[] {
  const fields = new Map(left.map((field) => [field.name, field]));
  for (const field of right) {
    const other = fields.get(field.name) ?? field;
    if (lowering.keys.keyOf(other.type) !== lowering.keys.keyOf(field.type)) {
      const message = `property '${field.name}' has conflicting types in this intersection`;
      lowering.refuse(node, place, { message, hint: 'use the same type in both, or remove it from one with Omit' });
    }
    const optional = field.optional && other.optional;
    fields.set(field.name, { ...other, optional, allowsUndefined: optional && field.allowsUndefined });
  }
  return [...fields.values()];
}

const METHOD: Refusal = {
  message: 'methods are only supported in services',
  hint: 'send data, and call the function on the client or the server',
};
const COMPUTED: Refusal = { message: 'computed and numeric property names are not supported', hint: "write 'name: T'" };
const BAD_BASE: Refusal = {
  message: 'an interface can only extend object types from your own files, and not itself',
  hint: 'copy the properties into this interface',
};
const INDEX_KEY: Refusal = {
  message: 'only one index signature, with string keys, is supported',
  hint: 'use Record<string, T>, or Map<K, T> for other keys',
};
const NO_OBJECT: Refusal = {
  message: 'only object types can be combined with &',
  hint: 'remove the other part: brands on primitive types cannot be sent',
};
