import { rangeOf } from '../definition-files.ts';
import { withLimits } from '../lower/lower-limits.ts';
import { optionality } from '../lower/lower-object.ts';
import { templateOf } from '../lower/lower-template.ts';
import type { TypeAt, TypeLowering, TypePlace } from '../lower/lower-type.ts';
import { describedUnion, UNDEFINED, unionOf } from '../lower/lower-union.ts';
import type { TypeRefusal } from '../lower/refusals.ts';
import { isObjectType, type ObjectType, objectBody, type Selection } from '../lower/shapes.ts';
import { type Field, type ShapeBody, scalar, type TypeModel, unwrapAlias } from '../model.ts';
import { toPascalCase } from '../type-text.ts';
import type { PathStep, Provenance } from './provenance.ts';
import { nameOf, type Site, userRangeOf } from './sites.ts';
import {
  isNever,
  MAX_NODES,
  type PropertyNode,
  TOO_LARGE,
  type TypeGraph,
  type TypeNode,
  type UnsendableNode,
  wrappersOf,
} from './type-graph.ts';

/**
 * A type that the TypeScript compiler has evaluated: its structure, and the sources it comes from.
 */
export interface EvaluatedType {
  readonly graph: TypeGraph;
  readonly provenance: Provenance;
}

/**
 * Converts a type that the compiler has evaluated to the generator's model. A type that occurs at
 * several property paths is lowered separately for each path, because the lock file may record a
 * different order for each. Only the types within one recursive cycle are shared.
 */
export function lowerEvaluated(lowering: TypeLowering, evaluated: EvaluatedType, site: Site): TypeModel | undefined {
  lowering.requireUntypedCodec();
  return new EvaluatedTypeLowering(lowering, evaluated, site).lowerRoot();
}

/** Returns the refusal for a value that cannot be sent, at a path such as `Product.price`. */
export function cannotBeSent(path: string, { reason, hint }: UnsendableNode): TypeRefusal {
  return { message: `'${path}' cannot be sent: it ${reason}`, hint };
}

/** The position of a node within the evaluated type. */
interface Position {
  readonly place: TypePlace;
  readonly path: readonly PathStep[];
  /**
   * Set inside a recursive type: the node at which the cycle was entered, and the models of the
   * cycle's types by their rank in the graph.
   */
  readonly cycle?: { readonly entry: TypeNode; readonly types: Map<number, RecursiveType> };
}

interface RecursiveType {
  isRead: boolean;
  target?: TypeModel | undefined;
  /**
   * The placeholder shape for a type that contains itself without an object in between. It is
   * needed because only shapes can be recursive.
   */
  placeholder?: Extract<TypeModel, { kind: 'shape' }>;
}

class EvaluatedTypeLowering {
  readonly #lowering: TypeLowering;
  readonly #graph: TypeGraph;
  readonly #provenance: Provenance;
  readonly #site: Site;
  #count = 0;

  constructor(lowering: TypeLowering, { graph, provenance }: EvaluatedType, site: Site) {
    this.#lowering = lowering;
    this.#graph = graph;
    this.#provenance = provenance;
    this.#site = site;
  }

  lowerRoot(): TypeModel | undefined {
    const type = this.#lower(this.#graph.root, { place: { ...this.#site.place, isComputed: true }, path: [] });
    if (type !== undefined) this.#compareWithSources(type, []);
    return type;
  }

