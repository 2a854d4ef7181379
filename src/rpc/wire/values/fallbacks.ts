// The caller keeps a response as it arrived, so that no transformation runs twice. But `.catch()`,
// `fallback()` and `z.coerce` accept a value that is not of the schema's type. At such a place, the
// caller must get the schema's result instead.
import { isRecord, setEntry } from './containers.ts';
import type { SchemaPosition } from './declared-defaults.ts';

/** Puts the fallbacks of the schema's output `checked` into `value`, and returns the result. */
export function withFallbacks(value: unknown, checked: unknown, position: SchemaPosition): unknown {
  if (value === checked || value === undefined || position.isTransformed) return value;
  if (Array.isArray(value) && Array.isArray(checked) && value.length === checked.length)
    return value.map((item, index) => withFallbacks(item, checked[index], position.child(undefined)));
  if (!isRecord(value) || !isRecord(checked))
    return position.hasFallback && !isSameKind(value, checked) ? checked : value;
  const [sent, output] = [value, checked] as [Record<string, unknown>, Record<string, unknown>];
  for (const key of Object.keys(sent))
    if (Object.hasOwn(output, key)) setEntry(sent, key, withFallbacks(sent[key], output[key], position.child(key)));
  return value;
}

/** A Map or Set may contain transformations, so it stays as it arrived. */
function isSameKind(value: unknown, checked: unknown): boolean {
  return [Map, Set].some((kind) => value instanceof kind && checked instanceof kind);
}
