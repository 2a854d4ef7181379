import type { LayoutField, LayoutLiteral, LayoutType, LayoutVariant } from '../../rpc/wire/type-layout/layout.ts';
import {
  effectiveLimits,
  type Field,
  type LimitedModel,
  type MethodModel,
  partsOf,
  reachableFrom,
  type ServiceModel,
  type Shape,
  type TypeModel,
  unwrapAlias,
  wireFields,
  withoutLimits,
} from '../model.ts';
import { claimName } from '../type-text.ts';
import { describeEnums } from './enums.ts';
import type { ServiceMethod, ServiceSchema } from './lock-file.ts';

/** Converts the model of a service to its layout: the schema of its messages on the wire. */
export function describeService(service: ServiceModel): ServiceSchema {
  return new ServiceDescriber(service).describe();
}

/**
 * Returns the layouts of a service's shapes including their limits, as in
 * `limit(T,"maxLength",20)`. These layouts are only used to check values at run time.
 */
export function describeWithLimits(service: ServiceModel): ServiceSchema['types'] {
  return new ServiceDescriber(service, 'limits').describe().types;
}

/**
 * Assigns a unique name to each object and union of a service. Declared types choose first, and a
 * name that is already taken gets a number.
 */
export function shapeNames(service: ServiceModel): ReadonlyMap<Shape, string> {
  const { shapes } = reachableFrom(service);
  const names = new Map<Shape, string>();
  const taken = new Set<string>();
  for (const shape of shapes)
    if (shape.declaration !== undefined) names.set(shape, claimName(taken, shape.declaration.name));
  for (const shape of shapes) if (shape.declaration === undefined) names.set(shape, claimName(taken, shape.name));
  return names;
}

class ServiceDescriber {
  readonly #service: ServiceModel;
  readonly #names: ReadonlyMap<Shape, string>;
  readonly #hasLimits: boolean;

  constructor(service: ServiceModel, extra?: 'limits') {
    this.#service = service;
    this.#hasLimits = extra === 'limits';
    this.#names = shapeNames(service);
  }

  describe(): ServiceSchema {
    const { name, error, methods } = this.#service;
    return {
      name,
      error: error === undefined ? undefined : this.#type(error),
      methods: new Map(methods.map((method) => [method.name, this.#method(method)])),
      types: new Map([...this.#names].map(([shape, shapeName]) => [shapeName, this.#shape(shape)])),
      enums: describeEnums(this.#service, this.#names),
    };
  }

  #method({ kind, request, response }: MethodModel): ServiceMethod {
    return {
      kind,
      request:
        request.kind === 'stream'
          ? this.#type(request.item)
          : { kind: 'struct', fields: this.#fields(wireFields({ fields: request.parameters, wire: request.wire })) },
      response: response === undefined ? undefined : this.#type(response),
    };
  }

  #type(type: TypeModel): LayoutType {
    const bare = unwrapAlias(type);
    switch (bare.kind) {
      case 'scalar':
        return { kind: 'scalar', name: bare.scalar };
      case 'literals':
        return { kind: 'literals', values: bare.values };
      case 'tuple':
        return this.#tuple(bare);
      case 'limited':
        return this.#hasLimits ? this.#limited(bare) : this.#type(bare.inner);
      case 'shape':
        return { kind: 'reference', name: this.#names.get(bare.shape) ?? bare.shape.name };
      default:
        return this.#composite(bare.kind, partsOf(bare));
    }
  }

  #limited(type: LimitedModel): LayoutType {
    const limits = effectiveLimits(type).flatMap((layer) => Object.entries(layer) as [string, number | string][]);
    // Patterns are checked last, because they are slow and the length limits reject long text
    // first.
    limits.sort(([a], [b]) => Number(a === 'pattern') - Number(b === 'pattern'));
    const literals = (limit: readonly LayoutLiteral[]): LayoutType[] =>
      limit.map((value) => ({ kind: 'literals', values: [value] }));
    return limits.reduce<LayoutType>(
      (inner, limit) => ({ kind: 'composite', name: 'limit', parts: [inner, ...literals(limit)] }),
      this.#type(withoutLimits(type)),
    );
  }

  #composite(name: string, parts: readonly TypeModel[]): LayoutType {
    return { kind: 'composite', name, parts: parts.map((part) => this.#type(part)) };
  }

  #tuple({ items, rest, required }: Extract<TypeModel, { kind: 'tuple' }>): LayoutType {
    const parts = items.map((item, index) =>
      index < required ? this.#type(item) : this.#composite('optional', [item]),
    );
    if (rest !== undefined) parts.push(this.#composite('rest', [rest]));
    return { kind: 'composite', name: 'tuple', parts };
  }

  #shape({ body }: Shape): LayoutType {
    if (body?.kind === 'anyOf') return this.#composite('anyOf', body.members);
    if (body?.kind === 'open')
      return {
        kind: 'composite',
        name: 'open',
        parts: [{ kind: 'struct', fields: this.#fields(body.fields) }, this.#type(body.rest)],
      };
    if (body?.kind !== 'union')
      return { kind: 'struct', fields: body === undefined ? [] : this.#fields(wireFields(body)) };
    const variants: LayoutVariant[] = body.variants.map((variant) => ({
      tag: variant.tag,
      fields: this.#fields(wireFields(variant)),
    }));
    return { kind: 'union', discriminant: body.discriminant, variants };
  }

  /** Describes fields in wire order: required fields first, then optional ones. */
  #fields(fields: readonly Field[]): LayoutField[] {
    const ordered = [...fields.filter((field) => !field.optional), ...fields.filter((field) => field.optional)];
    return ordered.map((field) => ({
      name: field.name,
      type: field.reserved ?? this.#type(field.type),
      optional: field.optional,
      isReserved: field.reserved !== undefined,
    }));
  }
}
