import { ERROR_CODES } from '../../base/errors/codes.ts';
import { isTypedArrayName, type TypedArrayName } from '../../rpc/wire/type-layout/typed-array-names.ts';
import type { Declaration } from '../definition-files.ts';
import { DOC_TAG_PATTERN, docCommentBefore } from '../doc-comments.ts';
import { claimName } from '../identifiers.ts';
import { INTEGER_RANGES } from '../integer-ranges.ts';
import { isKnownTag } from '../lower/doc-tags.ts';
import {
  type AliasModel,
  type Field,
  type LimitedModel,
  type Limits,
  type LiteralValue,
  limitsOf,
  MAX_PATTERN_LENGTH,
  type MethodModel,
  type Scalar,
  type ServiceModel,
  type Shape,
  shapesIn,
  type TupleModel,
  type TypeModel,
  type UploadModel,
  uploadOf,
  withoutLimits,
} from '../model.ts';
import { AS_DEFINED, bodyText, typeText } from '../type-text.ts';
import { integerPattern } from './integer-pattern.ts';
import { ServiceNames } from './names.ts';

/**
 * Describes services as an OpenAPI 3.1 document, the way a gateway of `rpcnet/http` serves them.
 * Requests and responses are JSON, and response streams are server-sent events. A method that takes
 * a stream of bytes is described as a file upload. Methods that take any other stream are left out.
 */
export function emitOpenapi(unsorted: readonly ServiceModel[]): string {
  const services = [...unsorted].sort((a, b) => (a.name < b.name ? -1 : 1));
  const schemas = new Schemas();
  const paths: Record<string, JsonSchema> = {};
  for (const service of services) {
    const { folder } = new ServiceNames(service);
    for (const method of service.methods) {
      const path = `/${folder}/${method.name}`;
      if (method.request.kind === 'stream') {
        const { name, item: type } = method.request;
        const upload = uploadOf(method.request) ?? { parameters: [], stream: { name, type } };
        if (isBytes(upload.stream.type))
          paths[path] = { post: { ...operationOf(service, method, schemas), ...uploadRequestOf(upload, schemas) } };
        continue;
      }
      const { parameters } = method.request;
      const operation = operationOf(service, method, schemas);
      const postOperation = {
        ...operation,
        requestBody: { required: true, content: { 'application/json': { schema: schemas.ofFields(parameters) } } },
      };
      const overridesForGet = {
        operationId: `${operation.operationId}.get`,
        parameters: parameters.map((one) => queryParameter(one, schemas)),
      };
      paths[path] = method.safe
        ? { get: { ...operation, ...overridesForGet }, post: postOperation }
        : { post: postOperation };
    }
  }
  const document = {
    openapi: '3.1.0',
    // This marker tells later runs that they may overwrite the file.
    'x-generated-by': 'rpcnet-gen',
    info: {
      title: services.map(({ name }) => name).join(', '),
      version: '1.0.0',
      description: NON_FINITE_NUMBERS_NOTE,
    },
    paths,
    components: { schemas: schemas.components },
  };
  return `${JSON.stringify(document, undefined, 2)}\n`;
}

/**
 * A JSON schema, or another part of the document. Keys with the value `undefined` are not written.
 */
type JsonSchema = Readonly<Record<string, unknown>>;

function operationOf(
  service: ServiceModel,
  method: MethodModel,
  schemas: Schemas,
): JsonSchema & { readonly operationId: string } {
  const { response, kind } = method;
  const schema = response && schemas.of(response);
  const baseErrorSchema = { $ref: '#/components/schemas/RpcError' };
  // `allOf` is used because OpenAPI client generators drop keywords next to a `$ref`.
  const error = service.error
    ? { allOf: [baseErrorSchema, { type: 'object', properties: { details: schemas.of(service.error) } }] }
    : baseErrorSchema;
  const successResponse =
    kind === 'serverStreaming' || kind === 'bidirectional'
      ? { 200: eventStreamOf(schema ?? { type: 'null' }) }
      : schema && { 200: { description: 'The response', content: { 'application/json': { schema } } } };
  return {
    operationId: `${service.name}.${method.name}`,
    tags: [service.name],
    ...descriptionOf(method.doc),
    responses: {
      ...(successResponse ?? { 204: { description: 'Done' } }),
      default: { description: 'An error', content: { 'application/json': { schema: error } } },
    },
  };
}

