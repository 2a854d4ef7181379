import { type Field, type RequestModel, type TypeModel, withoutLimits } from '../model/model.ts';
import type { ObjectType, Shapes } from './shapes.ts';

/** The result of reading an `@ownerOf` tag: the path of the key in the request, or an error. */
type LoweredKey = { readonly path: string } | { readonly message: string; readonly hint: string };

/**
 * Resolves the text of an `@ownerOf` tag. The text names a parameter, a field of a parameter as
 * `parameter.field`, or just a field if the method has only one parameter.
 */
export function lowerKey(text: string, request: RequestModel, shapes: Shapes): LoweredKey {
  if (request.kind === 'stream')
    return {
      message: "'@ownerOf' does not work with an upload",
      hint: 'remove the tag, and call the method with affinity: { ownerOf }',
    };
  const { parameters } = request;
  const [firstParameter, secondParameter] = parameters;
  const [written = ''] = text.split(/\s/u);
  const path =
    firstParameter && !secondParameter && written !== firstParameter.name && !written.includes('.')
      ? `${firstParameter.name}.${written}`
      : written;
  const [name, fieldName, ...deeper] = path.split('.');
  const parameter = parameters.find((one) => one.name === name);
  const keyFields =
    parameter && fieldName !== undefined ? fieldsNamed(shapes.objectsOf(parameter.type), fieldName) : [parameter];
  if (deeper.length > 0 || !keyFields.every((key) => key !== undefined))
    return {
      message: `'@ownerOf' needs the name of a parameter or of its field, got '${written}'`,
      hint: "write it like '@ownerOf room' or '@ownerOf message.room'",
    };
  if (parameter?.optional || keyFields.some(({ optional, type }) => optional || !isKeyType(type)))
    return {
      message: `'@ownerOf' needs a required string or integer, and '${written}' is none`,
      hint: 'give it a type such as string, uint32 or bigint',
    };
  return { path };
}

function fieldsNamed(objects: readonly ObjectType[] | undefined, name: string): readonly (Field | undefined)[] {
  return objects?.map(({ fields }) => fields.find((field) => field.name === name)) ?? [undefined];
}

function isKeyType(type: TypeModel): boolean {
  const unwrappedType = withoutLimits(type);
  if (unwrappedType.kind === 'choice') return unwrappedType.members.every(isKeyType);
  if (unwrappedType.kind === 'literals')
    return unwrappedType.values.every((value) =>
      typeof value === 'number' ? Number.isSafeInteger(value) : typeof value !== 'boolean',
    );
  return unwrappedType.kind === 'scalar' && /^(?:string|bigint|u?int\d+)$/u.test(unwrappedType.scalar);
}
