import type { LayoutField, LayoutLiteral, LayoutType, LayoutVariant } from '../../codecs/layout/layout.ts';
import { claimName } from '../model/identifiers.ts';
import {
  effectiveLimits,
  type Field,
  type LimitedModel,
  type MethodModel,
  partsOf,
  type ServiceModel,
  type Shape,
  type TypeModel,
  unwrapAlias,
  wireFields,
  withoutLimits,
} from '../model/model.ts';
import { reachableFrom } from '../model/reachable-shapes.ts';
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
  const namesByShape = new Map<Shape, string>();
  const takenNames = new Set<string>();
  for (const shape of shapes)
    if (shape.declaration !== undefined) namesByShape.set(shape, claimName(takenNames, shape.declaration.name));
  for (const shape of shapes)
    if (shape.declaration === undefined) namesByShape.set(shape, claimName(takenNames, shape.name));
  return namesByShape;
}

class ServiceDescriber {
  readonly #service: ServiceModel;
  readonly #shapeNames: ReadonlyMap<Shape, string>;
  readonly #hasLimits: boolean;

  constructor(service: ServiceModel, extra?: 'limits') {
    this.#service = service;
    this.#hasLimits = extra === 'limits';
    this.#shapeNames = shapeNames(service);
  }

  describe(): ServiceSchema {
    const { name, error, methods } = this.#service;
    return {
      name,
      error: error === undefined ? undefined : this.#describeType(error),
      methods: new Map(methods.map((method) => [method.name, this.#describeMethod(method)])),
      types: new Map([...this.#shapeNames].map(([shape, shapeName]) => [shapeName, this.#describeShape(shape)])),
      enums: describeEnums(this.#service, this.#shapeNames),
    };
  }

  #describeMethod({ kind, request, response }: MethodModel): ServiceMethod {
    return {
      kind,
      request:
        request.kind === 'stream'
          ? this.#describeType(request.item)
          : {
              kind: 'struct',
              fields: this.#describeFields(wireFields({ fields: request.parameters, wire: request.wire })),
            },
      response: response === undefined ? undefined : this.#describeType(response),
    };
  }

  #describeType(type: TypeModel): LayoutType {
    const bareType = unwrapAlias(type);
    switch (bareType.kind) {
      case 'scalar':
        return { kind: 'scalar', name: bareType.scalar };
      case 'literals':
        return { kind: 'literals', values: bareType.values };
      case 'tuple':
        return this.#describeTuple(bareType);
      case 'limited':
        return this.#hasLimits ? this.#describeLimited(bareType) : this.#describeType(bareType.inner);
      case 'shape':
        return { kind: 'reference', name: this.#shapeNames.get(bareType.shape) ?? bareType.shape.name };
      default:
        return this.#describeComposite(bareType.kind, partsOf(bareType));
    }
  }

  #describeLimited(type: LimitedModel): LayoutType {
    const limits = effectiveLimits(type).flatMap((layer) => Object.entries(layer) as [string, number | string][]);
    // Patterns are checked last, because they are slow and the length limits reject long text
    // first.
    limits.sort(([a], [b]) => Number(a === 'pattern') - Number(b === 'pattern'));
    const literals = (limit: readonly LayoutLiteral[]): LayoutType[] =>
      limit.map((value) => ({ kind: 'literals', values: [value] }));
    return limits.reduce<LayoutType>(
      (inner, limit) => ({ kind: 'composite', name: 'limit', parts: [inner, ...literals(limit)] }),
      this.#describeType(withoutLimits(type)),
    );
  }

  #describeComposite(name: string, parts: readonly TypeModel[]): LayoutType {
    return { kind: 'composite', name, parts: parts.map((part) => this.#describeType(part)) };
  }

  #describeTuple({ items, rest, required }: Extract<TypeModel, { kind: 'tuple' }>): LayoutType {
    const parts = items.map((item, index) =>
      index < required ? this.#describeType(item) : this.#describeComposite('optional', [item]),
    );
    if (rest !== undefined) parts.push(this.#describeComposite('rest', [rest]));
    return { kind: 'composite', name: 'tuple', parts };
  }

  #describeShape({ body }: Shape): LayoutType {
    if (body?.kind === 'anyOf') return this.#describeComposite('anyOf', body.members);
    if (body?.kind === 'open')
      return {
        kind: 'composite',
        name: 'open',
        parts: [{ kind: 'struct', fields: this.#describeFields(body.fields) }, this.#describeType(body.rest)],
      };
    if (body?.kind !== 'union')
      return { kind: 'struct', fields: body === undefined ? [] : this.#describeFields(wireFields(body)) };
    const variants: LayoutVariant[] = body.variants.map((variant) => ({
      tag: variant.tag,
      fields: this.#describeFields(wireFields(variant)),
    }));
    return { kind: 'union', discriminant: body.discriminant, variants };
  }

  /** Describes fields in wire order: required fields first, then optional ones. */
  #describeFields(fields: readonly Field[]): LayoutField[] {
    const orderedFields = [...fields.filter((field) => !field.optional), ...fields.filter((field) => field.optional)];
    return orderedFields.map((field) => ({
      name: field.name,
      type: field.reserved ?? this.#describeType(field.type),
      optional: field.optional,
      isReserved: field.reserved !== undefined,
    }));
  }
}