/**
 * Describes the request of a file upload. No query parameter is marked as required, because the
 * caller may send it in a multipart form instead.
 */
function uploadRequestOf(
  { parameters, stream }: Pick<UploadModel, 'parameters'> & { readonly stream: Pick<Field, 'name'> },
  schemas: Schemas,
): JsonSchema {
  const fileSchema = { type: 'string', format: 'binary' };
  const fieldsSchema = schemas.ofFields(parameters) as {
    readonly properties: JsonSchema;
    readonly required?: readonly string[];
  };
  const { properties, required = [] } = fieldsSchema;
  const formSchema = {
    ...fieldsSchema,
    properties: { ...properties, [stream.name]: fileSchema },
    required: [...required, stream.name],
  };
  const requiredNote = required.length === 0 ? '' : ` Required either way: ${required.join(', ')}.`;
  return {
    parameters: parameters.map((one) => ({ ...queryParameter(one, schemas), required: false })),
    requestBody: {
      description: `The file, with the other parameters in the query; or a form with those parameters and then the file.${requiredNote}`,
      required: true,
      content: { 'application/octet-stream': { schema: fileSchema }, 'multipart/form-data': { schema: formSchema } },
    },
  };
}

function isBytes(type: TypeModel): boolean {
  const bareType = withoutLimits(type);
  return bareType.kind === 'scalar' && bareType.scalar === 'bytes';
}

/**
 * Describes a response of server-sent events. `schema` can only describe the whole body, so a
 * single event is described by `x-itemSchema`, the extension form of OpenAPI 3.2's `itemSchema`.
 */
function eventStreamOf(item: JsonSchema): JsonSchema {
  const dataSchema = { type: 'string', contentMediaType: 'application/json' };
  const eventSchema = (name: string, contentSchema: JsonSchema): JsonSchema => ({
    type: 'object',
    properties: { event: { const: name }, data: { ...dataSchema, contentSchema } },
    required: name === 'message' ? ['data'] : ['event', 'data'],
  });
  const eventSchemas = [
    eventSchema('message', item),
    eventSchema('end', { type: 'object' }),
    eventSchema('error', { $ref: '#/components/schemas/RpcError' }),
  ];
  return {
    description: 'Server-sent events: one for each item, with JSON as its data. The last event is `end` or `error`.',
    content: { 'text/event-stream': { schema: { type: 'string' }, 'x-itemSchema': { oneOf: eventSchemas } } },
  };
}

/**
 * Describes a query parameter. A scalar is written as plain text, a list of scalars as a repeated
 * parameter, and any other value as JSON.
 */
function queryParameter(field: Field, schemas: Schemas): JsonSchema {
  const { name, type, optional, doc = [] } = field;
  const bareType = withoutNull(type);
  const isScalarOrScalarList = isScalar(
    bareType.kind === 'list' || bareType.kind === 'set' ? withoutNull(bareType.item) : bareType,
  );
  const schema = schemas.of(type);
  const schemaOrContent = isScalarOrScalarList ? { schema } : { content: { 'application/json': { schema } } };
  return { name, in: 'query', required: !optional, ...descriptionOf(doc), ...schemaOrContent };
}

function withoutNull(type: TypeModel): TypeModel {
  const bareType = withoutLimits(type);
  return bareType.kind === 'nullable' || bareType.kind === 'undefinable' ? withoutNull(bareType.inner) : bareType;
}

function isScalar(type: TypeModel): boolean {
  return (
    type.kind === 'literals' || (type.kind === 'scalar' && type.scalar !== 'json' && !isTypedArrayName(type.scalar))
  );
}

/**
 * Converts types to JSON schemas. Named types become entries in `components`, and are referenced.
 */
class Schemas {
  readonly components: Record<string, JsonSchema> = { RpcError: RPC_ERROR_SCHEMA };
  readonly #componentNames = new Map<Declaration | string, string>();
  readonly #takenNames = new Set(Object.keys(this.components));

