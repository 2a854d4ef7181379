import {
  type AliasModel,
  type Field,
  type LiteralValue,
  partsOf,
  type ServiceModel,
  type Shape,
  type ShapeBody,
  type TypeModel,
  unwrapAlias,
  type Variant,
  withoutLimits,
} from '../model.ts';
import { shapeNames } from './describe-service.ts';
import { ERROR_PLACE, type Orders, Place } from './orders.ts';

/**
 * Matches the current types of a service with their entries in the lock file. A declared object
 * type is matched by its name or, if it was renamed, by where it is used. An unnamed object type is
 * matched by its use first, because its generated name may contain a position that an edit can
 * change. Aliases have no entries of their own, so they are matched by their uses.
 */
export class TypePairs {
  readonly #service: ServiceModel;
  readonly #orders: Orders;
  readonly #places = new Map<Shape | AliasModel, Place>();
  readonly #names: ReadonlyMap<Shape, string>;
  /** The lock file names that a declared type has matched, which other types must not take. */
  readonly #taken = new Set<string>();
  readonly #visited = new Set<Shape>();
  /**
   * Set during the first pass, in which a use matches only if the lock file has a type of the same
   * name there. A type may have several uses, and this prefers the best match.
   */
  #needsSameName = true;

  constructor(service: ServiceModel, orders: Orders) {
    this.#service = service;
    this.#orders = orders;
    this.#names = shapeNames(service);
    this.#find();
  }

  /**
   * Returns the place in the lock file of an object type, or of the first known use of an alias.
   */
  placeOf(type: Shape | AliasModel): Place | undefined {
    return this.#places.get(type);
  }

  /**
   * Whether the lock file has an order for this type at this place. Objects inside the type are not
   * searched.
   */
  hasOrder(type: TypeModel, place: Place | undefined): boolean {
    if (type.kind === 'literals') return this.#orders.at(place, 'literals').length > 0;
    if (type.kind === 'choice') return this.#orders.at(place, 'members').length > 0;
    return partsOf(type).some((part, index) => this.hasOrder(part, place?.part(type.kind, index)));
  }

  /**
   * Returns the body of a shape. If several fields of a union could serve as its discriminant, the
   * one that the lock file recorded first is used.
   */
  bodyOf(shape: Shape): ShapeBody | undefined {
    const names = this.#orders.at(this.placeOf(shape), 'discriminants');
    return names.flatMap((name) => withDiscriminant(shape, name) ?? [])[0] ?? shape.body;
  }

  #find(): void {
    for (const [shape, name] of this.#names) {
      if (shape.declaration === undefined || !this.#orders.hasType(name)) continue;
      this.#places.set(shape, new Place(name));
      this.#taken.add(name);
    }
    this.#walkService();
    this.#needsSameName = false;
    this.#walkService();
    const used = new Set([...this.#places.values()].map(({ owner }) => owner));
    for (const [shape, name] of this.#names) {
      const owner = [name, `-${name}`].find((one) => this.#orders.hasType(one) && !used.has(one));
      if (this.#places.has(shape) || owner === undefined) continue;
      this.#places.set(shape, new Place(owner));
      this.#walkShape(shape, undefined);
    }
  }

  #walkService(): void {
    this.#visited.clear();
    const { methods, error } = this.#service;
    for (const { name, request, response } of methods) {
      if (request.kind === 'stream') this.#walk(request.item, Place.ofMessage(name, 'request'));
      else this.#walkFields(request.parameters, Place.ofMessage(name, 'request'));
      if (response !== undefined) this.#walk(response, Place.ofMessage(name, 'response'));
    }
    if (error !== undefined) this.#walk(error, ERROR_PLACE);
    // Types that were matched by name may contain other types that are not matched yet.
    for (const shape of this.#names.keys()) this.#walkShape(shape, undefined);
  }

  #walk(type: TypeModel, place: Place): void {
    if (type.kind === 'shape') return this.#walkShape(type.shape, place);
    if (type.kind === 'alias' && !this.#places.has(type) && this.hasOrder(type, place)) this.#places.set(type, place);
    for (const [index, part] of partsOf(type).entries())
      this.#walk(part, type.kind === 'choice' ? place.member(memberKindOf(part)) : place.part(type.kind, index));
  }

  #walkShape(shape: Shape, use: Place | undefined): void {
    if (!this.#places.has(shape)) this.#pairByUse(shape, use);
    const place = this.#places.get(shape);
    if (place === undefined || this.#visited.has(shape)) return;
    this.#visited.add(shape);
    const body = this.bodyOf(shape);
    if (body?.kind === 'struct') this.#walkFields(body.fields, place);
    if (body?.kind === 'union')
      for (const { tag, fields } of body.variants) this.#walkFields(fields, place.variant(body.discriminant, tag));
  }

  #pairByUse(shape: Shape, use: Place | undefined): void {
    const owner = this.#orders
      .at(use, 'types')
      // A part of a computed type keeps the order of its last entry, even if a declared type now
      // has that entry's name.
      .filter((name, index) => !this.#taken.has(name) || (index === 0 && shape.isComputed === true))
      .find((name) => !this.#needsSameName || name.replace(/^-+/u, '') === this.#names.get(shape));
    if (owner !== undefined) this.#places.set(shape, new Place(owner));
  }

  #walkFields(fields: readonly Field[], place: Place): void {
    for (const { name, type } of fields) this.#walk(type, place.field(name));
  }
}

/** Returns the name under which the lock file lists a member of a `choice` union. */
export function memberKindOf(type: TypeModel): string {
  const bare = withoutLimits(type);
  return bare.kind === 'scalar' ? bare.scalar : bare.kind;
}

/**
 * Rebuilds the body of a union with another discriminant. Returns `undefined` if that field does
 * not tell the members apart.
 */
function withDiscriminant({ body, at }: Shape, discriminant: string): ShapeBody | undefined {
  if (body?.kind !== 'union' || discriminant === body.discriminant) return body;
  const variants: Variant[] = [];
  for (const { tag, fields } of body.variants) {
    const field = fields.find(({ name, optional }) => name === discriminant && !optional);
    const type = field && unwrapAlias(field.type);
    if (type?.kind !== 'literals' || type.values.length > 1) return undefined;
    const plain: Field = {
      name: body.discriminant,
      type: { kind: 'literals', values: [tag] },
      optional: false,
      allowsUndefined: false,
      at,
    };
    variants.push({
      tag: type.values[0] as LiteralValue,
      fields: [plain, ...fields.filter((other) => other !== field)],
    });
  }
  const isDistinct = new Set(variants.map(({ tag }) => tag)).size === variants.length;
  return isDistinct ? { kind: 'union', discriminant, variants } : undefined;
}
