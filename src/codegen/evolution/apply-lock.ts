import { ANY_OBJECT, type LayoutField, type LayoutType, layoutLiteralText, resolveReference } from '../../layout/layout.ts';
import type { SourceRange } from '../diagnostic.ts';
import {
  type AliasModel,
  type Field,
  type FieldList,
  type LiteralValue,
  type MethodModel,
  partsOf,
  type RequestModel,
  type Scalar,
  type ServiceModel,
  type Shape,
  type ShapeBody,
  type TypeModel,
  unwrapAlias,
  type Variant,
} from '../model.ts';
import { type ServiceMethod, type ServiceSchema, shapeNames } from './lock-file.ts';
import { removedName } from './removed-layouts.ts';

/**
 * The service with the layout of its lock file: existing fields keep their places, those of removed optional fields stay reserved, and new
 * fields come last. Returns a copy, because services of other files may share the types.
 */
export function applyLock(service: ServiceModel, locked: ServiceSchema | undefined): ServiceModel {
  return locked === undefined ? service : new LockedModel(service, locked).service();
}

class LockedModel {
  readonly #service: ServiceModel;
  readonly #locked: ServiceSchema;
  readonly #pairs: Pairs;
  readonly #shapes = new Map<Shape, Shape>();
  readonly #aliases = new Map<AliasModel, AliasModel>();

  constructor(service: ServiceModel, locked: ServiceSchema) {
    this.#service = service;
    this.#locked = locked;
    this.#pairs = new TypePairs(service, locked).find();
  }

  service(): ServiceModel {
    const { methods, error } = this.#service;
    return {
      ...this.#service,
      methods: methods.map((method) => this.#method(method, this.#locked.methods.get(method.name))),
      error: error === undefined ? undefined : this.#type(error, this.#locked.error),
    };
  }

  #method(method: MethodModel, locked: ServiceMethod | undefined): MethodModel {
    const { response } = method;
    return {
      ...method,
      request: this.#request(method.request, locked?.request),
      response: response === undefined ? undefined : this.#type(response, locked?.response),
    };
  }

  #request(request: RequestModel, locked: LayoutType | undefined): RequestModel {
    if (request.kind === 'stream') return { ...request, item: this.#type(request.item, locked) };
    const { fields, wire } = this.#fields({ fields: request.parameters }, locked?.kind === 'struct' ? locked.fields : undefined);
    return { kind: 'parameters', parameters: fields, wire };
  }

