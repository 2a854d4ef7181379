import { isRecord } from '../binary/containers.ts';
import type { LayoutType } from '../layout/layout.ts';
import { isLiteralJson, reviveScalar } from './json-scalars.ts';

/**
 * Converts a JSON value to the value that it represents for `type`, for example a string to a Date,
 * or an array to a Set. Nested values are not converted. Returns the JSON value unchanged if no
 * conversion applies.
 */
export function reviveJson(json: unknown, type: LayoutType): unknown {
  if (type.kind === 'scalar') return reviveScalar(type.name, json);
  if (type.kind === 'literals') return type.values.find((literal) => isLiteralJson(literal, json)) ?? json;
  if (type.kind !== 'composite') return json;
  if (type.name === 'set' && Array.isArray(json)) return new Set(json);
  if (type.name !== 'map') return json;
  if (isRecord(json)) return new Map(Object.entries(json as object));
  return Array.isArray(json) && json.every((pair) => Array.isArray(pair) && pair.length === 2) ? new Map(json) : json;
}
