import type { TSType, TSTypeAliasDeclaration } from 'oxc-parser';
import { type Constant, type Declaration, rangeOf } from '../definition-files.ts';
import { docCommentBefore } from '../doc-comments.ts';
import { nameOfTypes, type Shape, type ShapeBody, type TypeModel, unwrapAlias } from '../model.ts';
import { toPascalCase } from '../type-text.ts';
import { checkStrayTags, checkTags } from './doc-tags.ts';
import { typeOfConstant, typeOfEnum, typeOfEnumObject, UNEVALUATED } from './lower-constant.ts';
import { withLimits } from './lower-limits.ts';
import { lowerObject } from './lower-object.ts';
import type { Naming, TypeAt, TypeLowering, TypePlace } from './lower-type.ts';
import { membersOf } from './lower-union.ts';
import { REFUSED_SYNTAX, type Refusal } from './refusals.ts';
import { isObjectType } from './shapes.ts';

/** A declared type with one list of type arguments. */
interface Instance {
  readonly place: TypePlace & { readonly naming: Naming };
  isRead: boolean;
  /** What the declaration stands for; `undefined` if it was refused. */
  target?: TypeModel | undefined;
  /** For an alias that contains itself: the shape that stands for it, because only a shape can. */
  recursive?: Extract<TypeModel, { kind: 'shape' }>;
}

/** Lowers declared types: each once, and a generic one once for each list of type arguments. */
export class NamedTypes {
  readonly #lowering: TypeLowering;
  /** By declaration and arguments. */
  readonly #instances = new Map<Declaration, Map<string, Instance>>();
  /** The shapes of recursive aliases that are still being read. */
  readonly #open = new Set<Shape>();
  readonly #values = new Map<Constant | Declaration, TypeModel | undefined>();

  constructor(lowering: TypeLowering) {
    this.#lowering = lowering;
  }