  #lower(node: TypeNode, position: Position): TypeModel | undefined {
    const graph = this.#graph;
    if (node.kind === 'nullable' || node.kind === 'undefinable' || !graph.contains(node, node))
      return this.#body(node, position);
    const cycle =
      position.cycle && graph.contains(node, position.cycle.entry)
        ? position.cycle
        : { entry: node, types: new Map<number, RecursiveType>() };
    let type = cycle.types.get(graph.rankOf(node));
    if (type === undefined) {
      type = { isRead: false };
      cycle.types.set(graph.rankOf(node), type);
      type.target = this.#body(node, { ...position, cycle });
      type.isRead = true;
      if (type.placeholder && type.target) type.placeholder.shape.isMixed = !isObjectType(type.target);
    }
    if (type.isRead) return type.target && (type.placeholder ?? type.target);
    type.placeholder ??= this.#createPlaceholder(type, position);
    return type.placeholder;
  }

  #createPlaceholder(type: RecursiveType, position: Position): Extract<TypeModel, { kind: 'shape' }> {
    const { shapes } = this.#lowering;
    const members = (): readonly TypeModel[] => (type.target === undefined ? [] : [type.target]);
    const read = (): ShapeBody =>
      (type.target?.kind === 'shape' ? shapes.bodyOf(type.target.shape) : undefined) ?? {
        kind: 'anyOf',
        members: members(),
      };
    const placeholder = shapes.create(this.#at(position), { expression: { parts: [] }, read, members });
    placeholder.shape.isMixed = true;
    return placeholder;
  }

  #body(node: TypeNode, position: Position): TypeModel | undefined {
    if (node.kind === 'scalar') return node.type;
    if (node.kind === 'literals') return this.#literals(node, position);
    if (node.kind === 'unsendable') return this.#refuse(node, position.path);
    if (++this.#count > MAX_MODELS) return this.#refuse(TOO_LARGE, []);
    if (node.kind === 'object') return this.#object(node, position);
    if (isNever(node)) return describedUnion(this.#lowering, [], this.#at(position));
    const nodes = node.kind === 'union' ? this.#graph.membersOf(node) : node.parts;
    const parts = nodes.map((part, index) =>
      this.#lower(part, within(position, SUFFIXES[node.kind]?.[index] ?? index + 1)),
    );
    return parts.includes(undefined) ? undefined : this.#compose(node, parts as readonly TypeModel[], position);
  }

  #compose(node: TypeNode, parts: readonly TypeModel[], position: Position): TypeModel | undefined {
    const [first, second] = parts as readonly [TypeModel, TypeModel];
    switch (node.kind) {
      case 'list':
      case 'set':
        return { kind: node.kind, item: first, readonly: false };
      case 'map':
        return { kind: 'map', key: first, value: second };
      case 'record':
        return { kind: 'record', value: first };
      case 'tuple': {
        const { required, hasRest } = node;
        const items = parts
          .slice(0, hasRest ? -1 : undefined)
          .map((item, index) => optionality(item, index >= required).type);
        return { kind: 'tuple', items, rest: hasRest ? parts.at(-1) : undefined, required };
      }
      case 'template':
        return templateOf(node.texts, parts) ?? this.#refuse(BAD_TEMPLATE, position.path);
      default:
        return unionOf(this.#lowering, [...parts, ...nullishMembersOf(node)], this.#at(position));
    }
  }

  /**
   * Lowers a union of literals. If they belong to a numeric enum, the enum's declaration is lowered
   * too, so that the lock file records the names of the numbers.
   */
  #literals({ values, owner }: Extract<TypeNode, { kind: 'literals' }>, position: Position): TypeModel | undefined {
    const members = values.map((value): TypeModel => ({ kind: 'literals', values: [value] }));
    const target = unionOf(this.#lowering, members, this.#at(position));
    if (owner === undefined) return target;
    const { node, scope, name } = owner;
    const whole = this.#lowering.lowerName(
      { node: node.id, path: [node.id.name], args: [] },
      { scope, inlineName: name },
    );
    return whole && target && { kind: 'alias', declaration: owner, target };
  }

  #object(node: Extract<TypeNode, { kind: 'object' }>, position: Position): TypeModel {
    const properties = node.properties();
    const siblings = new Set(properties.map(({ name }) => name));
    if (properties.length === 0 && position.path.length > 0)
      this.#warn(
        `'${this.#nameOf(position.path)}' has the type '{}', so none of its content is sent`,
        "use 'unknown' for any JSON value",
      );
    // Numeric property names may come from an enum, whose names the lock file must then record.
    const numbers = [...siblings].filter((name) => String(Number(name)) === name).map(Number);
    if (numbers.length > 0) this.#compareWithSources({ kind: 'literals', values: numbers }, position.path);
    const fields = new Map<PropertyNode, Field | undefined>();
    let rest: TypeModel | undefined;
    const select = (selection?: Selection): ObjectType => {
      const kept = properties.filter(({ name }) => selection?.keeps(name, true) ?? true);
      for (const property of kept)
        if (!fields.has(property)) fields.set(property, this.#field({ property, siblings }, position));
      rest ??= node.parts[0] && this.#lower(node.parts[0], within(position, 'Value'));
      if (rest !== undefined) this.#compareWithSources(rest, position.path);
      return { fields: kept.flatMap((property) => fields.get(property) ?? []), rest };
    };
    return this.#lowering.shapes.create(this.#at(position), {
      expression: { parts: [] },
      read: () => objectBody(select()),
      select,
    });
  }

  #field(step: PathStep, outer: Position): Field | undefined {
    const { name, optional, declared, type: node } = step.property;
    const preserved = declared?.annotation && this.#provenance.mayReplace(node) ? 'nothing' : step.property.preserved;
    const position = { ...within(outer, toPascalCase(name)), path: [...outer.path, step] };
    if (isNever(node)) return this.#refuse(NO_VALUE, position.path);
    let type = preserved === 'type' ? this.#asDeclared(step.property, position) : this.#lower(node, position);
    if (declared && preserved !== 'nothing')
      type = withLimits(this.#lowering, type, { file: declared.scope.file, tags: declared.limits });
    if (type === undefined) return undefined;
    if (preserved !== 'type') this.#compareWithSources(type, position.path);
    const at = rangeOf(this.#site.place.scope.file, this.#site.node);
    return { name, ...optionality(type, optional), allowsUndefined: optional, at, doc: this.#provenance.docOf(step) };
  }

  /**
   * Lowers a property from its declaration instead of the compiler's type, because the compiler
   * drops sized numbers such as `int32` and the limits on aliases.
   */
  #asDeclared({ declared, type: node }: PropertyNode, position: Position): TypeModel | undefined {
    const type =
      declared?.annotation &&
      this.#lowering.lower(declared.annotation, { scope: declared.scope, inlineName: position.place.inlineName });
    return type && unionOf(this.#lowering, [withoutNullish(type), ...nullishMembersOf(node)], this.#at(position));
  }

  #compareWithSources(type: TypeModel, path: readonly PathStep[]): void {
    const { lost, enums } = this.#provenance.compare(type, path);
    for (const model of enums) this.#lowering.recordEnum(model);
    if (lost.length === 0) return;
    const message = `'${this.#nameOf(path)}' is not checked for ${lost.map((limit) => `'${limit}'`).join(', ')}, which TypeScript does not carry into this type`;
    const key = path[0]?.property.name;
    this.#warn(
      message,
      key === undefined ? 'write the resulting type' : `declare the property again: Omit<…, '${key}'> & { ${key}: … }`,
    );
  }

  #warn(message: string, hint: string): void {
    this.#lowering.diagnostics.warn(userRangeOf(this.#site), message, hint);
  }

  #refuse(node: UnsendableNode, path: readonly PathStep[]): undefined {
    const refusal = cannotBeSent(this.#nameOf(node === TOO_LARGE ? path.slice(0, 2) : path), node);
    return this.#lowering.refuseAt(userRangeOf(this.#site), { ...refusal, checker: 'mayHelp' });
  }

  #nameOf(path: readonly PathStep[]): string {
    return [nameOf(this.#site), ...path.map(({ property }) => property.name)].join('.');
  }

  #at({ place }: Position): TypeAt {
    return { node: this.#site.node, place };
  }
}

