import { type Field, type RequestModel, type TypeModel, withoutLimits } from '../model.ts';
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
  const [only, second] = parameters;
  const [written = ''] = text.split(/\s/u);
  const path = only && !second && written !== only.name && !written.includes('.') ? `${only.name}.${written}` : written;
  const [name, fieldName, ...deeper] = path.split('.');
  const parameter = parameters.find((one) => one.name === name);
  const keys =
    parameter && fieldName !== undefined ? fieldsNamed(shapes.objectsOf(parameter.type), fieldName) : [parameter];
  if (deeper.length > 0 || !keys.every((key) => key !== undefined))
    return {
      message: `'@ownerOf' needs the name of a parameter or of its field, got '${written}'`,
      hint: "write it like '@ownerOf room' or '@ownerOf message.room'",
    };
  if (parameter?.optional || keys.some(({ optional, type }) => optional || !isKeyType(type)))
    return {
      message: `'@ownerOf' needs a required string or integer, and '${written}' is none`,
      hint: 'give it a type such as string, uint32 or bigint',
    };
  return { path };
}

/**
 * Looks up a field in each of the object types. An entry is `undefined` if that type lacks the
 * field.
 */
function fieldsNamed(objects: readonly ObjectType[] | undefined, name: string): readonly (Field | undefined)[] {
  return objects?.map(({ fields }) => fields.find((field) => field.name === name)) ?? [undefined];
}

function isKeyType(type: TypeModel): boolean {
  const bare = withoutLimits(type);
  if (bare.kind === 'choice') return bare.members.every(isKeyType);
  if (bare.kind === 'literals')
    return bare.values.every((value) =>
      typeof value === 'number' ? Number.isSafeInteger(value) : typeof value !== 'boolean',
    );
  return bare.kind === 'scalar' && /^(?:string|bigint|u?int\d+)$/u.test(bare.scalar);
}