  /**
   * Returns the type that a declaration stands for with these type arguments; `at` is where it is
   * used.
   */
  instantiate(declaration: Declaration, typeArguments: readonly TypeModel[], at: TypeAt): TypeModel | undefined {
    const { keys } = this.#lowering;
    const instances = this.#instances.get(declaration) ?? new Map<string, Instance>();
    this.#instances.set(declaration, instances);
    const key = typeArguments.map((type) => keys.keyOf(type)).join(' ');
    const known = instances.get(key);
    if (known !== undefined) return known.isRead ? typeOfInstance(known) : this.#recursive(known);
    if (keys.deepest(typeArguments) >= MAX_DEPTH || instances.size >= MAX_INSTANCES) {
      const message = `'${declaration.name}' references itself with ever larger type arguments`;
      return this.#lowering.refuse(at.node, at.place, {
        message,
        hint: 'use the same type arguments as in its declaration',
      });
    }
    if (instances.size === 0) checkStrayTags(this.#lowering, declaration);
    const instance: Instance = { place: placeOf(declaration, typeArguments), isRead: false };
    instances.set(key, instance);
    instance.target = this.#read(declaration, instance.place);
    instance.isRead = true;
    if (instance.recursive !== undefined) this.#closeCircle(instance, instance.recursive.shape);
    return typeOfInstance(instance);
  }

  /** Returns the type of a constant, or of the object with the members of an enum. */
  typeOfValue(value: Constant | Declaration, at: TypeAt): TypeModel | undefined {
    this.#lowering.needsCompiler();
    const { node, scope } = value;
    const syntax = node.type === 'TSEnumDeclaration' ? typeOfEnumObject(node) : typeOfConstant(value as Constant);
    if ((syntax.type as string) === UNEVALUATED)
      return this.#lowering.refuse(at.node, at.place, REFUSED_SYNTAX[UNEVALUATED] as Refusal);
    const inlineName = toPascalCase((node.id as { readonly name: string }).name);
    if (!this.#values.has(value)) this.#values.set(value, this.#lowering.lower(syntax, { scope, inlineName }));
    return this.#values.get(value);
  }

  #read({ node, file, statementStart }: Declaration, place: Instance['place']): TypeModel | undefined {
    const { tags } = docCommentBefore(file, statementStart);
    checkTags(this.#lowering, { file, tags, place: node.type === 'TSTypeAliasDeclaration' ? 'alias' : 'declaration' });
    if (node.type === 'TSEnumDeclaration') this.#lowering.needsCompiler();
    const lower = (syntax: TSType): TypeModel | undefined =>
      withLimits(this.#lowering, this.#lowering.lower(syntax, place), { file, tags });
    const target =
      node.type === 'TSInterfaceDeclaration'
        ? lowerObject(this.#lowering, node, { place, expression: { parts: [] } })
        : lower(node.type === 'TSEnumDeclaration' ? typeOfEnum(node) : node.typeAnnotation);
    return target === undefined || isNamedBy(target, place.naming) ? target : aliasOf(place.naming, target);
  }

  /** For an alias that is needed while it is being read. */
  #recursive(instance: Instance): TypeModel {
    const { place } = instance;
    const { shapes } = this.#lowering;
    const read = (): ShapeBody => {
      const { target } = instance;
      if (!instance.isRead) this.#refuseCircle(place);
      if (target === undefined) return { kind: 'anyOf', members: [] };
      const bare = unwrapAlias(target);
      return (bare.kind === 'shape' ? shapes.bodyOf(bare.shape) : undefined) ?? { kind: 'anyOf', members: [bare] };
    };
    const members = (): readonly TypeModel[] => {
      if (!instance.isRead) this.#refuseCircle(place);
      return instance.target === undefined ? [] : [instance.target];
    };
    this.#lowering.needsCompiler();
    instance.recursive ??= shapes.create(
      { node: place.naming.declaration.node, place },
      { expression: { parts: [] }, read, members },
    );
    instance.recursive.shape.isMixed = true;
    this.#open.add(instance.recursive.shape);
    return instance.recursive;
  }

  /** An alias may contain itself, but not be one of its own members. */
  #closeCircle(instance: Instance, shape: Shape): void {
    const types = new Set(instance.target === undefined ? [] : [instance.target]);
    for (const type of types) {
      for (const member of membersOf(type).map(unwrapAlias)) {
        if (member.kind !== 'shape' || member.shape.isMixed !== true) continue;
        if (member.shape === shape) instance.target = this.#refuseCircle(instance.place);
        else if (!this.#open.has(member.shape))
          for (const inner of this.#lowering.shapes.membersOf(member.shape) ?? []) types.add(inner);
      }
    }
    this.#open.delete(shape);
    shape.isMixed = instance.target === undefined || !isObjectType(instance.target);
  }

  #refuseCircle({ naming: { declaration } }: Instance['place']): undefined {
    const { name, file, node } = declaration;
    const hint = 'put the reference into an array or a property';
    this.#lowering.diagnostics.report(rangeOf(file, node.id), `'${name}' circularly references itself`, hint);
  }
}

function typeOfInstance({ target, recursive }: Instance): TypeModel | undefined {
  return target && (recursive ?? target);
}

function placeOf(declaration: Declaration, typeArguments: readonly TypeModel[]): Instance['place'] {
  const { scope, name } = declaration;
  const isGeneric = typeArguments.length > 0;
  const naming: Naming = {
    declaration,
    name: isGeneric ? `${name}Of${nameOfTypes(typeArguments)}` : name,
    expression: isGeneric
      ? { parts: typeArguments, declaration, text: (parts) => `${name}<${parts.join(', ')}>` }
      : undefined,
  };
  const environment = new Map(
    parametersOf(declaration).map((parameter, index) => [parameter.name.name, typeArguments[index]]),
  );
  return { scope, inlineName: naming.name, environment, naming };
}

function aliasOf({ declaration, expression }: Naming, target: TypeModel): TypeModel {
  return { kind: 'alias', declaration, expression, target };
}

/**
 * Whether a type already has the name of its alias. Only object types, and unions and intersections
 * of them, take it.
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

/** Type arguments nested deeper than this grow with every use. */
const MAX_DEPTH = 16;

/** A generic type with more different arguments than this is taken to be endless. */
const MAX_INSTANCES = 10_000;