function within(position: Position, suffix: string | number): Position {
  const { scope, inlineName } = position.place;
  return { ...position, place: { scope, inlineName: `${inlineName}${suffix}`, isComputed: true } };
}

function nullishMembersOf(node: TypeNode): readonly TypeModel[] {
  return wrappersOf(node).map((kind) => (kind === 'nullable' ? scalar('null') : UNDEFINED));
}

function withoutNullish(type: TypeModel): TypeModel {
  const bare = unwrapAlias(type);
  return bare.kind === 'nullable' || bare.kind === 'undefinable' ? withoutNullish(bare.inner) : type;
}

/**
 * The suffixes for naming the inline parts of each kind of type. Parts of other kinds are numbered.
 */
const SUFFIXES: Readonly<Partial<Record<TypeNode['kind'], readonly string[]>>> = {
  list: ['Item'],
  set: ['Item'],
  map: ['Key', 'Value'],
  record: ['Value'],
  nullable: [''],
  undefinable: [''],
};

/**
 * The maximum number of types to lower. It exceeds `MAX_NODES`, because a node is lowered once for
 * each path that leads to it.
 */
const MAX_MODELS = 4 * MAX_NODES;

const NO_VALUE: UnsendableNode = {
  kind: 'unsendable',
  reason: "has the type 'never'",
  hint: 'leave it out with Pick or Omit',
};
const BAD_TEMPLATE: UnsendableNode = {
  kind: 'unsendable',
  reason: 'has a template literal type without a pattern',
  hint: 'use string',
};
