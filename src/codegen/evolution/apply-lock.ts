import { readLayoutField } from '../../rpc/wire/type-layout/layout.ts';
import {
  type AliasModel,
  type Field,
  type FieldList,
  type MethodModel,
  partsOf,
  type RequestModel,
  type ServiceModel,
  type Shape,
  type ShapeBody,
  type TypeModel,
} from '../model.ts';
import { describeService, shapeNames } from './describe-service.ts';
import type { History, ServiceSchema } from './lock-file.ts';
import { ERROR_PLACE, literalName, type Orders, Place } from './orders.ts';
import { reservedField } from './reserved-field.ts';
import { memberKindOf, TypePairs } from './type-pairs.ts';

/** A service with the order of its lock file applied, and the new content for that file. */
export interface LockedService {
  /**
   * A reordered copy of the service. The original is not changed, because services in other files
   * may share its types.
   */
  readonly service: ServiceModel;
  readonly schema: ServiceSchema;
  readonly history: History;
}

/**
 * Schema evolution: reorders a service's fields, literals and union members to match its lock file.
 * Known names keep their order, the positions of removed optional fields stay reserved, and new
 * names come last.
 */
export function applyLock(service: ServiceModel, orders: Orders | undefined): LockedService {
  if (orders === undefined) return { service, schema: describeService(service), history: new Map() };
  return new LockedModel(service, orders).apply();
}

/**
 * Builds the reordered copy of a service. In its methods, `place` is `undefined` inside a type that
 * is not in the lock file.
 */
class LockedModel {
  readonly #service: ServiceModel;
  readonly #orders: Orders;
  readonly #pairs: TypePairs;
  readonly #shapes = new Map<Shape, Shape>();
  /** The copies of each alias, one for each distinct order, keyed by `orderText`. */
  readonly #aliases = new Map<AliasModel, Map<string, AliasModel>>();

  constructor(service: ServiceModel, orders: Orders) {
    this.#service = service;
    this.#orders = orders;
    this.#pairs = new TypePairs(service, orders);
  }

