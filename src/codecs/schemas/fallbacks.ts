// The caller keeps a response as it arrived, so that no transformation runs twice. But `.catch()`,
// `fallback()` and `z.coerce` accept a value that is not of the schema's type. At such a position,
// the caller must get the schema's output instead.
import { isCollection, isMapObject } from '../../base/util/built-ins.ts';
import { isRecord, setEntry } from '../binary/containers.ts';
import { descriptionsIn, hasOverwrite, mayChangeType, SchemaPosition, vendorOf } from './declared-defaults.ts';
import { fitToYup, type YupSchema } from './yup.ts';

/** Returns a function that puts the fallbacks of a schema's output `checked` into `value`. */
export function fallbacksOf(schema: { readonly '~standard': object }): (value: unknown, checked: unknown) => unknown {
  if (vendorOf(schema) === 'yup') return (value) => fitToYup(value, schema as YupSchema, undefined);
  const rules = new Map<SchemaPosition, Rule>();
  let root: SchemaPosition;
  return (value, checked) => {
    if (rules.size > MAX_CACHED_POSITIONS) rules.clear();
    if (rules.size === 0) root = new SchemaPosition([{ node: schema, name: '' }]);
    return applyAt(value, checked, root, rules);
  };
}

function applyAt(value: unknown, checked: unknown, at: SchemaPosition, rules: Map<SchemaPosition, Rule>): unknown {
  const rule = rules.get(at) ?? rules.set(at, ruleAt(at)).get(at);
  if (rule === 'keep' || value === checked) return value;
  if (rule === 'take') return checked;
  // A valid value can fail a check after its overwrite, so a nullish fallback proves nothing.
  if (rule === 'takeOtherType') return kindOf(value) === kindOf(checked) ? value : (checked ?? value);
  if (isRecord(value) && isRecord(checked)) {
    const record = value as Record<string, unknown>;
    for (const [key, output] of Object.entries(checked as object)) {
      const item = Object.hasOwn(record, key) ? record[key] : undefined;
      const result = item === output ? item : applyAt(item, output, at.child(key), rules);
      if (result !== item) setEntry(record, key, result);
    }
  }
  if (!isCollection(value) || !isCollection(checked)) return value;
  if (rule === 'descendOrTake' && !Array.isArray(value)) return checked;
  const [items, outputs] = [[...value.values()], [...checked.values()]];
  if (items.length !== outputs.length) return value;
  const results = items.map((item, index) => applyAt(item, outputs[index], at.child(undefined), rules));
  if (isMapObject(value)) return new Map([...value.keys()].map((key, index) => [key, results[index]]));
  return Array.isArray(value) ? results : new Set(results);
}

/**
 * What the caller gets at a position: the received value (`keep`), the schema's output (`take`),
 * that output if the value has another type (`takeOtherType`), or what the rules of its parts say
 * (`descend`). `descendOrTake` takes a whole Map or Set, whose keys may change or merge.
 */
type Rule = 'keep' | 'take' | 'takeOtherType' | 'descend' | 'descendOrTake';

function ruleAt({ descriptions: own, nodes }: SchemaPosition): Rule {
  const all = descriptionsIn(nodes);
  if (!all?.some(isFallback)) return 'keep';
  // A transformed value can fail the caller's check although it is valid. A fallback around it
  // would then replace valid data.
  if (own.some(isFallback)) return all.some(mayChangeType) ? 'keep' : all.some(hasOverwrite) ? 'takeOtherType' : 'take';
  if (own.some(mayChangeType) || own.some(hasOverwrite)) return 'keep';
  return all.some(mayChangeType) || all.some(hasOverwrite) ? 'descend' : 'descendOrTake';
}

function isFallback(description: Readonly<Record<string, unknown>>): boolean {
  return 'catchValue' in description || 'fallback' in description || description.coerce === true;
}

const kindOf = (value: unknown): string => Object.prototype.toString.call(value);

/**
 * A recursive schema has an unlimited number of positions, so the cache is emptied at this size.
 */
const MAX_CACHED_POSITIONS = 10_000;
