import type { LayoutType } from '../type-layout/layout.ts';
import { isRecord } from '../values/containers.ts';
import { isLiteralJson, reviveScalar } from './json-scalars.ts';

/**
 * Returns what a value of JSON stands for in a type, without looking into its parts: a Date for a
 * text, a Set for a list. Returns the value itself if it stands for nothing else.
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
