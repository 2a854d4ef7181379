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
} from '../model/model.ts';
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
  readonly #lockedOrders: Orders;
  readonly #lockPlaces = new Map<Shape | AliasModel, Place>();
  readonly #shapeNames: ReadonlyMap<Shape, string>;
  /**
   * The names of the lock file's entries that are already matched with a declared type of the same
   * name. Other types must not be matched with these entries.
   */
  readonly #takenLockNames = new Set<string>();
  readonly #visitedShapes = new Set<Shape>();
  /**
   * Types are matched in two passes, and this is true during the first. In that pass, a type
   * matches an entry only if both its name and its place of use agree. In the second pass, the
   * place is enough. So a type that is used in several places gets its best match.
   */
  #needsSameName = true;

  constructor(service: ServiceModel, orders: Orders) {
    this.#service = service;
    this.#lockedOrders = orders;
    this.#shapeNames = shapeNames(service);
    this.#findPlaces();
  }

  placeOf(type: Shape | AliasModel): Place | undefined {
    return this.#lockPlaces.get(type);
  }

  /**
   * Whether the lock file records an order of literals or union members for this type at this
   * place. The fields of nested objects are not searched.
   */
  hasOrder(type: TypeModel, place: Place | undefined): boolean {
    if (type.kind === 'literals') return this.#lockedOrders.at(place, 'literals').length > 0;
    if (type.kind === 'choice') return this.#lockedOrders.at(place, 'members').length > 0;
    return partsOf(type).some((part, index) => this.hasOrder(part, place?.part(type.kind, index)));
  }

  /**
   * Returns the body of a shape. If several fields of a union could serve as its discriminant, the
   * one that the lock file recorded first is used.
   */
  bodyOf(shape: Shape): ShapeBody | undefined {
    const discriminantNames = this.#lockedOrders.at(this.placeOf(shape), 'discriminants');
    return discriminantNames.flatMap((name) => withDiscriminant(shape, name) ?? [])[0] ?? shape.body;
  }

  #findPlaces(): void {
    for (const [shape, name] of this.#shapeNames) {
      if (shape.declaration === undefined || !this.#lockedOrders.hasType(name)) continue;
      this.#lockPlaces.set(shape, new Place(name));
      this.#takenLockNames.add(name);
    }
    this.#walkService();
    this.#needsSameName = false;
    this.#walkService();
    const usedOwners = new Set([...this.#lockPlaces.values()].map(({ owner }) => owner));
    for (const [shape, name] of this.#shapeNames) {
      const ownerName = [name, `-${name}`].find((one) => this.#lockedOrders.hasType(one) && !usedOwners.has(one));
      if (this.#lockPlaces.has(shape) || ownerName === undefined) continue;
      this.#lockPlaces.set(shape, new Place(ownerName));
      this.#walkShape(shape, undefined);
    }
  }

  #walkService(): void {
    this.#visitedShapes.clear();
    const { methods, error } = this.#service;
    for (const { name, request, response } of methods) {
      if (request.kind === 'stream') this.#walkType(request.item, Place.ofMessage(name, 'request'));
      else this.#walkFields(request.parameters, Place.ofMessage(name, 'request'));
      if (response !== undefined) this.#walkType(response, Place.ofMessage(name, 'response'));
    }
    if (error !== undefined) this.#walkType(error, ERROR_PLACE);
    // Types that were matched by name may contain other types that are not matched yet.
    for (const shape of this.#shapeNames.keys()) this.#walkShape(shape, undefined);
  }

  #walkType(type: TypeModel, place: Place): void {
    if (type.kind === 'shape') return this.#walkShape(type.shape, place);
    if (type.kind === 'alias' && !this.#lockPlaces.has(type) && this.hasOrder(type, place))
      this.#lockPlaces.set(type, place);
    for (const [index, part] of partsOf(type).entries())
      this.#walkType(part, type.kind === 'choice' ? place.member(memberKindOf(part)) : place.part(type.kind, index));
  }

  #walkShape(shape: Shape, use: Place | undefined): void {
    if (!this.#lockPlaces.has(shape)) this.#pairByUse(shape, use);
    const place = this.#lockPlaces.get(shape);
    if (place === undefined || this.#visitedShapes.has(shape)) return;
    this.#visitedShapes.add(shape);
    const body = this.bodyOf(shape);
    if (body?.kind === 'struct') this.#walkFields(body.fields, place);
    if (body?.kind === 'union')
      for (const { tag, fields } of body.variants) this.#walkFields(fields, place.variant(body.discriminant, tag));
  }

  #pairByUse(shape: Shape, use: Place | undefined): void {
    const ownerName = this.#lockedOrders
      .at(use, 'types')
      // Skip the entries that a declared type has taken by name. The exception is an unnamed type
      // inside a type that the compiler has evaluated. It keeps the latest entry for this place,
      // and so its order, even if a declared type now has that entry's name.
      .filter((name, index) => !this.#takenLockNames.has(name) || (index === 0 && shape.isComputed === true))
      .find((name) => !this.#needsSameName || name.replace(/^-+/u, '') === this.#shapeNames.get(shape));
    if (ownerName !== undefined) this.#lockPlaces.set(shape, new Place(ownerName));
  }

  #walkFields(fields: readonly Field[], place: Place): void {
    for (const { name, type } of fields) this.#walkType(type, place.field(name));
  }
}

/** Returns the name under which the lock file lists a member of a `choice` union. */
export function memberKindOf(type: TypeModel): string {
  const unwrappedType = withoutLimits(type);
  return unwrappedType.kind === 'scalar' ? unwrappedType.scalar : unwrappedType.kind;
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
    const tagField: Field = {
      name: body.discriminant,
      type: { kind: 'literals', values: [tag] },
      optional: false,
      allowsUndefined: false,
      at,
    };
    variants.push({
      tag: type.values[0] as LiteralValue,
      fields: [tagField, ...fields.filter((other) => other !== field)],
    });
  }
  const hasDistinctTags = new Set(variants.map(({ tag }) => tag)).size === variants.length;
  return hasDistinctTags ? { kind: 'union', discriminant, variants } : undefined;
}