  of(type: TypeModel): JsonSchema {
    switch (type.kind) {
      case 'scalar':
        return this.#scalarSchemaOf(type.scalar);
      case 'literals':
        return { enum: type.values.map(literalJson) };
      case 'list':
      case 'set':
        return { type: 'array', items: this.of(type.item) };
      case 'map':
        return hasTextKeys(type)
          ? { type: 'object', additionalProperties: this.of(type.value) }
          : this.#keyValuePairsSchema(type.key, type.value);
      case 'record':
        return { type: 'object', additionalProperties: this.of(type.value) };
      case 'tuple':
        return this.#tupleSchema(type);
      case 'nullable':
      case 'undefinable':
        return { anyOf: [this.of(type.inner), { type: 'null' }] };
      case 'choice':
        return { anyOf: type.members.map((member) => this.of(member)) };
      case 'limited':
        return this.#limitedSchema(type);
      case 'alias':
        return this.#aliasSchema(type);
      case 'shape':
        return this.#componentReference(keyOf(type.shape), type.shape.name, () => ({
          ...this.#shapeBodySchema(type.shape),
          ...docOf(type.shape.declaration),
        }));
    }
  }

  ofFields(fields: readonly Field[], tag: Readonly<Record<string, JsonSchema>> = {}): JsonSchema {
    const properties = fields.map(({ name, type, doc = [] }) => [name, { ...this.of(type), ...descriptionOf(doc) }]);
    const requiredNames = [...Object.keys(tag), ...fields.filter(({ optional }) => !optional).map(({ name }) => name)];
    return {
      type: 'object',
      properties: { ...tag, ...Object.fromEntries(properties) },
      ...(requiredNames.length === 0 ? {} : { required: requiredNames }),
      additionalProperties: false,
    };
  }

  #scalarSchemaOf(scalar: Scalar): JsonSchema {
    const buildSchema = (): JsonSchema => scalarSchema(scalar, {});
    return LONG_SCALARS.has(scalar) ? this.#componentReference(scalar, `rpcnet.${scalar}`, buildSchema) : buildSchema();
  }

  /**
   * Returns the schema of a type with limits. A scalar is written inline instead of being
   * referenced, because its limits change the schema, for example the pattern of a bigint.
   */
  #limitedSchema(type: LimitedModel): JsonSchema {
    const bareType = withoutLimits(type);
    const limitLayers = limitsOf(type).map(({ limits }) => limits);
    const limits = tightestLimits(limitLayers);
    if (bareType.kind === 'scalar') return { ...scalarSchema(bareType.scalar, limits), ...patternsOf(limitLayers) };
    const isList =
      bareType.kind === 'list' || bareType.kind === 'set' || (bareType.kind === 'map' && !hasTextKeys(bareType));
    const { minLength: minCount, maxLength: maxCount } = limits;
    return {
      ...this.of(type.inner),
      ...(isList ? { minItems: minCount, maxItems: maxCount } : { minProperties: minCount, maxProperties: maxCount }),
    };
  }

  #shapeBodySchema({ body }: Shape): JsonSchema {
    if (body?.kind === 'anyOf')
      return body.members.length === 0 ? { not: {} } : { anyOf: body.members.map((member) => this.of(member)) };
    if (body?.kind === 'open') return { ...this.ofFields(body.fields), additionalProperties: this.of(body.rest) };
    if (body?.kind !== 'union') return this.ofFields(body?.fields ?? []);
    return {
      oneOf: body.variants.map(({ tag, fields }) =>
        this.ofFields(fields, { [body.discriminant]: { const: literalJson(tag) } }),
      ),
    };
  }

  /**
   * Returns the schema of an alias. A generic alias is written inline, because each use is a
   * different type.
   */
  #aliasSchema({ declaration, expression, target }: AliasModel): JsonSchema {
    const buildSchema = (): JsonSchema => ({ ...(target && this.of(target)), ...docOf(declaration) });
    return expression === undefined && declaration !== undefined
      ? this.#componentReference(declaration, declaration.name, buildSchema)
      : buildSchema();
  }

  #componentReference(key: Declaration | string, name: string, write: () => JsonSchema): JsonSchema {
    const claimedName = this.#componentNames.get(key) ?? claimName(this.#takenNames, componentName(name));
    if (!this.#componentNames.has(key)) {
      // Register the name before writing the schema, because the type may contain itself.
      this.#componentNames.set(key, claimedName);
      this.components[claimedName] = {};
      this.components[claimedName] = write();
    }
    return { $ref: `#/components/schemas/${claimedName}` };
  }

  #keyValuePairsSchema(key: TypeModel, value: TypeModel): JsonSchema {
    return {
      type: 'array',
      items: { type: 'array', prefixItems: [this.of(key), this.of(value)], minItems: 2, maxItems: 2 },
    };
  }

  #tupleSchema({ items, required, rest }: TupleModel): JsonSchema {
    const prefixItems = items.length === 0 ? {} : { prefixItems: items.map((item) => this.of(item)) };
    return {
      type: 'array',
      ...prefixItems,
      minItems: required,
      ...(rest === undefined ? { maxItems: items.length } : { items: this.of(rest) }),
    };
  }
}