  apply(): LockedService {
    const { methods, error } = this.#service;
    const service = {
      ...this.#service,
      methods: methods.map((one) => this.#method(one)),
      error: error && this.#type(error, ERROR_PLACE),
    };
    const names = shapeNames(service);
    const origins = new Map<string, string>();
    for (const [shape, copy] of this.#shapes) {
      const place = this.#pairs.placeOf(shape);
      if (place !== undefined) origins.set(names.get(copy) ?? copy.name, place.owner);
    }
    const schema = describeService(service);
    return { service, schema, history: this.#orders.historyBeside(schema, origins) };
  }

  #method(method: MethodModel): MethodModel {
    const { name, request, response } = method;
    return {
      ...method,
      request: this.#request(request, Place.ofMessage(name, 'request')),
      response: response && this.#type(response, Place.ofMessage(name, 'response')),
    };
  }

  #request(request: RequestModel, place: Place): RequestModel {
    if (request.kind === 'stream') return { ...request, item: this.#type(request.item, place) };
    const { fields, wire } = this.#fields(request.parameters, place);
    return { kind: 'parameters', parameters: fields, wire };
  }

  #type(type: TypeModel, place: Place | undefined): TypeModel {
    const part = (inner: TypeModel, index = 0): TypeModel => this.#type(inner, place?.part(type.kind, index));
    switch (type.kind) {
      case 'scalar':
        return type;
      case 'literals':
        return { kind: 'literals', values: inOrder(type.values, this.#orders.at(place, 'literals'), literalName) };
      case 'list':
      case 'set':
        return { ...type, item: part(type.item) };
      case 'map':
        return { ...type, key: part(type.key), value: part(type.value, 1) };
      case 'record':
        return { ...type, value: part(type.value) };
      case 'nullable':
      case 'undefinable':
      case 'limited':
        return { ...type, inner: part(type.inner) };
      case 'choice': {
        const members = inOrder(type.members, this.#orders.at(place, 'members'), memberKindOf);
        return { ...type, members: members.map((member) => this.#type(member, place?.member(memberKindOf(member)))) };
      }
      case 'tuple':
        return { ...type, items: type.items.map(part), rest: type.rest && part(type.rest, type.items.length) };
      case 'shape':
        return { kind: 'shape', shape: this.#shape(type.shape) };
      case 'alias':
        return this.#alias(type, place);
    }
  }

  /**
   * Copies an alias. Each use of an alias keeps the order that the lock file has for that use. A
   * new use takes the order of the first use that is in the lock file.
   */
  #alias(alias: AliasModel, place: Place | undefined): AliasModel {
    const known = this.#pairs.hasOrder(alias, place) ? place : this.#pairs.placeOf(alias);
    const copy = { ...alias, target: alias.target && this.#type(alias.target, known) };
    const copies = this.#aliases.get(alias) ?? new Map<string, AliasModel>();
    const order = orderText(copy);
    if (!copies.has(order)) this.#aliases.set(alias, copies.set(order, copy));
    return copies.get(order) ?? copy;
  }

  #shape(shape: Shape): Shape {
    const known = this.#shapes.get(shape);
    if (known !== undefined) return known;
    const copy: Shape = { ...shape, body: undefined };
    this.#shapes.set(shape, copy);
    const body = this.#pairs.bodyOf(shape);
    copy.body = body && this.#body(body, this.#pairs.placeOf(shape));
    return copy;
  }

  #body(body: ShapeBody, place: Place | undefined): ShapeBody {
    // Self-describing values do not depend on positions, so there is no order to preserve.
    if (body.kind === 'anyOf') return { ...body, members: body.members.map((member) => this.#type(member, undefined)) };
    if (body.kind === 'open')
      return { ...body, fields: this.#fields(body.fields, undefined).fields, rest: this.#type(body.rest, undefined) };
    if (body.kind === 'struct') return { kind: 'struct', ...this.#fields(body.fields, place) };
    const { discriminant } = body;
    const variants = inOrder(body.variants, this.#orders.at(place?.field(discriminant), 'variants'), ({ tag }) =>
      literalName(tag),
    );
    return {
      ...body,
      variants: variants.map(({ tag, fields }) => ({
        tag,
        ...this.#fields(fields, place?.variant(discriminant, tag)),
      })),
    };
  }

  #fields(fields: readonly Field[], place: Place | undefined): FieldList {
    const typed = fields.map((field) => ({ ...field, type: this.#type(field.type, place?.field(field.name)) }));
    return { fields: typed, wire: place && this.#wire(typed, place) };
  }

  #wire(fields: readonly Field[], place: Place): readonly Field[] {
    const required = fields.filter((field) => !field.optional);
    const optional = new Map(fields.filter((field) => field.optional).map((field) => [field.name, field]));
    const kept = this.#orders.at(place, 'optional').map((text) => {
      const field = readLayoutField(text);
      const present = optional.get(field.name);
      optional.delete(field.name);
      return present ?? reservedField(field, this.#service.at);
    });
    return [
      ...inOrder(required, this.#orders.at(place, 'required'), ({ name }) => name),
      ...kept,
      ...optional.values(),
    ];
  }
}

/**
 * Sorts items by the position of their names in `names`. The other items follow in their original
 * order.
 */
function inOrder<T>(items: readonly T[], names: readonly string[], nameOf: (item: T) => string): readonly T[] {
  const positions = new Map(names.map((name, index) => [name, index]));
  const positionOf = (item: T): number => positions.get(nameOf(item)) ?? names.length;
  return items.toSorted((a, b) => positionOf(a) - positionOf(b));
}

/**
 * Returns a text that is the same for two copies of a type if their literals and members are in the
 * same order.
 */
function orderText(type: TypeModel): string {
  return type.kind === 'literals'
    ? type.values.map(literalName).join()
    : `${memberKindOf(type)}(${partsOf(type).map(orderText).join()})`;
}
