import type { Expression, ObjectExpression, TSEnumDeclaration, TSType } from 'oxc-parser';
import type { LiteralValue } from '../model/model.ts';
import { type Constant, namePath, type Spanned } from '../sources/definition-files.ts';

/**
 * Builds synthetic type syntax for a constant, so that `typeof x` can be lowered like any written
 * type. For example, the value `['a', 'b'] as const` becomes the tuple type `['a', 'b']`. A part
 * that only a type checker can evaluate becomes an `UNEVALUATED_NODE_TYPE` node, which is refused
 * if it is used.
 */
export function typeOfConstant(constant: Constant): TSType {
  return withMemberNames(plainTypeOf(constant), constant.node.id as EnumMember['owner']);
}

/**
 * The name that a value has in an enum or a constant. `owner` is the identifier of that
 * declaration.
 */
export interface EnumMember {
  readonly owner: Spanned & { readonly name: string };
  readonly name: string;
  /**
   * The numeric members of the whole enum, as far as they can be evaluated from its declaration.
   */
  readonly numbers?: ReadonlyMap<string, number>;
}

/**
 * Returns the member of an enum or constant that a type node stands for. Only nodes that the
 * functions in this file have built carry that information, so other nodes yield `undefined`.
 */
export function enumMemberOf(node: TSType): EnumMember | undefined {
  return (node as { readonly enumMember?: EnumMember }).enumMember;
}

function asEnumMemberType(type: TSType, enumMember: EnumMember): TSType {
  return Object.assign({}, type, { enumMember });
}

function withMemberNames(type: TSType, owner: EnumMember['owner'], path: readonly string[] = []): TSType {
  if (type.type !== 'TSTypeLiteral') return asEnumMemberType(type, { owner, name: path.join('.') || 'value' });
  const members = type.members.map((member) => {
    if (member.type !== 'TSPropertySignature' || member.typeAnnotation === null) return member;
    const { key, typeAnnotation } = member;
    const name = key.type === 'Identifier' ? key.name : String(literalValue(key as Expression));
    const namedType = withMemberNames(typeAnnotation.typeAnnotation, owner, [...path, name]);
    return { ...member, typeAnnotation: { ...typeAnnotation, typeAnnotation: namedType } };
  });
  return { ...type, members };
}

function plainTypeOf({ node }: Constant): TSType {
  const annotation = (node.id as { readonly typeAnnotation?: { readonly typeAnnotation: TSType } | null })
    .typeAnnotation?.typeAnnotation;
  if (annotation === undefined) return node.init === null ? unevaluatedType(node) : typeOfExpression(node.init, false);
  // In a declaration file, a schema of a library such as zod is annotated with a generic type,
  // which only a type checker can evaluate.
  const isGeneric =
    (annotation.type === 'TSTypeReference' || annotation.type === 'TSImportType') && annotation.typeArguments !== null;
  return isGeneric ? unevaluatedType(node) : annotation;
}

/** Builds the syntax of the union of an enum's values. */
export function typeOfEnum(node: TSEnumDeclaration): TSType {
  return syntaxNode(node, 'TSUnionType', { types: enumMembers(node).map(({ type }) => type) });
}

/**
 * Returns the numeric members of an enum by name, as far as they can be evaluated from its
 * declaration.
 */
export function numbersOfEnum(node: TSEnumDeclaration): ReadonlyMap<string, number> {
  const [firstMember] = enumMembers(node);
  return (firstMember && enumMemberOf(firstMember.type)?.numbers) ?? new Map();
}

/** Builds the syntax for `typeof SomeEnum`: an object type with a property for each member. */
export function typeOfEnumObject(node: TSEnumDeclaration): TSType {
  return syntaxNode(node, 'TSTypeLiteral', {
    members: enumMembers(node).map(({ key, type }) => propertyNode(key, type)),
  });
}

/** The kind of a node that stands for a value whose type is not known without a type checker. */
export const UNEVALUATED_NODE_TYPE = 'Unevaluated';

function typeOfExpression(node: Expression, isConst: boolean): TSType {
  switch (node.type) {
    case 'ParenthesizedExpression':
    case 'TSSatisfiesExpression':
      return typeOfExpression(node.expression, isConst);
    case 'TSAsExpression':
    case 'TSTypeAssertion': {
      const type = node.typeAnnotation;
      return type.type === 'TSTypeReference' && namePath(type.typeName)?.[0] === 'const'
        ? typeOfExpression(node.expression, true)
        : type;
    }
    case 'ArrayExpression': {
      const items = node.elements.map((item) =>
        item?.type === 'SpreadElement'
          ? syntaxNode(item, 'TSRestType', { typeAnnotation: typeOfExpression(item.argument, true) })
          : item && typeOfExpression(item, true),
      );
      return isConst && !items.includes(null)
        ? syntaxNode(node, 'TSTupleType', { elementTypes: items })
        : unevaluatedType(node);
    }
    case 'ObjectExpression':
      return typeOfObject(node, isConst);
    case 'CallExpression': {
      const [value] = node.arguments;
      const isFrozen =
        namePath(node.callee)?.join('.') === 'Object.freeze' && value !== undefined && value.type !== 'SpreadElement';
      return isFrozen ? typeOfExpression(value, isFlatObject(value)) : unevaluatedType(node);
    }
    case 'Identifier':
    case 'MemberExpression':
      return namePath(node) === undefined ? unevaluatedType(node) : syntaxNode(node, 'TSTypeQuery', { exprName: node });
    default:
      return node.type === 'Literal' && node.raw === 'null'
        ? syntaxNode(node, 'TSNullKeyword', {})
        : literalType(node, literalValue(node));
  }
}