/**
 * Returns a key that identifies a shape across services. Each service has its own copy of a shape,
 * but the copies have the same name and source location.
 */
function keyOf(shape: Shape): Declaration | string {
  const { declaration, at } = shape;
  const sourceLocations = [at, ...(shape.expression?.parts ?? []).flatMap(shapesIn).map((part) => part.at)].map(
    ({ file, start }) => [file.path, start],
  );
  return (
    declaration ??
    JSON.stringify([
      sourceLocations,
      shape.name,
      typeText({ kind: 'shape', shape }, AS_DEFINED),
      bodyText(shape, AS_DEFINED),
    ])
  );
}

function hasTextKeys({ key }: Extract<TypeModel, { kind: 'map' }>): boolean {
  const bareType = withoutLimits(key);
  return bareType.kind === 'scalar' && bareType.scalar === 'string';
}

/**
 * Makes a name valid for an OpenAPI component, which allows only ASCII letters, digits, `.`, `-`
 * and `_`.
 */
function componentName(name: string): string {
  return name
    .normalize('NFKD')
    .replace(/\p{M}/gu, '')
    .replace(/[^\w.-]/gu, '_');
}

/** Combines layers of limits into the strictest bounds. Patterns are left out: see `patternsOf`. */
function tightestLimits(layers: readonly Limits[]): Limits {
  const pickLimit = (key: Exclude<keyof Limits, 'pattern'>, choose: (...values: number[]) => number): Limits => {
    const values = layers.flatMap((limits) => limits[key] ?? []);
    return values.length === 0 ? {} : { [key]: choose(...values) };
  };
  return {
    ...(layers.some(({ pattern }) => pattern !== undefined) && { maxLength: MAX_PATTERN_LENGTH }),
    ...pickLimit('min', Math.max),
    ...pickLimit('max', Math.min),
    ...pickLimit('minLength', Math.max),
    ...pickLimit('maxLength', Math.min),
  };
}

function patternsOf(layers: readonly Limits[]): JsonSchema {
  const patterns = layers.flatMap(({ pattern }) => (pattern === undefined ? [] : [{ pattern }]));
  return patterns.length > 1 ? { allOf: patterns } : (patterns[0] ?? {});
}

function docOf(declaration: Declaration | undefined): JsonSchema {
  return declaration === undefined
    ? {}
    : descriptionOf(docCommentBefore(declaration.file, declaration.statementStart).lines);
}

/**
 * Returns the `description` (the text without tags) and the `deprecated` flag for a doc comment.
 */
