import type { TSInterfaceDeclaration, TSTypeAliasDeclaration } from 'oxc-parser';
import { type Declaration, docCommentBefore, rangeOf, type Spanned } from '../definition-files.ts';
import { nameOfTypes, type TypeModel } from '../model.ts';
import { checkStrayTags, checkTags, withLimits } from './doc-tags.ts';
import { lowerFields, lowerRecord } from './lower-object.ts';
import type { Naming, TypeLowering, TypePlace } from './lower-type.ts';

/** Lowers declared types: each once, and a generic one once for each list of type arguments. */
export class NamedTypes {
  readonly #lowering: TypeLowering;
  /** By declaration and arguments; `'reading'` marks an alias whose right side is being read. */
  readonly #instances = new Map<Declaration, Map<string, TypeModel | 'reading' | undefined>>();

  constructor(lowering: TypeLowering) {
    this.#lowering = lowering;
  }

  /** Returns the type that a declaration stands for with these type arguments; `node` is where it is used. */
  instantiate(
    declaration: Declaration,
    typeArguments: readonly TypeModel[],
    { node, place }: { readonly node: Spanned; readonly place: TypePlace },
  ): TypeModel | undefined {
    const { keys, diagnostics } = this.#lowering;
    const instances = this.#instances.get(declaration) ?? new Map<string, TypeModel | 'reading' | undefined>();
    this.#instances.set(declaration, instances);
    const key = typeArguments.map((type) => keys.keyOf(type)).join(' ');
    const known = instances.get(key);
    const { name } = declaration;
    if (known === 'reading') {
      const hint = 'put the reference into a property of an interface, or use Json for any JSON value';
      diagnostics.report(rangeOf(declaration.file, declaration.node.id), `'${name}' circularly references itself`, hint);
      return undefined;
    }
    if (instances.has(key)) return known;
    if (keys.deepest(typeArguments) >= MAX_DEPTH || instances.size >= MAX_INSTANCES) {
      const message = `'${name}' references itself with ever larger type arguments`;
      return this.#lowering.refuse(node, place, { message, hint: 'use the same type arguments as in its declaration' });
    }
    if (instances.size === 0) checkStrayTags(this.#lowering, declaration);
    instances.set(key, 'reading');
    const type = this.#read(declaration, typeArguments);
    instances.set(key, type);
    return type;
  }

  #read(declaration: Declaration, typeArguments: readonly TypeModel[]): TypeModel | undefined {
    const { node, file, statementStart, name } = declaration;
    const isGeneric = typeArguments.length > 0;
    const naming: Naming = {
      declaration,
      name: isGeneric ? `${name}Of${nameOfTypes(typeArguments)}` : name,
      expression: isGeneric ? { parts: typeArguments, declaration, text: (parts) => `${name}<${parts.join(', ')}>` } : undefined,
    };
    const environment = new Map(parametersOf(declaration).map((parameter, index) => [parameter.name.name, typeArguments[index]]));
    const place: TypePlace = { file, inlineName: naming.name, environment, naming };
    const { tags } = docCommentBefore(file, statementStart);
    checkTags(this.#lowering, { file, tags, place: node.type === 'TSTypeAliasDeclaration' ? 'alias' : 'declaration' });
    if (node.type === 'TSInterfaceDeclaration') return this.#interface(node, place, naming);
    const target = withLimits(this.#lowering, this.#lowering.lower(node.typeAnnotation, place), { file, tags });
    return target === undefined || isNamedBy(target, naming) ? target : aliasOf(naming, target);
  }

  #interface(node: TSInterfaceDeclaration, place: TypePlace, naming: Naming): TypeModel | undefined {
    if (!node.body.body.some((member) => member.type === 'TSIndexSignature')) {
      return this.#lowering.createShape(node, place, {
        expression: { parts: [] },
        read: () => ({ kind: 'struct', fields: lowerFields(this.#lowering, node, place) }),
      });
    }
    if (node.extends.length > 0) {
      const message = 'an interface with an index signature cannot extend another interface';
      return this.#lowering.refuse(node.id, place, {
        message,
        hint: "move the index signature into a property: 'more: Record<string, T>'",
      });
    }
    const target = lowerRecord(this.#lowering, node.body.body, place);
    return target === undefined ? undefined : aliasOf(naming, target);
  }
}

function aliasOf({ declaration, expression }: Naming, target: TypeModel): TypeModel {
  return { kind: 'alias', declaration, expression, target };
}

/** Whether a type already has the name of its alias. Only object types, and unions and intersections of them, take it. */
function isNamedBy(type: TypeModel, { declaration, expression }: Naming): boolean {
  return (
    type.kind === 'shape' && (expression === undefined ? type.shape.declaration === declaration : type.shape.expression === expression)
  );
}

/** The type parameters of a declaration. */
export function parametersOf({ node }: Declaration): NonNullable<TSTypeAliasDeclaration['typeParameters']>['params'] {
  return node.typeParameters?.params ?? [];
}

/** Whether other modules can import a declaration under its own name. */
export function isExported({ exported, file, name }: Declaration): boolean {
  const clause = file.reexports.get(name);
  return exported || (clause !== undefined && clause.specifier === undefined && clause.name === name);
}

/** Type arguments nested deeper than this grow with every use. */
const MAX_DEPTH = 16;

/** A generic type with more different arguments than this is taken to be endless. */
const MAX_INSTANCES = 10_000;
