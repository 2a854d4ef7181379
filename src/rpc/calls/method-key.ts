/**
 * A method with the option `ownerOf` is routed by a key in its request. This file extracts that
 * key, and checks that a method's input schema contains it.
 */
import { invalidArgument } from '../../base/errors/expect.ts';
import { peerError, RpcError } from '../../base/errors/rpc-error.ts';
import type { AnyMethod } from '../../codecs/layout/method.ts';
import { definitionIn, TYPE_KEYWORD, toJsonSchema } from '../../codecs/schemas/schema-layout.ts';
import type { StandardSchema } from '../../codecs/schemas/standard-schema.ts';

/**
 * Returns the routing key of a request. An integer key is returned as a decimal string. If the
 * request is not an object, the request itself is the key.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function keyOf({ name, ownerOf = '' }: AnyMethod, request: unknown): string {
  let key = request;
  if (ownerOf.includes('.')) for (const part of ownerOf.split('.')) key = Object(key)[part];
  else if (typeof request === 'object') key = Object(request)[ownerOf];
  if (typeof key === 'string') return key;
  if (typeof key === 'bigint' || Number.isSafeInteger(key)) return String(key);
  throw peerError(
    'INVALID_ARGUMENT',
    invalidArgument(`${ownerOf}, the key of ${name},`, 'a string or an integer', key).message,
  );
}

/**
 * Throws unless `ownerOf` names a required string or integer field of the input schema. If the
 * schema does not reveal the field's type, the check passes, and {@link keyOf} checks each request
 * instead.
 * @throws RpcError `INVALID_ARGUMENT`
 */
export function expectKeyIn(method: string, ownerOf: unknown, input: StandardSchema | undefined): void {
  if (typeof ownerOf !== 'string' || !/^[^.]+(?:\.[^.]+)?$/u.test(ownerOf))
    throw invalidArgument(
      `${method}.ownerOf`,
      "the name of a field of the input, such as 'room' or 'message.room'",
      ownerOf,
    );
  const rootSchema =
    input && ((toJsonSchema(input, 'input') as JsonSchema | undefined) ?? fromValibot(input as ValibotSchema));
  const path = ownerOf.split('.');
  if (
    rootSchema &&
    (mayHaveKey(rootSchema, path, rootSchema) || (path.length === 1 && mayHaveKey(rootSchema, [], rootSchema)))
  )
    return;
  throw new RpcError(
    'INVALID_ARGUMENT',
    `${method} has ownerOf: '${ownerOf}', but its input has no required string or integer of that name: name such a field`,
  );
}

interface JsonSchema {
  readonly $ref?: string;
  readonly type?: unknown;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly anyOf?: readonly JsonSchema[];
  readonly oneOf?: readonly JsonSchema[];
  readonly properties?: Readonly<Record<string, JsonSchema>>;
  readonly required?: readonly string[];
  readonly [TYPE_KEYWORD]?: string;
}

function mayHaveKey(given: JsonSchema, path: readonly string[], root: JsonSchema): boolean {
  const schema = given.$ref === undefined ? given : ((definitionIn(root, given.$ref) ?? {}) as JsonSchema);
  const unionMembers = schema.anyOf ?? schema.oneOf;
  if (unionMembers) return unionMembers.every((member) => mayHaveKey(member, path, root));
  const allowedValues = 'const' in schema ? [schema.const] : schema.enum;
  const type = schema.type ?? schema[TYPE_KEYWORD];
  if (allowedValues === undefined && (type === undefined || type === 'preprocessed')) return true;
  const [name, ...rest] = path;
  if (name !== undefined)
    return schema.required?.includes(name) === true && mayHaveKey(schema.properties?.[name] ?? {}, rest, root);
  return (
    allowedValues?.every((value) => typeof value === 'string' || Number.isSafeInteger(value)) ??
    [type].flat().every((one) => KEY_TYPES.includes(one))
  );
}

const KEY_TYPES: readonly unknown[] = ['string', 'integer', 'bigint'];

/**
 * The documented properties of a valibot schema. They are read directly, because valibot schemas do
 * not provide a JSON Schema.
 */
interface ValibotSchema extends StandardSchema {
  readonly type?: string;
  readonly entries?: Readonly<Record<string, ValibotSchema>>;
}

function fromValibot({ type = '', entries }: ValibotSchema): JsonSchema {
  if (typeof entries !== 'object')
    return /^(?:(?:exact_)?optional|null\w*|boolean|array|date)$/u.test(type) ? { type } : {};
  const properties = Object.fromEntries(Object.entries(entries).map(([name, entry]) => [name, fromValibot(entry)]));
  return { type: 'object', properties, required: Object.keys(entries) };
}