function descriptionOf(doc: readonly string[]): JsonSchema {
  const description = doc.map(withoutTags).join('\n').trim();
  return {
    ...(description === '' ? {} : { description }),
    ...(doc.some((line) => /(?<![\w@{])@deprecated\b/u.test(line)) ? { deprecated: true } : {}),
  };
}

/**
 * Cuts a line off at its first tag. In the middle of a line, an unknown name after `@` is kept as
 * ordinary text, such as a user's handle.
 */
function withoutTags(line: string): string {
  const isTag = ({ index, groups }: RegExpExecArray): boolean =>
    line.slice(0, index).trim() === '' || isKnownTag(groups?.name ?? 'pattern');
  return line.slice(0, [...line.matchAll(DOC_TAG_PATTERN)].find(isTag)?.index).trimEnd();
}

function literalJson(value: LiteralValue): string | number | boolean {
  return typeof value === 'bigint' ? String(value) : value;
}

const RPC_ERROR_SCHEMA: JsonSchema = {
  type: 'object',
  properties: {
    code: { enum: Object.keys(ERROR_CODES) },
    message: { type: 'string', description: 'For people' },
    details: { description: "The service's own error" },
    retryAfterMs: { type: 'number', description: 'How long to wait before another try, in milliseconds' },
  },
  required: ['code', 'message'],
};

/** The schema of a scalar as `rpcnet/http` writes it in JSON. */
function scalarSchema(scalar: Scalar, limits: Limits): JsonSchema {
  const { minLength, maxLength } = limits;
  if (isTypedArrayName(scalar))
    return {
      type: 'array',
      items: scalarSchema(TYPED_ARRAY_SCALARS[scalar], {}),
      minItems: minLength,
      maxItems: maxLength,
    };
  switch (scalar) {
    case 'string':
      return { type: 'string', minLength, maxLength };
    case 'bytes':
      // Base64 has four characters for three bytes.
      return {
        type: 'string',
        contentEncoding: 'base64',
        minLength: minLength && Math.ceil((minLength * 4) / 3),
        maxLength: maxLength && Math.ceil(maxLength / 3) * 4,
      };
    case 'date':
      return { type: 'string', format: 'date-time' };
    case 'boolean':
    case 'null':
      return { type: scalar };
    case 'json':
      return {};
    case 'number':
    case 'float32':
      return { type: 'number', minimum: limits.min, maximum: limits.max };
    case 'bigint':
      return bigintSchema(undefined, undefined, limits);
    case 'int64':
      return bigintSchema(-(2n ** 63n), 2n ** 63n - 1n, limits);
    case 'uint64':
      return bigintSchema(0n, 2n ** 64n - 1n, limits);
    default: {
      const [typeMin, typeMax] = INTEGER_RANGES[scalar];
      return {
        type: 'integer',
        minimum: Math.max(typeMin, limits.min ?? typeMin),
        maximum: Math.min(typeMax, limits.max ?? typeMax),
      };
    }
  }
}

/**
 * A note for the document's description. The schemas do not express it, because numbers would then
 * be a union of number and string, and generated clients could not do arithmetic with any of them.
 */
const NON_FINITE_NUMBERS_NOTE =
  'JSON has no NaN and no infinities, so such a number is sent as the text "NaN", "Infinity" or "-Infinity".';

/**
 * Returns the schema of a bigint. It is sent as a string, because large JSON numbers lose
 * precision, but a safe integer may also be sent as a number.
 */
function bigintSchema(typeMin: bigint | undefined, typeMax: bigint | undefined, { min, max }: Limits): JsonSchema {
  const lowerBound = min === undefined || (typeMin !== undefined && min < typeMin) ? typeMin : BigInt(Math.ceil(min));
  const upperBound = max === undefined || (typeMax !== undefined && max > typeMax) ? typeMax : BigInt(Math.floor(max));
  return {
    type: ['string', 'integer'],
    pattern: integerPattern(lowerBound, upperBound),
    minimum: Math.max(Number(lowerBound ?? -Infinity), Number.MIN_SAFE_INTEGER),
    maximum: Math.min(Number(upperBound ?? Infinity), Number.MAX_SAFE_INTEGER),
  };
}

/** Scalars whose schemas are too long to repeat, and so become components. */
const LONG_SCALARS: ReadonlySet<Scalar> = new Set(['bigint', 'int64', 'uint64']);

const TYPED_ARRAY_SCALARS: Readonly<Record<TypedArrayName, Scalar>> = {
  Int8Array: 'int8',
  Uint8ClampedArray: 'uint8',
  Int16Array: 'int16',
  Uint16Array: 'uint16',
  Int32Array: 'int32',
  Uint32Array: 'uint32',
  Float32Array: 'float32',
  Float64Array: 'number',
  BigInt64Array: 'int64',
  BigUint64Array: 'uint64',
};