  #type(type: TypeModel, locked: LayoutType | undefined): TypeModel {
    switch (type.kind) {
      case 'scalar':
        return type;
      case 'literals':
        return { kind: 'literals', values: this.#literals(type.values, locked) };
      case 'list':
      case 'set':
        return { ...type, item: this.#type(type.item, partOf(locked, type.kind, 0)) };
      case 'map':
        return { ...type, key: this.#type(type.key, partOf(locked, 'map', 0)), value: this.#type(type.value, partOf(locked, 'map', 1)) };
      case 'record':
        return { ...type, value: this.#type(type.value, partOf(locked, 'record', 0)) };
      case 'nullable':
      case 'undefinable':
        return { ...type, inner: this.#type(type.inner, partOf(locked, type.kind, 0)) };
      case 'limited':
        return { ...type, inner: this.#type(type.inner, locked) };
      case 'choice':
        return { ...type, members: this.#choice(type.members, locked) };
      case 'tuple': {
        const items = type.items.map((item, index) => this.#type(item, tuplePart(locked, index)));
        return { ...type, items, rest: type.rest && this.#type(type.rest, tuplePart(locked, items.length)) };
      }
      case 'shape':
        return { kind: 'shape', shape: this.#shape(type.shape) };
      case 'alias':
        return this.#alias(type, this.#pairs.get(type) ?? locked);
    }
  }

  /** An alias has the same target wherever it is used, so the first use that the lock file knows decides. */
  #alias(alias: AliasModel, locked: LayoutType | undefined): AliasModel {
    const known = this.#aliases.get(alias);
    if (known !== undefined) return known;
    const copy: AliasModel = { ...alias, target: undefined };
    this.#aliases.set(alias, copy);
    copy.target = alias.target && this.#type(alias.target, locked);
    return copy;
  }

  #shape(shape: Shape): Shape {
    const known = this.#shapes.get(shape);
    if (known !== undefined) return known;
    const copy: Shape = { ...shape, body: undefined };
    this.#shapes.set(shape, copy);
    const locked = this.#pairs.get(shape);
    const body = withLockedDiscriminant(shape, locked);
    copy.body = body && this.#body(body, locked);
    return copy;
  }

  #body(body: ShapeBody, locked: LayoutType | undefined): ShapeBody {
    // Values that describe themselves have no order to keep.
    if (body.kind === 'anyOf') return { ...body, members: body.members.map((member) => this.#type(member, undefined)) };
    if (body.kind === 'open') return { ...body, fields: this.#fields(body, undefined).fields, rest: this.#type(body.rest, undefined) };
    if (body.kind === 'struct') return { kind: 'struct', ...this.#fields(body, locked?.kind === 'struct' ? locked.fields : undefined) };
    const lockedVariants = locked?.kind === 'union' ? locked.variants : [];
    const places = lockedVariants.map(({ tag }) => layoutLiteralText(tag));
    const variants: Variant[] = inPlaces(body.variants, places, ({ tag }) => layoutLiteralText(tag)).map((variant) => {
      const lockedVariant = lockedVariants.find(({ tag }) => tag === variant.tag);
      return { tag: variant.tag, ...this.#fields(variant, lockedVariant?.fields) };
    });
    return { ...body, variants };
  }

  #fields({ fields }: FieldList, locked: readonly LayoutField[] | undefined): FieldList {
    const typed = fields.map((field) => ({ ...field, type: this.#type(field.type, typeOfField(locked, field.name)) }));
    return { fields: typed, wire: locked === undefined ? undefined : this.#wire(typed, locked) };
  }

  #wire(fields: readonly Field[], locked: readonly LayoutField[]): readonly Field[] {
    const places = locked.filter((field) => !field.optional).map(({ name }) => name);
    const required = inPlaces(
      fields.filter((field) => !field.optional),
      places,
      ({ name }) => name,
    );
    const optional = new Map(fields.filter((field) => field.optional).map((field) => [field.name, field]));
    const kept = locked
      .filter((field) => field.optional)
      .map((field) => {
        const present = optional.get(field.name);
        optional.delete(field.name);
        return present ?? reservedField(field, this.#service.at);
      });
    return [...required, ...kept, ...optional.values()];
  }

  #literals(values: readonly LiteralValue[], locked: LayoutType | undefined): readonly LiteralValue[] {
    const places = locked?.kind === 'literals' ? locked.values.map(layoutLiteralText) : [];
    return inPlaces(values, places, layoutLiteralText);
  }

  #choice(members: readonly TypeModel[], locked: LayoutType | undefined): readonly TypeModel[] {
    const places = membersOf(locked).map(outerKind);
    return inPlaces(members, places, outerKindOfModel).map((member) => this.#type(member, lockedMember(locked, member)));
  }
}

/** Where several fields could tell the members of a union apart, the one in the lock file does, wherever it stands now. */
function withLockedDiscriminant({ body, at }: Shape, locked: LayoutType | undefined): ShapeBody | undefined {
  if (body?.kind !== 'union' || locked?.kind !== 'union' || locked.discriminant === body.discriminant) return body;
  const variants: Variant[] = [];
  for (const { tag, fields } of body.variants) {
    const field = fields.find(({ name, optional }) => name === locked.discriminant && !optional);
    const type = field && unwrapAlias(field.type);
    if (type?.kind !== 'literals' || type.values.length > 1) return body;
    const plain: Field = {
      name: body.discriminant,
      type: { kind: 'literals', values: [tag] },
      optional: false,
      allowsUndefined: false,
      at,
    };
    variants.push({ tag: type.values[0] as LiteralValue, fields: [plain, ...fields.filter((other) => other !== field)] });
  }
  const isDistinct = new Set(variants.map(({ tag }) => tag)).size === variants.length;
  return isDistinct ? { kind: 'union', discriminant: locked.discriminant, variants } : body;
}

/** Items with a place come first, in the order of the places. The others follow in their own order. */
function inPlaces<T>(items: readonly T[], places: readonly string[], keyOf: (item: T) => string): readonly T[] {
  const place = (item: T): number => {
    const index = places.indexOf(keyOf(item));
    return index === -1 ? Number.POSITIVE_INFINITY : index;
  };
  const known = items.filter((item) => place(item) !== Number.POSITIVE_INFINITY).sort((a, b) => place(a) - place(b));
  return [...known, ...items.filter((item) => place(item) === Number.POSITIVE_INFINITY)];
}

function typeOfField(locked: readonly LayoutField[] | undefined, name: string): LayoutType | undefined {
  return locked?.find((field) => field.name === name)?.type;
}

function partOf(locked: LayoutType | undefined, name: string, index: number): LayoutType | undefined {
  return locked?.kind === 'composite' && locked.name === name ? locked.parts[index] : undefined;
}

/** An item of a tuple, without the mark of an optional or rest item. */
function tuplePart(locked: LayoutType | undefined, index: number): LayoutType | undefined {
  const part = partOf(locked, 'tuple', index);
  return part?.kind === 'composite' && (part.name === 'optional' || part.name === 'rest') ? part.parts[0] : part;
}

function membersOf(locked: LayoutType | undefined): readonly LayoutType[] {
  return locked?.kind === 'composite' && locked.name === 'choice' ? locked.parts : [];
}

function lockedMember(locked: LayoutType | undefined, member: TypeModel): LayoutType | undefined {
  const kind = outerKindOfModel(member);
  return membersOf(locked).find((part) => outerKind(part) === kind);
}

/** What tells the members of a choice apart: each is of another kind. */
function outerKind(type: LayoutType): string {
  switch (type.kind) {
    case 'scalar':
    case 'composite':
      return type.name;
    default:
      return type.kind === 'reference' ? 'shape' : type.kind;
  }
}

function outerKindOfModel(type: TypeModel): string {
  if (type.kind === 'alias') return type.target === undefined ? '' : outerKindOfModel(type.target);
  if (type.kind === 'limited') return outerKindOfModel(type.inner);
  return type.kind === 'scalar' ? type.scalar : type.kind;
}

/** What the lock file has for the object types and aliases of a service. */
type Pairs = ReadonlyMap<Shape | AliasModel, LayoutType>;

/**
 * Finds the types of a service in its lock file. A declared object type is found by its name, or if it was renamed by where it is used. For
 * other object types the use comes first, because their names are made up and may contain a position. Aliases are not in the lock file,
 * only their uses.
 */
class TypePairs {
  readonly #service: ServiceModel;
  readonly #locked: ServiceSchema;
  readonly #pairs = new Map<Shape | AliasModel, LayoutType>();
  readonly #names: ReadonlyMap<Shape, string>;
  /** Names that belong to a declared type, so that no other type can take them. */
  readonly #taken = new Set<string>();
  readonly #visited = new Set<Shape>();
  /** A type may have several uses. At first only those count that have its name too. */
  #needsSameName = true;

  constructor(service: ServiceModel, locked: ServiceSchema) {
    this.#service = service;
    this.#locked = locked;
    this.#names = shapeNames(service);
  }

  find(): Pairs {
    for (const [shape, name] of this.#names) {
      const type = this.#locked.types.get(name);
      if (shape.declaration === undefined || type === undefined) continue;
      this.#pairs.set(shape, type);
      this.#taken.add(name);
    }
    this.#walkService();
    this.#needsSameName = false;
    this.#walkService();
    const used = new Set(this.#pairs.values());
    for (const [shape, name] of this.#names) {
      const type = this.#locked.types.get(name) ?? this.#locked.types.get(removedName(name));
      if (this.#pairs.has(shape) || type === undefined || used.has(type)) continue;
      this.#pairs.set(shape, type);
      this.#walkShape(shape, undefined);
    }
    return this.#pairs;
  }

  #walkService(): void {
    this.#visited.clear();
    const { methods, error } = this.#service;
    for (const { name, request, response } of methods) {
      const method = this.#locked.methods.get(name);
      if (method === undefined) continue;
      if (request.kind === 'stream') this.#walk(request.item, method.request);
      else if (method.request.kind === 'struct') this.#walkFields({ fields: request.parameters }, method.request.fields);
      if (response !== undefined) this.#walk(response, method.response);
    }
    if (error !== undefined) this.#walk(error, this.#locked.error);
    // Types that were found by name can lead to others.
    for (const shape of this.#names.keys()) this.#walkShape(shape, undefined);
  }

  #walk(type: TypeModel, locked: LayoutType | undefined): void {
    if (locked === undefined) return;
    if (type.kind === 'shape') return this.#walkShape(type.shape, locked);
    if (type.kind === 'alias' && !this.#pairs.has(type) && outerKind(locked) === outerKindOfModel(type)) this.#pairs.set(type, locked);
    partsOf(type).forEach((part, index) => {
      if (type.kind === 'alias' || type.kind === 'limited') this.#walk(part, locked);
      else if (type.kind === 'choice') this.#walk(part, lockedMember(locked, part));
      else if (type.kind === 'tuple') this.#walk(part, tuplePart(locked, index));
      else if (locked.kind === 'composite') this.#walk(part, locked.parts[index]);
    });
  }

  #walkShape(shape: Shape, locked: LayoutType | undefined): void {
    if (locked?.kind === 'reference' && !this.#pairs.has(shape) && !this.#taken.has(locked.name)) {
      const type = resolveReference(locked, this.#locked.types);
      if (type !== undefined && (!this.#needsSameName || locked.name === this.#names.get(shape))) this.#pairs.set(shape, type);
    }
    const paired = this.#pairs.get(shape);
    if (paired === undefined || this.#visited.has(shape)) return;
    this.#visited.add(shape);
    const body = withLockedDiscriminant(shape, paired);
    if (body?.kind === 'struct' && paired.kind === 'struct') return this.#walkFields(body, paired.fields);
    if (body?.kind !== 'union' || paired.kind !== 'union') return;
    for (const variant of body.variants) {
      const other = paired.variants.find(({ tag }) => tag === variant.tag);
      if (other !== undefined) this.#walkFields(variant, other.fields);
    }
  }

  #walkFields({ fields }: FieldList, locked: readonly LayoutField[]): void {
    for (const field of fields) this.#walk(field.type, locked.find(({ name }) => name === field.name)?.type);
  }
}

/** The field that keeps the place of a removed one. It keeps the type, because old programs still send the field. */
function reservedField(locked: LayoutField, at: SourceRange): Field {
  const reserved = withoutReferences(locked.type);
  return { name: locked.name, type: skippedType(reserved), optional: true, allowsUndefined: true, at, reserved };
}

/** Objects are skipped by their length, so their types need not be kept. */
function withoutReferences(type: LayoutType): LayoutType {
  if (type.kind === 'reference' || type.kind === 'struct' || type.kind === 'union') return { kind: 'scalar', name: ANY_OBJECT };
  return type.kind === 'composite' ? { ...type, parts: type.parts.map(withoutReferences) } : type;
}

/** A type whose reader skips the same bytes. An object begins with its length, as bytes do. */
function skippedType(type: LayoutType): TypeModel {
  switch (type.kind) {
    case 'scalar':
      return { kind: 'scalar', scalar: type.name === ANY_OBJECT ? 'bytes' : (type.name as Scalar) };
    case 'literals':
      return { kind: 'literals', values: type.values };
    case 'composite':
      return skippedComposite(type.name, type.parts);
    default:
      return { kind: 'scalar', scalar: 'bytes' };
  }
}

function skippedComposite(name: string, parts: readonly LayoutType[]): TypeModel {
  const models = parts.map(skippedType);
  const [first = NOTHING, second = NOTHING] = models;
  switch (name) {
    case 'list':
      return { kind: 'list', item: first, readonly: false };
    case 'set':
      return { kind: 'list', item: first, readonly: false };
    case 'map':
      return { kind: 'map', key: first, value: second };
    case 'record':
      return { kind: 'record', value: first };
    case 'tuple':
      return skippedTuple(parts);
    case 'choice':
      return { kind: 'choice', members: models };
    case 'undefinable':
      return { kind: 'undefinable', inner: first };
    default:
      return { kind: 'nullable', inner: first };
  }
}

function skippedTuple(parts: readonly LayoutType[]): TypeModel {
  const unmarked = (part: LayoutType): TypeModel =>
    skippedType(part.kind === 'composite' && (part.name === 'optional' || part.name === 'rest') ? (part.parts[0] ?? part) : part);
  const isMarked = (part: LayoutType, mark: string): boolean => part.kind === 'composite' && part.name === mark;
  const items = parts.filter((part) => !isMarked(part, 'rest'));
  const rest = parts.find((part) => isMarked(part, 'rest'));
  return {
    kind: 'tuple',
    items: items.map(unmarked),
    rest: rest === undefined ? undefined : unmarked(rest),
    required: items.filter((part) => !isMarked(part, 'optional')).length,
  };
}

const NOTHING: TypeModel = { kind: 'scalar', scalar: 'null' };
