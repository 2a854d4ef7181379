import { type Field, type RequestModel, type TypeModel, withoutLimits } from '../model.ts';
import type { ObjectType, Shapes } from './shapes.ts';

/** What `@ownerOf` names: the path of the key in a request, or why there is none. */
type LoweredKey = { readonly path: string } | { readonly message: string; readonly hint: string };

/** `text` names a parameter, a field as `parameter.field`, or a field of the only parameter. */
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

/** The field of an object, or that of each member of a union. */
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