/**
 * Whether an expression is an object whose values are all literals. `Object.freeze` preserves the
 * literal types of such an object, as `as const` does.
 */
function isFlatObject(node: Expression): boolean {
  return (
    node.type === 'ObjectExpression' &&
    node.properties.every((one) => one.type === 'Property' && literalValue(one.value) !== undefined)
  );
}

/**
 * Builds the type of an object literal. Without `as const`, only its keys are known, and the types
 * of the values are left unevaluated.
 */
function typeOfObject(node: ObjectExpression, isConst: boolean): TSType {
  const members = node.properties.map((member) => {
    if (member.type === 'SpreadElement' || member.computed) return undefined;
    return propertyNode(member.key, isConst ? typeOfExpression(member.value, true) : unevaluatedType(member.value));
  });
  return members.includes(undefined) ? unevaluatedType(node) : syntaxNode(node, 'TSTypeLiteral', { members });
}

function enumMembers({
  id: owner,
  body,
}: TSEnumDeclaration): readonly { readonly key: Spanned; readonly type: TSType }[] {
  const memberValues = new Map<string, EnumValue>();
  const memberNumbers = new Map<string, number>();
  let nextEnumValue: EnumValue = 0;
  return body.members.map((member) => {
    const { id, initializer } = member;
    const value = initializer === null ? nextEnumValue : evaluate(initializer, memberValues);
    const name = id.type === 'Identifier' ? id.name : String(literalValue(id));
    memberValues.set(name, value).set(`${owner.name}.${name}`, value);
    if (typeof value === 'number' && Number.isFinite(value)) memberNumbers.set(name, value);
    nextEnumValue = typeof value === 'number' ? value + 1 : undefined;
    // An initializer that could not be evaluated here may refer to a constant or to another enum.
    const type =
      value === undefined && initializer !== null ? typeOfExpression(initializer, false) : literalType(member, value);
    return { key: id, type: asEnumMemberType(type, { owner, name, numbers: memberNumbers }) };
  });
}

type EnumValue = LiteralValue | undefined;

/**
 * Evaluates the initializer of an enum member: a literal, an earlier member, or arithmetic such as
 * `1 << 3` and `Read | Write`. Returns `undefined` for anything else.
 */
function evaluate(node: Expression, earlier: ReadonlyMap<string, EnumValue>): EnumValue {
  if (node.type === 'ParenthesizedExpression') return evaluate(node.expression, earlier);
  const path = namePath(node);
  if (path !== undefined) return earlier.get(path.join('.'));
  if (node.type !== 'BinaryExpression' || node.left.type === 'PrivateIdentifier') return literalValue(node);
  const [leftOperand, rightOperand] = [evaluate(node.left, earlier), evaluate(node.right, earlier)];
  return typeof leftOperand === 'number' && typeof rightOperand === 'number'
    ? BINARY_OPERATORS[node.operator]?.(leftOperand, rightOperand)
    : undefined;
}

const BINARY_OPERATORS: Readonly<Record<string, (left: number, right: number) => number>> = {
  '<<': (left, right) => left << right,
  '|': (left, right) => left | right,
  '&': (left, right) => left & right,
  '-': (left, right) => left - right,
  '**': (left, right) => left ** right,
  '+': (left, right) => left + right,
  '*': (left, right) => left * right,
};

/** The value of a literal in a type or an expression; `undefined` for other syntax. */
export function literalValue(literal: Expression): LiteralValue | undefined {
  switch (literal.type) {
    case 'Literal':
      return typeof literal.value === 'object' ? undefined : literal.value;
    case 'TemplateLiteral':
      return literal.expressions.length === 0 ? (literal.quasis[0]?.value.cooked ?? undefined) : undefined;
    case 'UnaryExpression': {
      const value =
        literal.operator === '-' && literal.argument.type === 'Literal' ? literal.argument.value : undefined;
      if (typeof value === 'bigint') return -value;
      // Subtracting from 0 avoids `-0`, which TypeScript treats as the same type as `0`.
      return typeof value === 'number' ? 0 - value : undefined;
    }
    default:
      return undefined;
  }
}

function literalType(at: Spanned, value: LiteralValue | undefined): TSType {
  return value === undefined
    ? unevaluatedType(at)
    : syntaxNode(at, 'TSLiteralType', { literal: { type: 'Literal', value } });
}

function propertyNode(key: Spanned, type: TSType): unknown {
  return syntaxNode(key, 'TSPropertySignature', {
    key,
    computed: false,
    optional: false,
    typeAnnotation: { typeAnnotation: type },
  });
}

function unevaluatedType(at: Spanned): TSType {
  return syntaxNode(at, UNEVALUATED_NODE_TYPE, {});
}

function syntaxNode({ start, end }: Spanned, type: string, parts: object): TSType {
  return { type, start, end, isSynthetic: true, ...parts } as Spanned as TSType;
}
