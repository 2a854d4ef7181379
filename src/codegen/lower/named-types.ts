import type { TSType, TSTypeAliasDeclaration } from 'oxc-parser';
import { findOrAdd } from '../../base/util/lists.ts';
import { toPascalCase } from '../model/identifiers.ts';
import { nameOfTypes, type Shape, type ShapeBody, type TypeModel, unwrapAlias } from '../model/model.ts';
import { type Constant, type Declaration, rangeOf } from '../sources/definition-files.ts';
import { docCommentBefore } from '../sources/doc-comments.ts';
import { checkStrayTags, checkTags } from './doc-tags.ts';
import { typeOfConstant, typeOfEnum, typeOfEnumObject, UNEVALUATED_NODE_TYPE } from './lower-constant.ts';
import { withLimits } from './lower-limits.ts';
import { lowerObject } from './lower-object.ts';
import { membersOf } from './lower-union.ts';
import type { Lowering } from './lowering.ts';
import { REFUSED_SYNTAX, type TypeRefusal } from './refusals.ts';
import { isObjectType } from './shapes.ts';
import type { Naming, TypeAt, TypePlace } from './type-place.ts';

/** One instantiation of a declared type: the declaration with one list of type arguments. */
interface Instantiation {
  readonly place: TypePlace & { readonly naming: Naming };
  isRead: boolean;
  /** The lowered type; `undefined` if it was refused or is still being lowered. */
  target?: TypeModel | undefined;
  /**
   * For an alias that contains itself, the shape that represents it. Only shapes can be recursive.
   */
  recursive?: Extract<TypeModel, { kind: 'shape' }>;
}

/** Lowers declared types: each once, and a generic one once for each list of type arguments. */
export class NamedTypes {
  readonly #lowering: Lowering;
  readonly #instances = new Map<Declaration, Map<string, Instantiation>>();
  readonly #unfinishedShapes = new Set<Shape>();
  readonly #valueTypes = new Map<Constant | Declaration, TypeModel | undefined>();

  constructor(lowering: Lowering) {
    this.#lowering = lowering;
  }

  /**
   * Returns the type that a declaration defines for these type arguments. `at` is the reference to
   * the declaration, where errors are reported.
   */
  instantiate(declaration: Declaration, typeArguments: readonly TypeModel[], at: TypeAt): TypeModel | undefined {
    const { keys } = this.#lowering;
    const instances = findOrAdd(this.#instances, declaration, () => new Map());
    const key = typeArguments.map((type) => keys.keyOf(type)).join(' ');
    const knownInstance = instances.get(key);
    if (knownInstance !== undefined)
      return knownInstance.isRead ? typeOfInstance(knownInstance) : this.#recursiveTypeOf(knownInstance);
    if (keys.deepest(typeArguments) >= MAX_ARGUMENT_DEPTH || instances.size >= MAX_INSTANTIATIONS) {
      const message = `'${declaration.name}' references itself with ever larger type arguments`;
      return this.#lowering.refuse(at.node, at.place, {
        message,
        hint: 'use the same type arguments as in its declaration',
      });
    }
    if (instances.size === 0) checkStrayTags(this.#lowering, declaration);
    const instance: Instantiation = { place: placeOf(declaration, typeArguments), isRead: false };
    instances.set(key, instance);
    instance.target = this.#readDeclaration(declaration, instance.place);
    instance.isRead = true;
    if (instance.recursive !== undefined) this.#finishRecursiveAlias(instance, instance.recursive.shape);
    return typeOfInstance(instance);
  }

