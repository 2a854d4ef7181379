import type { LayoutField, LayoutType } from '../type-layout/layout.ts';

/** The optional fields of an object in groups: one presence word stands for each. */
export const optionalWords: (fields: readonly LayoutField[]) => readonly (readonly LayoutField[])[] = remembered(
  (fields) => {
    const optional = fields.filter((field) => field.optional);
    const words: LayoutField[][] = [];
    for (let i = 0; i < optional.length; i += FIELDS_PER_WORD) words.push(optional.slice(i, i + FIELDS_PER_WORD));
    return words;
  },
);

/** The types of a tuple's items. */
export interface TupleParts {
  readonly required: readonly LayoutType[];
  readonly optional: readonly LayoutType[];
  /** Of all items after these. */
  readonly rest: LayoutType | undefined;
}

export const tupleParts: (parts: readonly LayoutType[]) => TupleParts = remembered((parts) => {
  const named = (name: string): LayoutType[] =>
    parts.flatMap((part) => (part.kind === 'composite' && part.name === name ? part.parts : []));
  const required = parts.filter(
    (part) => part.kind !== 'composite' || (part.name !== 'optional' && part.name !== 'rest'),
  );
  return { required, optional: named('optional'), rest: named('rest')[0] };
});

/** Works out something about a part of a layout once, and not for every value. */
export function remembered<T extends object, R>(workOut: (part: T) => R): (part: T) => R {
  const known = new WeakMap<T, R>();
  return (part) => known.get(part) ?? (known.set(part, workOut(part)).get(part) as R);
}

/** The bits below `MORE`. */
const FIELDS_PER_WORD = 28;