  typeOfValue(value: Constant | Declaration, at: TypeAt): TypeModel | undefined {
    this.#lowering.requireUntypedCodec();
    const { node, scope } = value;
    const typeSyntax = node.type === 'TSEnumDeclaration' ? typeOfEnumObject(node) : typeOfConstant(value as Constant);
    if ((typeSyntax.type as string) === UNEVALUATED_NODE_TYPE)
      return this.#lowering.refuse(at.node, at.place, REFUSED_SYNTAX[UNEVALUATED_NODE_TYPE] as TypeRefusal);
    const inlineName = toPascalCase((node.id as { readonly name: string }).name);
    return findOrAdd(this.#valueTypes, value, () => this.#lowering.lower(typeSyntax, { scope, inlineName }));
  }

  #readDeclaration({ node, file, statementStart }: Declaration, place: Instantiation['place']): TypeModel | undefined {
    const { tags } = docCommentBefore(file, statementStart);
    checkTags(this.#lowering, { file, tags, place: node.type === 'TSTypeAliasDeclaration' ? 'alias' : 'declaration' });
    if (node.type === 'TSEnumDeclaration') this.#lowering.requireUntypedCodec();
    const lowerSyntax = (syntax: TSType): TypeModel | undefined =>
      withLimits(this.#lowering, this.#lowering.lower(syntax, place), { file, tags });
    const targetType =
      node.type === 'TSInterfaceDeclaration'
        ? lowerObject(this.#lowering, node, { place, expression: { parts: [] } })
        : lowerSyntax(node.type === 'TSEnumDeclaration' ? typeOfEnum(node) : node.typeAnnotation);
    return targetType === undefined || isNamedBy(targetType, place.naming)
      ? targetType
      : aliasOf(place.naming, targetType);
  }

  #recursiveTypeOf(instance: Instantiation): TypeModel {
    const { place } = instance;
    const { shapes } = this.#lowering;
    const readBody = (): ShapeBody => {
      const { target } = instance;
      if (!instance.isRead) this.#refuseCycle(place);
      if (target === undefined) return { kind: 'anyOf', members: [] };
      const unwrappedType = unwrapAlias(target);
      return (
        (unwrappedType.kind === 'shape' ? shapes.bodyOf(unwrappedType.shape) : undefined) ?? {
          kind: 'anyOf',
          members: [unwrappedType],
        }
      );
    };
    const readMembers = (): readonly TypeModel[] => {
      if (!instance.isRead) this.#refuseCycle(place);
      return instance.target === undefined ? [] : [instance.target];
    };
    this.#lowering.requireUntypedCodec();
    instance.recursive ??= shapes.create(
      { node: place.naming.declaration.node, place },
      { expression: { parts: [] }, read: readBody, members: readMembers },
    );
    instance.recursive.shape.isMixed = true;
    this.#unfinishedShapes.add(instance.recursive.shape);
    return instance.recursive;
  }

  /**
   * Completes a recursive alias after it has been lowered. It may contain itself, as in
   * `type A = string | A[]`, but it is refused if it is one of its own members, as in
   * `type A = string | A`.
   */
  #finishRecursiveAlias(instance: Instantiation, shape: Shape): void {
    const types = new Set(instance.target === undefined ? [] : [instance.target]);
    for (const type of types) {
      for (const member of membersOf(type).map(unwrapAlias)) {
        if (member.kind !== 'shape' || member.shape.isMixed !== true) continue;
        if (member.shape === shape) instance.target = this.#refuseCycle(instance.place);
        else if (!this.#unfinishedShapes.has(member.shape))
          for (const innerMember of this.#lowering.shapes.membersOf(member.shape) ?? []) types.add(innerMember);
      }
    }
    this.#unfinishedShapes.delete(shape);
    shape.isMixed = instance.target === undefined || !isObjectType(instance.target);
  }

  #refuseCycle({ naming: { declaration } }: Instantiation['place']): undefined {
    const { name, file, node } = declaration;
    const hint = 'put the reference into an array or a property';
    this.#lowering.diagnostics.report(rangeOf(file, node.id), `'${name}' circularly references itself`, hint);
  }
}

function typeOfInstance({ target, recursive }: Instantiation): TypeModel | undefined {
  return target && (recursive ?? target);
}

function placeOf(declaration: Declaration, typeArguments: readonly TypeModel[]): Instantiation['place'] {
  const { scope, name } = declaration;
  const isGeneric = typeArguments.length > 0;
  const naming: Naming = {
    declaration,
    name: isGeneric ? `${name}Of${nameOfTypes(typeArguments)}` : name,
    expression: isGeneric
      ? { parts: typeArguments, declaration, text: (parts) => `${name}<${parts.join(', ')}>` }
      : undefined,
  };
  const typeBindings = new Map(
    parametersOf(declaration).map((parameter, index) => [parameter.name.name, typeArguments[index]]),
  );
  return { scope, inlineName: naming.name, environment: typeBindings, naming };
}

function aliasOf({ declaration, expression }: Naming, target: TypeModel): TypeModel {
  return { kind: 'alias', declaration, expression, target };
}

/**
 * Whether a lowered type already carries the name of its declaration, and so needs no alias around
 * it. Only shapes, such as object types and their unions and intersections, take that name.
 */
function isNamedBy(type: TypeModel, { declaration, expression }: Naming): boolean {
  return (
    type.kind === 'shape' &&
    (expression === undefined ? type.shape.declaration === declaration : type.shape.expression === expression)
  );
}

/** The type parameters of a declaration. */
export function parametersOf({ node }: Declaration): NonNullable<TSTypeAliasDeclaration['typeParameters']>['params'] {
  return node.type === 'TSEnumDeclaration' ? [] : (node.typeParameters?.params ?? []);
}

/**
 * Type arguments that are nested this deep are assumed to grow without end, as in a generic type
 * that refers to itself with a larger argument.
 */
const MAX_ARGUMENT_DEPTH = 16;

/** A generic type with more instantiations than this is assumed to expand without end. */
const MAX_INSTANTIATIONS = 10_000;
